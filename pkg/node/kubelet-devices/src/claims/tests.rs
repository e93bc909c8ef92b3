//! Claims with a driver on a real socket.

use std::collections::BTreeMap;
use std::sync::Arc;

use dra::v1::dra_plugin_server::{DraPlugin, DraPluginServer};
use dra::v1::{
    NodePrepareResourceResponse, NodePrepareResourcesRequest, NodePrepareResourcesResponse,
    NodeUnprepareResourceResponse, NodeUnprepareResourcesRequest, NodeUnprepareResourcesResponse,
};
use http::{Request, Response};
use kube::client::Body;
use serde_json::{Value, json};
use tokio::net::UnixListener;
use tonic::Status;

use super::*;

const DRIVER: &str = "d.example";

/// Notes its calls. It does not answer for a claim named `skipped`, and refuses one named `refused`.
#[derive(Clone, Default)]
struct Driver(Arc<Mutex<Vec<String>>>);

impl Driver {
    fn note<T>(&self, call: &str, claims: Vec<v1::Claim>, answer: impl Fn(&v1::Claim) -> T) -> BTreeMap<String, T> {
        let names: Vec<&str> = claims.iter().map(|claim| claim.name.as_str()).collect();
        self.0.lock().push(format!("{call} {}", names.join(" ")));
        let answered = claims.iter().filter(|claim| claim.name != "skipped");
        answered.map(|claim| (claim.uid.clone(), answer(claim))).collect()
    }

    fn calls(&self) -> Vec<String> {
        std::mem::take(&mut *self.0.lock())
    }
}

#[tonic::async_trait]
impl DraPlugin for Driver {
    async fn node_prepare_resources(
        &self,
        request: tonic::Request<NodePrepareResourcesRequest>,
    ) -> Result<tonic::Response<NodePrepareResourcesResponse>, Status> {
        let device = |claim: &v1::Claim, request: &str| v1::Device {
            request_names: vec![request.to_owned()],
            pool_name: "p".to_owned(),
            device_name: request.to_owned(),
            cdi_device_ids: vec![format!(
                "{DRIVER}/x={}-{}",
                claim.name,
                if claim.name == "twins" { "" } else { request }
            )],
        };
        let claims = self.note("prepare", request.into_inner().claims, |claim| NodePrepareResourceResponse {
            devices: vec![device(claim, "a"), device(claim, "b")],
            error: if claim.name == "refused" { "no power".to_owned() } else { String::new() },
        });
        Ok(tonic::Response::new(NodePrepareResourcesResponse { claims }))
    }

    async fn node_unprepare_resources(
        &self,
        request: tonic::Request<NodeUnprepareResourcesRequest>,
    ) -> Result<tonic::Response<NodeUnprepareResourcesResponse>, Status> {
        let claims = request.into_inner().claims;
        let claims = self.note("unprepare", claims, |_| NodeUnprepareResourceResponse::default());
        Ok(tonic::Response::new(NodeUnprepareResourcesResponse { claims }))
    }
}

/// A claim's name and status.
type Known = (&'static str, fn() -> Value);

/// A server that knows these claims.
fn server(claims: &'static [Known]) -> client::Client {
    let answer = move |request: Request<Body>| async move {
        let name = request.uri().path().rsplit('/').next().unwrap_or_default();
        let (code, body) = match claims.iter().find(|(known, _)| *known == name) {
            Some((name, status)) => (
                200,
                json!({"apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaim",
                "metadata": {"namespace": "n", "name": name, "uid": format!("uid-{name}")}, "spec": {}, "status": status()}),
            ),
            None => (
                404,
                json!({"apiVersion": "v1", "kind": "Status", "status": "Failure", "reason": "NotFound", "code": 404,
                "message": format!("resourceclaims.resource.k8s.io \"{name}\" not found")}),
            ),
        };
        Response::builder().status(code).body(Body::from(body.to_string().into_bytes()))
    };
    client::Client::new(tower::service_fn(answer), "n")
}

fn allocated(driver: &str) -> Value {
    let user = |uid: &str| json!({"resource": "pods", "name": uid, "uid": uid});
    let result = json!({"driver": driver, "pool": "p", "device": "a", "request": "a"});
    json!({"allocation": {"devices": {"results": [result]}}, "reservedFor": [user("one"), user("two")]})
}

fn pod(uid: &str, claims: &[&str]) -> Pod {
    let claim = |name: &&str| json!({"name": name, "resourceClaimName": name});
    let container = |name: &str, wanted: Value| json!({"name": name, "resources": {"claims": wanted}});
    let all: Vec<Value> = claims.iter().map(|name| json!({"name": name})).collect();
    let first = json!([{"name": claims.first(), "request": "b"}]);
    serde_json::from_value(json!({"metadata": {"namespace": "n", "name": uid, "uid": uid}, "spec": {
        "resourceClaims": claims.iter().map(claim).collect::<Vec<_>>(),
        "containers": [container("all", json!(all)), container("first", first), {"name": "none"}],
    }}))
    .expect("a pod")
}

/// A kubelet's claims with the driver registered.
fn open(directory: &Path, client: &client::Client) -> ClaimManager {
    let claims = ClaimManager::open(directory, Some(client.clone()));
    let socket = directory.join("dra.sock");
    claims.drivers.add(DRIVER, DriverProcess::new(&socket, &socket, &["v1.DRAPlugin".to_owned()]).expect("a plugin"));
    claims
}

fn serve(directory: &Path) -> (Driver, tokio_util::task::AbortOnDropHandle<std::io::Error>) {
    let driver = Driver::default();
    let listener = UnixListener::bind(directory.join("dra.sock")).expect("a socket");
    let serving = tokio::spawn(device_plugin::serve(listener, DraPluginServer::new(driver.clone())));
    (driver, tokio_util::task::AbortOnDropHandle::new(serving))
}

#[tokio::test]
async fn devices_are_prepared_once_kept_over_a_restart_and_released() {
    let directory = tempfile::tempdir().expect("a directory");
    let (driver, _serving) = serve(directory.path());
    let client = server(&[("x", || allocated(DRIVER)), ("y", || allocated(DRIVER))]);
    let one = pod("one", &["x", "y"]);
    let two = pod("two", &["x"]);

    let claims = open(directory.path(), &client);
    assert!(!claims.knows(&one) && claims.knows(&pod("none", &[])));
    claims.prepare(&one, None).await.expect("prepared");
    claims.prepare(&two, None).await.expect("prepared");
    assert_eq!(driver.calls(), ["prepare x y"]);
    let devices =
        |claims: &ClaimManager, at: usize| claims.devices(&one, &one.containers()[at]).expect("known").join(" ");
    let all = "d.example/x=x-a d.example/x=x-b d.example/x=y-a d.example/x=y-b";
    assert_eq!([0, 1, 2].map(|at| devices(&claims, at)), [all, "d.example/x=x-b", ""]);
    let health = claims.health(&one, &one.containers()[1]);
    assert_eq!((health.len(), health[0].name.as_str()), (1, "claim:x/b"));

    // After a restart, containers get the same, and the driver is asked only for new pods.
    let claims = open(directory.path(), &client);
    assert!(claims.knows(&one));
    assert_eq!(devices(&claims, 0), all);
    claims.unprepare("one").await.expect("released");
    claims.unprepare("one").await.expect("nothing to release");
    claims.unprepare("two").await.expect("released");
    assert_eq!(driver.calls(), ["unprepare y", "unprepare x"]);
    assert!(claims.users().is_empty());
}

#[tokio::test]
async fn pods_are_told_why_their_devices_are_not_ready() {
    let directory = tempfile::tempdir().expect("a directory");
    let (driver, _serving) = serve(directory.path());
    let client = server(&[
        ("early", || json!({})),
        ("unallocated", || json!({"reservedFor": [{"resource": "pods", "name": "one", "uid": "one"}]})),
        ("elsewhere", || allocated("other.example")),
        ("refused", || allocated(DRIVER)),
        ("skipped", || allocated(DRIVER)),
    ]);
    let claims = open(directory.path(), &client);
    for (name, why, is_noted) in [
        ("missing", "fetch ResourceClaim missing: ", false),
        ("early", "pod one (one) is not allowed to use ResourceClaim early (uid-early)", false),
        ("unallocated", "ResourceClaim unallocated: not allocated", false),
        ("elsewhere", "DRA driver other.example is not registered", false),
        ("refused", "NodePrepareResources failed for ResourceClaim refused: no power", true),
        ("skipped", "NodePrepareResources skipped 1 ResourceClaims", true),
    ] {
        let error = claims.prepare(&pod("one", &[name]), None).await.expect_err(name).to_string();
        assert!(error.starts_with(why), "{name}: {error}");
        // A driver may have done half of it, so it has to release the claim.
        assert_eq!(claims.users().contains("one"), is_noted, "{name}");
        claims.state.lock().leave("one");
    }
    assert_eq!(driver.calls(), ["prepare refused", "prepare skipped"]);
}

#[tokio::test]
async fn devices_with_one_name_have_one_health() {
    let directory = tempfile::tempdir().expect("a directory");
    let _serving = serve(directory.path());
    let claims = open(directory.path(), &server(&[("twins", || allocated(DRIVER))]));
    let pod = pod("one", &["twins"]);
    claims.prepare(&pod, None).await.expect("prepared");
    assert_eq!(claims.health(&pod, &pod.containers()[0])[0].resources.as_ref().map(Vec::len), Some(1));
}
