//! The way between a process and the API server. It loses nothing, and keeps the order within a watch.
//!
//! In each round, every route gets a pace: most are quick, and a few are very slow. A request, its response and each
//! event of a watch take a random part of their route's pace.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::UserInfo;
use apimachinery::meta::ObjectExt as _;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _};
use http::{Method, Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt as _, Full, StreamBody};
use kube::client::Body;
use parking_lot::Mutex;
use rand::Rng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde_json::Value;
use tokio::time::{Instant, sleep, sleep_until};
use tower::BoxError;

use super::seeded;
use super::server::Server;
use crate::running::faults::Answer;
use crate::running::nodes::Nodes;

pub const SLOWEST: Duration = Duration::from_secs(2);
/// Paces with their weights.
const PACES: [(Duration, u32); 3] = [(Duration::from_millis(10), 4), (Duration::from_millis(200), 1), (SLOWEST, 1)];

/// A list and its watch share a route.
#[derive(Clone, Eq, Hash, PartialEq)]
struct Route {
    process: &'static str,
    method: Method,
    path: String,
}

#[derive(Default)]
struct Round {
    number: u32,
    routes: HashMap<Route, (Duration, StdRng)>,
}

pub struct Network {
    seed: u64,
    server: Arc<Server>,
    nodes: Nodes,
    round: Mutex<Round>,
}

impl Network {
    pub fn new(seed: u64, server: Arc<Server>, nodes: Nodes) -> Arc<Self> {
        Arc::new(Self { seed, server, nodes, round: Mutex::default() })
    }

    pub fn begin_round(&self, number: u32) {
        self.server.trace(|| format!("round {number}"));
        *self.round.lock() = Round { number, ..Round::default() };
    }

    pub fn client(self: &Arc<Self>, process: &'static str, user: UserInfo) -> client::Client {
        let network = self.clone();
        let user = Arc::new(user);
        self.nodes.client(tower::service_fn(move |mut request: Request<Body>| {
            request.extensions_mut().insert(user.clone());
            network.clone().carry(process, request)
        }))
    }

    /// Each route has its own random numbers, so that its delays do not depend on the traffic of others.
    fn delay(&self, route: &Route) -> Duration {
        let Round { number, routes } = &mut *self.round.lock();
        let (pace, random) = routes.entry(route.clone()).or_insert_with(|| {
            let mut random = seeded((self.seed, *number, route));
            (PACES.choose_weighted(&mut random, |(_, weight)| *weight).unwrap().0, random)
        });
        pace.mul_f64(random.random())
    }

    async fn carry(self: Arc<Self>, process: &'static str, request: Request<Body>) -> Result<Answer, BoxError> {
        let (head, body) = request.into_parts();
        let route = Route { process, method: head.method.clone(), path: head.uri.path().to_owned() };
        let is_watch = head.uri.query().is_some_and(|query| query.contains("watch=true"));
        let request = Request::from_parts(head, Full::new(body.collect().await?.to_bytes()));

        sleep(self.delay(&route)).await;
        if is_watch {
            let response = self.server.watch(request).await;
            return Ok(response.map(|lines| StreamBody::new(self.delayed(route, lines)).boxed_unsync()));
        }

        let answer = self.server.ask(request).await;
        sleep(self.delay(&route)).await;
        let mut response = Response::builder().status(answer.code);
        *response.headers_mut().unwrap() = answer.headers;
        Ok(response.body(Full::new(answer.bytes).map_err(|never| match never {}).boxed_unsync())?)
    }

    /// An event's delay counts from when the server has sent it, so delays do not add up.
    fn delayed(
        self: Arc<Self>,
        route: Route,
        mut lines: BoxStream<'static, io::Result<String>>,
    ) -> impl Stream<Item = Result<Frame<Bytes>, BoxError>> + Send {
        let (sender, underway) = futures::channel::mpsc::unbounded();
        let server = self.server.clone();
        let name = format!("{} sees {}", route.process, route.path);
        tokio::spawn(async move {
            while let Some(line) = lines.next().await {
                if sender.unbounded_send((Instant::now() + self.delay(&route), line)).is_err() {
                    return;
                }
            }
        });

        let arrive = |(due, line): (Instant, io::Result<String>)| async move {
            sleep_until(due).await;
            line
        };
        underway.then(arrive).map(move |line| {
            let line = line?;
            server.trace(|| format!("{name}: {}", summary(&line)));
            Ok(Frame::data(Bytes::from(line + "\n")))
        })
    }
}

fn summary(line: &str) -> String {
    let event: Value = serde_json::from_str(line).unwrap_or_default();
    let object = &event["object"];
    format!("{} {}/{} @{}", event.str_at("type"), object.namespace(), object.name(), object.resource_version())
}
