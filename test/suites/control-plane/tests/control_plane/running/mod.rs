//! An API server with a real store and all controllers.

pub mod faults;
pub mod nodes;
// The program's own signing.
#[path = "../../../../../../pkg/app/server/src/token_signer.rs"]
mod token_signer;

use std::sync::Arc;

use api_fixture::Api;
use apimachinery::UserInfo;
use apimachinery::meta::ObjectExt as _;
use client::election::ElectionTimings;
use component_base::Shutdown;
use component_base::clock::{Clock, SystemClock};
use families::PerFamily;
use faults::Faults;
use ipnet::IpNet;
use nodes::Nodes;
use pki::Sans;
use serde_json::Value;
use tower::ServiceExt as _;

pub fn client_of(api: &Api, user: UserInfo, nodes: &Nodes, faults: &Faults) -> client::Client {
    let user = Arc::new(user);
    let account = user.name.clone();
    let service = api.server.service().map_request(move |mut request: http::Request<kube::client::Body>| {
        request.extensions_mut().insert(user.clone());
        request
    });
    nodes.client(faults.before(api, &account, service))
}

/// Deviations from a default server.
#[derive(Default)]
pub struct Options {
    pub local_storage: controller::LocalStorage,
    pub load_balancer: Option<controller::LoadBalancerSettings>,
    /// The ranges for pods, if the controllers share them out.
    pub cluster_cidr: Option<PerFamily<IpNet>>,
    /// The controllers' clock; by default the system's.
    pub clock: Option<Arc<dyn Clock>>,
    pub lacks_spare_pods: bool,
    pub nodes: Nodes,
    pub faults: Faults,
    /// Objects, with their collections, that exist before the controllers start.
    pub before: Vec<(&'static str, Value)>,
}

/// Starts the server and all controllers.
pub async fn start() -> (Api, Shutdown) {
    start_with(Options::default()).await
}

pub async fn start_with(options: Options) -> (Api, Shutdown) {
    let (api, config) = prepare(options).await;
    let shutdown = Shutdown::new();
    let stop = shutdown.clone();
    shutdown.spawn(async move { controller::run(config, stop).await });
    (api, shutdown)
}

/// Starts the server. The controllers, which this configuration starts, act each under its own account.
pub async fn prepare(options: Options) -> (Api, controller::Config) {
    let Options { local_storage, load_balancer, cluster_cidr, clock, lacks_spare_pods, nodes, faults, before } =
        options;
    let api = Api::start().await;
    for (collection, object) in before {
        let created = api.post(collection, &object).await;
        if created.code == 409 {
            // The server has one of its own.
            api.put(&format!("{collection}/{}", object.name()), &object).await.expect(200);
        } else {
            created.expect(201);
        }
    }
    let accounts = api.as_user(UserInfo::anonymous());
    let key = api.pki.service_keys();
    let issuer = auth::token::TokenIssuer::new(key, auth::token::DEFAULT_ISSUER, &[], Arc::new(SystemClock));
    let config = controller::Config {
        client: client_of(&api, UserInfo::new("system:kube-controller-manager", []), &nodes, &faults),
        client_for: Some(Arc::new(move |name: &str| {
            let groups = ["system:serviceaccounts", "system:serviceaccounts:kube-system"];
            let user = UserInfo::new(format!("system:serviceaccount:kube-system:{name}"), groups);
            client_of(&accounts, user, &nodes, &faults)
        })),
        informers: None,
        cluster_cidr,
        identity: "test".to_owned(),
        root_ca_pem: api.pki.server_ca().cert_pem(),
        timings: ElectionTimings::default(),
        node_grace: std::time::Duration::from_secs(50),
        spare_pods: (!lacks_spare_pods).then(controller::SparePods::default),
        ended_pods_max: usize::MAX,
        forecast: None,
        volume_copies: None,
        local_storage,
        load_balancer,
        signers: Some(controller::CsrSigners {
            client_ca: api.pki.client_ca(),
            server_ca: api.pki.server_ca(),
            reserved: Sans { hostnames: vec!["kubernetes".to_owned()], ips: Vec::new() },
        }),
        token_signer: Some(token_signer::token_signer(issuer)),
        clock: clock.unwrap_or_else(|| Arc::new(SystemClock)),
        jumps: tokio::sync::watch::Sender::new(()).subscribe(),
    };
    (api, config)
}
