//! The API for machines that join, and for commands about servers.

use std::sync::{Arc, OnceLock};

use admin_api::problem::Problem;
use admin_api::servers::{ServerList, ServerMember};
use admin_api::store::StoreReport;
use apimachinery::{ApiError, ApiResult};
use apiserver::ClusterAdminApi;
use async_trait::async_trait;
use auth::authn::{bootstrap_token, join_token};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use component_base::Shutdown;
use component_base::clock::{Clock as _, SystemClock};
use join::protocol::{ClusterInfo, ClusterInfoResponse};
use membership::members::JoiningServerInfo;
use membership::{Error, Members};
use registry::Registry;
use rotation::Rotations;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use storage::{Member, Storage};

use crate::context::ServerContext;
use crate::problems::ServerProblems;
use crate::settings::SettingsPeers;
use crate::{self_report, store_report};

/// What the API needs to replace keys, to change settings and to find problems.
#[derive(Clone)]
pub struct KeysApi {
    pub rotations: Rotations,
    /// The server's own client, once it has started.
    pub admin: Arc<OnceLock<client::Client>>,
    pub shutdown: Shutdown,
    pub settings: Arc<SettingsPeers>,
    pub problems: ServerProblems,
}

pub struct JoinApi {
    keys: KeysApi,
    members: Members,
    registry: Arc<Registry>,
    /// Except for the time, the CAs and the confinement.
    cluster: ClusterInfo,
    context: Arc<ServerContext>,
    node_name: String,
    is_rehearsal: bool,
}

impl JoinApi {
    /// `accepts_servers`: this server listens on its peer port.
    pub fn new(
        context: &Arc<ServerContext>,
        storage: Storage,
        registry: Arc<Registry>,
        keys: KeysApi,
        accepts_servers: bool,
    ) -> Self {
        let options = &context.options;
        let pki = context.pki.clone();
        let network = &options.network;
        let ranges = network.ranges();
        let cluster = ClusterInfo {
            ranges: ranges.primary().clone(),
            secondary: ranges.secondary().cloned(),
            cluster_domain: network.cluster_domain.clone(),
            flannel_backend: options.node.flannel_backend().to_owned(),
            disabled: options.disable_on_agents.clone(),
            embedded_registry: options.node.images.embedded_registry,
            routed_networks: options.node.routed_networks.clone(),
            is_confined: false,
            client_ca: String::new(),
            server_ca: String::new(),
            admin_epoch: String::new(),
            version: component_base::version::git_version(),
            time: 0,
        };
        let members = Members {
            storage,
            pki,
            settings: options.shared_settings(),
            peer_port: options.member.peer_port,
            listens: accepts_servers,
        };
        Self {
            keys,
            members,
            registry,
            cluster,
            context: context.clone(),
            node_name: context.node_name.clone(),
            is_rehearsal: options.is_rehearsal,
        }
    }

    fn storage(&self) -> &Storage {
        &self.members.storage
    }

    fn secret(&self, name: &str) -> Option<Value> {
        self.registry.read("", "secrets", "kube-system", name)
    }

    fn secret_value(&self, name: &str, key: &str) -> Option<String> {
        String::from_utf8(STANDARD.decode(self.secret(name)?["data"][key].as_str()?).ok()?).ok()
    }
}

fn parse<T: DeserializeOwned>(request: &Value) -> ApiResult<T> {
    apimachinery::json::from_value(request).map_err(|error| ApiError::bad_request(error.to_string()))
}

fn api_error(error: Error) -> ApiError {
    match error {
        Error::Refused(why) => ApiError::new(409, "Conflict", why),
        Error::NotFound(_) => ApiError::new(404, "NotFound", error.to_string()),
        Error::Unavailable(_) => ApiError::service_unavailable(error.to_string()),
        Error::Keys(_) => ApiError::internal(error),
    }
}

fn server_member((member, reachable): (Member, bool)) -> ServerMember {
    ServerMember {
        id: member.id,
        name: member.name,
        address: member.address,
        voter: member.voter,
        non_voting: member.non_voting,
        leader: member.leader,
        reachable,
        refuses: false,
        silent_millis: member.silent.map(|silent| u64::try_from(silent.as_millis()).unwrap_or(u64::MAX)),
        matched: member.matched,
    }
}

#[async_trait]
impl ClusterAdminApi for JoinApi {
    fn authority(&self) -> String {
        self.members.pki.server_ca().cert_pem()
    }

    fn answer_challenge(&self, challenge: &str) -> Option<String> {
        let challenge = pki::TokenChallenge::parse(challenge)?;
        let id = &challenge.bootstrap_id;
        let of_bootstrap = self.secret_value(&format!("{}{id}", bootstrap_token::SECRET_PREFIX), "token-secret");
        let of_bootstrap = of_bootstrap.map(|secret| join_token::hash(&format!("{id}.{secret}")));
        let lasting = [join_token::SERVER, join_token::AGENT].map(|key| self.secret_value(join_token::SECRET, key));
        let ca_pem = self.authority();
        lasting.into_iter().chain([of_bootstrap]).flatten().find_map(|hash| challenge.answer(&hash, &ca_pem))
    }

    fn config(&self) -> Value {
        let pki = &self.members.pki;
        let cluster = ClusterInfo {
            client_ca: pki.roots(pki::CaRole::Client).to_pem(),
            server_ca: pki.roots(pki::CaRole::Server).to_pem(),
            admin_epoch: pki.keys().admin_epoch().to_owned(),
            is_confined: self.is_rehearsal && backup::rehearsal::is_confined(&self.context.options.common.data_dir),
            time: SystemClock.wall().as_secs(),
            ..self.cluster.clone()
        };
        let response = ClusterInfoResponse {
            cluster,
            timeline: self.members.timeline(),
            voters: self.storage().voter_ids().len(),
        };
        serde_json::to_value(response).unwrap_or_default()
    }

    fn admit(&self, request: &Value) -> ApiResult<Value> {
        let request: join::protocol::KeysRequest = parse(request)?;
        let known = JoiningServerInfo {
            agent_token: self.secret_value(join_token::SECRET, join_token::AGENT),
            is_agent: self.secret(&controller::node_identity_secret(&request.name)).is_some(),
        };
        Ok(json!(self.members.admit(&request, &known).map_err(api_error)?))
    }

    async fn add(&self, name: &str, request: &Value) -> ApiResult<()> {
        self.members.add(name, &parse(request)?).await.map_err(api_error)
    }

    async fn remove(&self, name: &str) -> ApiResult<()> {
        self.members.remove(name).await.map_err(api_error)
    }

    async fn servers(&self) -> ApiResult<ServerList> {
        let mut list = ServerList {
            members: self.members.list_by_majority().await.into_iter().map(server_member).collect(),
            leader: self.storage().leader(),
            answered_by: self.storage().node_id(),
            node_name: self.node_name.clone(),
            failover: json!(crate::elected_loops::failover_settings(&self.context.current_options())),
            warnings: store_report::problems(self.storage()),
            rehearsal: self.is_rehearsal,
            service_manager: self_report::service_manager(),
            api_port: self.context.options.api.https_listen_port,
            link_fault: None,
        };
        let own_address = *self.context.node_ips.borrow().primary();
        self_report::explain_silence(&mut list, own_address).await;
        Ok(list)
    }

    async fn missing(&self) -> Vec<String> {
        let members = self.members.list().await;
        members.into_iter().filter(|(_, reachable)| !reachable).map(|(member, _)| member.name).collect()
    }

    fn has_started(&self) -> bool {
        self.keys.admin.get().is_some()
    }

    async fn store(&self) -> ApiResult<StoreReport> {
        Ok(store_report::all_members(self.storage()).await)
    }

    async fn problems(&self) -> Vec<Problem> {
        self.keys.problems.of_all(self.keys.admin.get()).await
    }

    async fn keys(&self) -> ApiResult<Value> {
        Ok(json!(self.keys.rotations.report().await))
    }

    fn rotate(&self, request: &Value) -> ApiResult<()> {
        let KeysApi { rotations, admin, shutdown, .. } = &self.keys;
        let admin = admin.get().cloned().ok_or_else(|| ApiError::service_unavailable("the server is starting"))?;
        rotations
            .begin(parse(request)?, admin, shutdown)
            .map_err(|error| ApiError::new(409, "Conflict", error.to_string()))
    }

    async fn settings(&self) -> ApiResult<Value> {
        Ok(json!(self.keys.settings.report().await))
    }

    async fn change_settings(&self, request: &Value) -> ApiResult<u64> {
        self.keys.settings.change(&parse(request)?).await
    }

    fn settings_to_join(&self) -> Value {
        self.keys.settings.for_joining_server()
    }

    fn store_problem(&self) -> Option<String> {
        store_report::unready_reason(self.storage())
    }

    fn store_warnings(&self) -> Vec<String> {
        store_report::warnings(self.storage())
    }
}
