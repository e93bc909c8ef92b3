//! Starts the server, and sends requests to it.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use apimachinery::UserInfo;
use apiserver::{ChainHook, Config, InProcess, Server};
use auth::authn::{Authenticator, BearerToken, StaticTokens, UnionAuthenticator, X509Authenticator};
use auth::authz::{Authorizer, PrivilegedGroups};
use auth::rbac::RbacAuthorizer;
use auth::token::{DEFAULT_ISSUER, TokenIssuer};
use bytes::Bytes;
use component_base::Shutdown;
use component_base::clock::SystemClock;
use http::{Request, StatusCode};
use http_body_util::{BodyExt as _, Full};
use pki::{Pki, PkiOptions};
use registry::{Registry, ServiceOptions};
use serde_json::Value;
use tempfile::TempDir;
use tower::Service as _;

use crate::PATIENCE;
use crate::answers::{Answer, Events};
use crate::host::{FakeHost, FakeMemory, FakeSnapshots};

pub struct Api {
    pub memory: Arc<FakeMemory>,
    /// Whether the process around the server has finished its start.
    pub process_has_started: Arc<AtomicBool>,
    pub server: Server,
    pub pki: Pki,
    pub user: UserInfo,
    pub shutdown: Shutdown,
    _dir: Arc<TempDir>,
}

impl Api {
    pub async fn start() -> Self {
        Self::start_with(|_| {}).await
    }

    /// With other limits of the store.
    pub async fn start_with(limits: impl FnOnce(&mut storage::Config)) -> Self {
        let api = Self::unstarted(limits).await;
        api.server.start().await.unwrap();
        // Pods need this account, which a controller creates in a real cluster.
        let account =
            serde_json::json!({ "apiVersion": "v1", "kind": "ServiceAccount", "metadata": { "name": "default" } });
        api.post("/api/v1/namespaces/default/serviceaccounts", &account).await.expect(201);
        api
    }

    /// A server whose background tasks have ended, so that only requests count for [`crate::parsed`].
    pub async fn without_tasks() -> Self {
        let api = Self::start().await;
        api.shutdown.trigger();
        assert!(api.shutdown.drained(PATIENCE).await, "the server's tasks end");
        api
    }

    /// A server that listens but has not finished starting.
    pub async fn unstarted(limits: impl FnOnce(&mut storage::Config)) -> Self {
        Self::unstarted_with(limits, &[]).await
    }

    /// The same with optional API versions.
    pub async fn unstarted_with(limits: impl FnOnce(&mut storage::Config), versions: &[String]) -> Self {
        let dir = Arc::new(TempDir::new().unwrap());
        let mut store = storage::Config::new(dir.path().join("db"));
        limits(&mut store);
        Self::on(storage::Storage::open(store).await.unwrap(), dir, versions)
    }

    /// A server on this store that has not started.
    pub fn on(storage: storage::Storage, dir: Arc<TempDir>, versions: &[String]) -> Self {
        // The search for an RSA key would take longer than most tests.
        std::fs::create_dir_all(dir.path().join("tls")).unwrap();
        let service_key = dir.path().join("tls/service.key");
        if !service_key.exists() {
            let key = pki::KeyPair::generate().unwrap().to_pem();
            component_base::durable::write_private(&service_key, key.as_bytes()).unwrap();
        }

        let pki = Pki::load_or_create(
            &dir.path().join("tls"),
            &PkiOptions { hostnames: vec!["localhost".to_owned()], ips: vec![IpAddr::V4(Ipv4Addr::LOCALHOST)] },
        )
        .unwrap();
        let services = ServiceOptions::default();
        let service_address = services.first_address();
        let resources = apis::resources_with(versions);
        let registry = Registry::new(registry::Options { storage, resources, services }).unwrap();
        let policy = Arc::new(RbacAuthorizer::default());
        let masters = UserInfo::new("admin", ["system:masters"]);
        let tokens = StaticTokens::default()
            .with("admin-token", masters.clone())
            .with("bob-token", UserInfo::new("bob", []))
            .with("node-token", UserInfo::new("system:node:n", ["system:nodes"]))
            .with("server-token", UserInfo::new("coracle:server", ["system:bootstrappers"]));
        let issuer = Arc::new(TokenIssuer::new(pki.service_keys(), DEFAULT_ISSUER, &[], Arc::new(SystemClock)));
        let lister = Arc::new(apiserver::reader::TokenLister(registry.clone()));
        let accounts = auth::token::TokenVerifier::new(&issuer, lister, Arc::new(SystemClock));
        let tokens = Arc::new(BearerToken(vec![Arc::new(tokens), Arc::new(accounts)]));
        let kubelet_leaf = pki.client_leaf("kubelet-client", "system:kube-apiserver", &["system:masters"]).unwrap();
        let verifier = pki::ClientVerifier::new(pki::tls::roots([pki.client_ca().cert()]).unwrap());
        let shutdown = Shutdown::new();
        let authenticator = auth::authn::AnonymousAuthenticator::only_on(
            UnionAuthenticator(vec![
                Arc::new(X509Authenticator::new(verifier)) as Arc<dyn Authenticator>,
                tokens.clone(),
            ]),
            &["/livez", "/readyz", "/healthz", "/version", "/cacerts"],
        );
        let node_graph = Arc::new(auth::node::NodeGraph::default());
        let authorizer: Arc<dyn Authorizer> = Arc::new(auth::authz::UnionAuthorizer(vec![
            Arc::new(PrivilegedGroups::default()),
            Arc::new(auth::node::NodeAuthorizer::new(node_graph.clone())),
            policy.clone(),
        ]));
        let kubelets = apiserver::KubeletDialer::new(pki.client_config(&kubelet_leaf).unwrap());
        let outbound = apiserver::OutboundClient::new(registry.clone(), kubelets.clone(), false);
        let admission =
            Arc::new(ChainHook::whole(&registry, authorizer.clone(), outbound, Default::default()).unwrap());
        let process_has_started = Arc::new(AtomicBool::new(true));
        let memory = Arc::new(FakeMemory::default());
        let config = Config {
            registry,
            authenticator: Arc::new(authenticator),
            authorizer,
            policy,
            node_graph,
            tokens,
            issuer,
            admission,
            tls: Arc::new(pki.server_config().unwrap()),
            kubelets,
            on_pod_network: false,
            client_authorities: apiserver::ClientAuthorities::of(&pki),
            auditor: None,
            jwks_uri: None,
            advertise_address: tokio::sync::watch::channel(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1))).1,
            secure_port: 6443,
            service_address,
            name: "server".to_owned(),
            one_of_several: false,
            joining: Some(Arc::new(FakeHost {
                authority: pki.server_ca().cert_pem(),
                has_started: process_has_started.clone(),
            })),
            snapshots: Some(Arc::new(FakeSnapshots)),
            memory: memory.clone(),
        };
        let front = pki.authority(pki::CaRole::RequestHeader).issue_client("system:auth-proxy", &[]).unwrap();
        let server = Server::new(config, shutdown.clone()).fronting(pki::TlsIdentity::new(&front).unwrap());
        Self { process_has_started, memory, server, pki, user: masters, shutdown, _dir: dir }
    }

    /// The same server with another user.
    pub fn as_user(&self, user: UserInfo) -> Self {
        Self {
            process_has_started: self.process_has_started.clone(),
            memory: self.memory.clone(),
            server: self.server.clone(),
            pki: self.pki.clone(),
            user,
            shutdown: self.shutdown.clone(),
            _dir: self._dir.clone(),
        }
    }

    pub fn request(&self, method: &str, path: &str) -> http::request::Builder {
        Request::builder().method(method).uri(path).extension(self.user.clone())
    }

    pub async fn send(&self, request: Request<Full<Bytes>>) -> http::Response<apiserver::ResponseBody> {
        let mut service: InProcess = self.server.service();
        let call = service.call(request);
        tokio::time::timeout(PATIENCE, call).await.expect("a response before the timeout").unwrap()
    }

    pub async fn ask(&self, request: Request<Full<Bytes>>) -> Answer {
        let (parts, body) = self.send(request).await.into_parts();
        let bytes = tokio::time::timeout(PATIENCE, body.collect())
            .await
            .expect("a body before the timeout")
            .unwrap()
            .to_bytes();
        Answer { code: parts.status.as_u16(), headers: parts.headers, bytes }
    }

    pub async fn get(&self, path: &str) -> Answer {
        self.ask(self.request("GET", path).body(Full::default()).unwrap()).await
    }

    pub async fn get_as(&self, path: &str, accept: &str) -> Answer {
        self.ask(self.request("GET", path).header("accept", accept).body(Full::default()).unwrap()).await
    }

    pub async fn send_json(&self, method: &str, path: &str, body: &Value) -> Answer {
        let kind = "application/json";
        self.send_bytes(method, path, kind, body.to_string()).await
    }

    pub async fn send_bytes(&self, method: &str, path: &str, kind: &str, body: impl Into<Bytes>) -> Answer {
        let request = self.request(method, path).header("content-type", kind).body(Full::new(body.into())).unwrap();
        self.ask(request).await
    }

    pub async fn post(&self, path: &str, body: &Value) -> Answer {
        self.send_json("POST", path, body).await
    }

    pub async fn put(&self, path: &str, body: &Value) -> Answer {
        self.send_json("PUT", path, body).await
    }

    pub async fn delete(&self, path: &str) -> Answer {
        self.ask(self.request("DELETE", path).body(Full::default()).unwrap()).await
    }

    pub async fn merge(&self, path: &str, body: &Value) -> Answer {
        self.send_bytes("PATCH", path, "application/merge-patch+json", body.to_string()).await
    }

    /// Opens a watch.
    pub async fn watch(&self, path: &str) -> Events {
        let response = self.send(self.request("GET", path).body(Full::default()).unwrap()).await;
        assert_eq!(response.status(), StatusCode::OK);
        Events::of(response)
    }
}
