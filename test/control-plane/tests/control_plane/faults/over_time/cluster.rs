//! A cluster whose time passes only when the test says so. The API server lives in real time.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use api_fixture::Api;
use apimachinery::UserInfo;
use client::election::ElectionTimings;
use client::{Informer, Informers, WatchScope};
use component_base::Shutdown;
use component_base::clock::{Clock, SystemClock};
use futures::future::join_all;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use jiff::SignedDuration;
use k8s_openapi::api::coordination::v1::Lease;
use kube::client::Body;
use parking_lot::Mutex;
use serde_json::{Value, json};
use testkit::bail;
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tower::{BoxError, ServiceExt as _};

use crate::faults::scripts::NODES;
use crate::running::faults::Answer;
use crate::running::{Options, prepare};

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
/// Kubelets renew their leases so often.
const HEARTBEAT: Duration = Duration::from_secs(10);
/// The time between two looks, enough for the first attempts after a failure.
const RETRY: Duration = Duration::from_millis(5);
/// No single wait takes longer, in the time of the cluster.
const PATIENCE: Duration = Duration::from_mins(10);
/// No leader is too slow.
const FOREVER: Duration = Duration::from_hours(24 * 365);

/// The controllers' clock. Somebody may set it.
#[derive(Default)]
struct Wall {
    /// How far it is ahead of the system's.
    ahead: Mutex<SignedDuration>,
}

impl Clock for Wall {
    fn now(&self) -> Instant {
        SystemClock.now()
    }

    fn wall(&self) -> Duration {
        let real = SignedDuration::try_from(SystemClock.wall()).unwrap();
        Duration::try_from(real + *self.ahead.lock()).unwrap()
    }
}

/// The controllers' requests to the API server.
#[derive(Default)]
struct Traffic {
    /// The server refuses them all.
    is_refused: AtomicBool,
    /// Each request holds a clone until its response begins.
    open: Arc<()>,
}

pub struct Cluster {
    pub api: Api,
    wall: Arc<Wall>,
    jumps: watch::Sender<()>,
    traffic: Arc<Traffic>,
    passes: Option<mpsc::UnboundedSender<(Duration, oneshot::Sender<()>)>>,
    thread: Option<JoinHandle<()>>,
    leases: Informer<Lease>,
    /// Names of the nodes that send heartbeats.
    alive: Vec<String>,
}

impl Cluster {
    pub async fn start() -> Self {
        let wall = Arc::new(Wall::default());
        let traffic = Arc::new(Traffic::default());
        let (api, mut config) = prepare(Options { clock: Some(wall.clone()), ..crate::faults::options() }).await;
        let server = api.as_user(api.user.clone());
        let of_clients = traffic.clone();
        let home = Handle::current();
        let client = move |user: UserInfo| client(&server, user, &home, &of_clients);
        config.client = client(UserInfo::new("system:kube-controller-manager", []));
        config.client_for = Some(Arc::new(move |name: &str| {
            let groups = ["system:serviceaccounts", "system:serviceaccounts:kube-system"];
            client(UserInfo::new(format!("system:serviceaccount:kube-system:{name}"), groups))
        }));
        let jumps = watch::Sender::new(());
        config.jumps = jumps.subscribe();
        config.timings =
            ElectionTimings { lease_duration: 3 * FOREVER, renew_deadline: 2 * FOREVER, retry_period: FOREVER };
        let (passes, passing) = mpsc::unbounded_channel();
        let (found, leases) = oneshot::channel();
        let thread = Some(std::thread::spawn({
            let wall = wall.clone();
            let traffic = traffic.clone();
            move || run(config, &wall, traffic, passing, found)
        }));
        let leases = leases.await.unwrap();
        Self { api, wall, jumps, traffic, passes: Some(passes), thread, leases, alive: Vec::new() }
    }

    /// Adds nodes that are ready, in a zone.
    pub async fn add_nodes(&mut self, zone: &str, names: &[&str]) {
        for name in names {
            let labels = json!({ "topology.kubernetes.io/zone": zone });
            let status = json!({ "conditions": [{ "type": "Ready", "status": "True" }] });
            let node = json!({ "metadata": { "name": name, "labels": labels }, "status": status });
            self.api.post(NODES, &node).await.expect(201);
            self.api.post(LEASES, &json!({ "metadata": { "name": name }, "spec": {} })).await.expect(201);
            self.alive.push((*name).to_owned());
        }
    }

    /// The nodes send no more heartbeats.
    pub fn lose(&mut self, names: &[&str]) {
        self.alive.retain(|name| !names.contains(&name.as_str()));
    }

    /// The nodes are back, and their kubelets say that they are ready.
    pub async fn bring_back(&mut self, names: &[&str]) {
        for name in names {
            self.alive.push((*name).to_owned());
            self.heartbeat(name).await;
            let now = apimachinery::time::now_rfc3339();
            let ready = json!([{ "type": "Ready", "status": "True", "lastHeartbeatTime": now }]);
            let status = json!({ "status": { "conditions": ready } });
            self.api.merge(&format!("{NODES}/{name}/status"), &status).await.expect(200);
        }
    }

    /// Renews a lease. Returns when the controllers know.
    async fn heartbeat(&self, name: &str) {
        let mut changes = self.leases.subscribe();
        let renewed = json!({ "spec": { "renewTime": apimachinery::time::now_micro() } });
        let lease = self.api.merge(&format!("{LEASES}/{name}"), &renewed).await.expect(200);
        let version = lease["metadata"]["resourceVersion"].as_str();
        let is_it = |lease: &Lease| lease.metadata.resource_version.as_deref() == version;
        while !self.leases.store().get("kube-node-lease", name).is_some_and(|lease| is_it(&lease)) {
            // Their watch may just have ended, and they wait a little before the next one.
            if tokio::time::timeout(RETRY, changes.next()).await.is_err() {
                self.skip(RETRY).await;
            }
        }
    }

    /// Lets time pass, with the heartbeats of the nodes that are alive.
    pub async fn pass(&self, time: Duration) {
        let mut left = time;
        while !left.is_zero() {
            let step = left.min(HEARTBEAT);
            left -= step;
            self.skip(step).await;
            join_all(self.alive.iter().map(|name| self.heartbeat(name))).await;
        }
    }

    /// Lets time pass at once, after the controllers have done what was due.
    async fn skip(&self, time: Duration) {
        let (done, passed) = oneshot::channel();
        self.passes.as_ref().unwrap().send((time, done)).unwrap();
        passed.await.unwrap();
    }

    /// Somebody sets the controllers' clock forward or back.
    pub fn set_clock(&self, by: SignedDuration) {
        *self.wall.ahead.lock() += by;
        self.jumps.send_replace(());
    }

    /// Sets the clock to a few minutes after the next full hour.
    pub fn set_clock_past_the_hour(&self) {
        const HOUR: u64 = 3600;
        let past = self.wall.wall().as_secs() % HOUR;
        self.set_clock(SignedDuration::try_from(Duration::from_secs(HOUR - past + 120)).unwrap());
    }

    /// From now on the API server refuses all requests of the controllers, because there are too many, or none.
    pub fn set_busy(&self, is_busy: bool) {
        self.traffic.is_refused.store(is_busy, Ordering::Relaxed);
    }

    /// Waits until the controllers have done what is due. Only their short delays before retries pass.
    pub async fn until<T>(&self, path: &str, done: impl Fn(&Value) -> Option<T>) -> T {
        let check = async || {
            let answer = self.api.get(path).await.json();
            let Some(found) = done(&answer) else {
                self.skip(RETRY).await;
                bail!("{path} answers {answer}");
            };
            Ok(found)
        };
        // The controllers' time passes only with the checks.
        self.api.wait_on(&[path]).await.and_polling().until(check).await.unwrap()
    }

    /// Lets time pass until something happens.
    pub async fn until_later<T>(&self, path: &str, done: impl Fn(&Value) -> Option<T>) -> T {
        let mut waited = Duration::ZERO;
        loop {
            let answer = self.api.get(path).await.json();
            if let Some(found) = done(&answer) {
                return found;
            }
            assert!(waited < PATIENCE, "{path} did not reach the expected state: {answer}");
            self.pass(HEARTBEAT).await;
            waited += HEARTBEAT;
        }
    }
}

impl Drop for Cluster {
    /// The controllers end before their server does.
    fn drop(&mut self) {
        self.passes.take();
        let ended = self.thread.take().map(JoinHandle::join);
        assert!(std::thread::panicking() || ended.is_some_and(|ended| ended.is_ok()), "the controllers panicked");
    }
}

/// Calls the server from another runtime.
fn client(api: &Api, user: UserInfo, home: &Handle, traffic: &Arc<Traffic>) -> client::Client {
    let service = api.server.service();
    let user = Arc::new(user);
    let home = home.clone();
    let traffic = traffic.clone();
    client::in_process(
        tower::service_fn(move |mut request: Request<Body>| {
            request.extensions_mut().insert(user.clone());
            let is_refused = traffic.is_refused.load(Ordering::Relaxed);
            let answer = (!is_refused).then(|| home.spawn(service.clone().oneshot(request)));
            let open = traffic.open.clone();
            async move {
                let _open = open;
                let Some(answer) = answer else { return too_many() };
                let answer = answer.await?.map_err(Into::<BoxError>::into)?;
                Ok::<Answer, BoxError>(answer.map(|body| body.map_err(Into::into).boxed_unsync()))
            }
        }),
        "default",
    )
}

fn too_many() -> Result<Answer, BoxError> {
    let status = json!({
        "kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": "TooManyRequests", "code": 429,
        "message": "Too many requests, please try again later.", "details": { "retryAfterSeconds": 1 },
    });
    let body = Full::new(status.to_string().into()).map_err(|never| match never {}).boxed_unsync();
    Ok(Response::builder()
        .status(429)
        .header("retry-after", "1")
        .header("content-type", "application/json")
        .body(body)?)
}

/// Runs the controllers until the test ends.
fn run(
    mut config: controller::Config,
    wall: &Wall,
    traffic: Arc<Traffic>,
    mut passing: mpsc::UnboundedReceiver<(Duration, oneshot::Sender<()>)>,
    found: oneshot::Sender<Informer<Lease>>,
) {
    // The controllers rest when none of them can run, and none waits for the server.
    let rests = Arc::new(Notify::new());
    let resting = rests.clone();
    let on_park = move || {
        if Arc::strong_count(&traffic.open) == 1 {
            resting.notify_waiters();
        }
    };
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().start_paused(true).on_thread_park(on_park).build().unwrap();
    runtime.block_on(async {
        // While such a task runs, time does not pass by itself when all others wait.
        let (hold, held) = std::sync::mpsc::channel::<()>();
        let holding = tokio::task::spawn_blocking(move || held.recv());
        let shutdown = Shutdown::new();
        let informers = Informers::new(config.client.clone(), shutdown.clone());
        _ = found.send(informers.get::<Lease>(WatchScope::namespace("kube-node-lease")));
        config.informers = Some(informers);
        let controllers = tokio::spawn(controller::run(config, shutdown.clone()));
        while let Some((time, done)) = passing.recv().await {
            rests.notified().await;
            *wall.ahead.lock() += SignedDuration::try_from(time).unwrap();
            tokio::time::advance(time).await;
            _ = done.send(());
        }
        shutdown.trigger();
        drop(hold);
        _ = holding.await;
        _ = controllers.await;
    });
}
