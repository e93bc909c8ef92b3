//! Nodes with directories of volumes, which respond like kubelets behind the API server's proxy.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use http::{Method, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use parking_lot::Mutex;
use tower::{BoxError, ServiceExt as _};

type Body = UnsyncBoxBody<Bytes, BoxError>;

#[derive(Default)]
struct State {
    /// By node and path.
    directories: BTreeSet<(String, String)>,
    removed: Vec<(String, String)>,
    away: BTreeSet<String>,
}

#[derive(Clone, Default)]
pub struct Nodes(Arc<Mutex<State>>);

impl Nodes {
    /// Sets whether the node is unreachable.
    pub fn set_away(&self, node: &str, is_away: bool) {
        let away = &mut self.0.lock().away;
        if is_away {
            away.insert(node.to_owned())
        } else {
            away.remove(node)
        };
    }

    /// The machine is lost with its disk.
    pub fn lose(&self, node: &str) {
        self.0.lock().directories.retain(|(of, _)| of != node);
    }

    pub fn directories(&self) -> Vec<(String, String)> {
        self.0.lock().directories.iter().cloned().collect()
    }

    /// Node and path of each removed directory, in order of removal.
    pub fn removed(&self) -> Vec<(String, String)> {
        self.0.lock().removed.clone()
    }

    fn answer(&self, method: &Method, node: &str, directory: &str, parent: &str) -> (u16, String) {
        let mut state = self.0.lock();
        if state.away.contains(node) {
            return (503, format!("node {node} is away"));
        }
        let place = (node.to_owned(), format!("{parent}/{directory}"));
        match *method {
            Method::PUT => drop(state.directories.insert(place)),
            Method::DELETE => {
                if state.directories.remove(&place) {
                    state.removed.push(place);
                }
            }
            _ => return (405, "method not allowed".to_owned()),
        }
        (200, "ok".to_owned())
    }

    /// A client that reaches `service`, and through it these nodes.
    pub fn client<S, B>(&self, service: S) -> client::Client
    where
        S: tower::Service<http::Request<kube::client::Body>, Response = Response<B>> + Clone + Send + Sync + 'static,
        S::Future: Send + 'static,
        S::Error: Into<BoxError>,
        B: http_body::Body<Data = Bytes> + Send + 'static,
        B::Error: Into<BoxError>,
    {
        let nodes = self.clone();
        let service = tower::service_fn(move |request: http::Request<kube::client::Body>| {
            let nodes = nodes.clone();
            let service = service.clone();
            async move {
                let path = request.uri().path().to_owned();
                let asked =
                    path.strip_prefix("/api/v1/nodes/").and_then(|rest| rest.split_once("/proxy/localVolumes/"));
                let Some((node, directory)) = asked else {
                    let answer = service.oneshot(request).await.map_err(Into::<BoxError>::into)?;
                    return Ok::<_, BoxError>(answer.map(|body| body.map_err(Into::into).boxed_unsync()));
                };
                let parent = request.uri().query().and_then(|query| query.strip_prefix("path=")).unwrap_or_default();
                let (code, text) = nodes.answer(request.method(), node, directory, &parent.replace("%2F", "/"));
                let body: Body = Full::new(Bytes::from(text)).map_err(|never| match never {}).boxed_unsync();
                Ok(Response::builder().status(code).body(body)?)
            }
        });
        client::in_process(service, "default")
    }
}
