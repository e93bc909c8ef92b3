//! The controllers, the scheduler and the nodes in simulated time, which passes whenever all of them wait.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use apimachinery::UserInfo;
use client::election::ElectionTimings;
use component_base::Shutdown;
use controller::LocalStorage;
use futures::future::{BoxFuture, join_all};
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use rand::Rng as _;
use rand::rngs::StdRng;
use testkit::Wait;
use tokio::runtime::Builder;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::kubelets::Kubelets;
use super::network::{Network, SLOWEST};
use super::seeded;
use super::server::Server;
use super::state::State;
use super::user::User;
use crate::running::nodes::Nodes;
use crate::running::{Options, prepare};
use crate::usage::AdmissionUsage;

/// After so long without a write, every loop has seen everything: a list, its response, a watch and an event have passed.
const QUIET: Duration = SLOWEST.saturating_mul(4);
/// A state that is wrong for so long without a write stays wrong. The loops retry sooner, and their timers for lost
/// events, which would hide a race, take 30 seconds or more.
const STANDSTILL: Duration = Duration::from_secs(24);
/// No lease and no node's heartbeat expires.
const FOREVER: Duration = Duration::from_hours(24);
const TIMINGS: ElectionTimings = ElectionTimings {
    lease_duration: FOREVER.saturating_mul(3),
    renew_deadline: FOREVER.saturating_mul(2),
    retry_period: FOREVER,
};

/// The controllers or the scheduler.
struct Process {
    name: &'static str,
    run: Box<dyn Fn(Shutdown) -> BoxFuture<'static, ()>>,
    running: Mutex<Option<(Shutdown, JoinHandle<()>)>>,
}

impl Process {
    fn new(name: &'static str, run: impl Fn(Shutdown) -> BoxFuture<'static, ()> + 'static) -> Self {
        let process = Self { name, run: Box::new(run), running: Mutex::default() };
        process.start();
        process
    }

    fn start(&self) {
        let shutdown = Shutdown::new();
        *self.running.lock() = Some((shutdown.clone(), tokio::spawn((self.run)(shutdown))));
    }

    async fn stop(&self) {
        let (shutdown, task) = self.running.lock().take().unwrap();
        shutdown.trigger();
        task.await.unwrap();
    }
}

pub struct Cluster {
    seed: u64,
    server: Arc<Server>,
    pub network: Arc<Network>,
    kubelets: Arc<Kubelets>,
    disks: Nodes,
    processes: [Process; 2],
}

impl Cluster {
    /// Runs `test` with a new cluster.
    pub fn run<T>(seed: u64, test: impl AsyncFnOnce(&Self) -> T) -> T {
        let home = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let (api, config) = home.block_on(prepare(Options {
            quota_usage: Some(Arc::new(AdmissionUsage)),
            local_storage: LocalStorage::Enabled { path: "/data".to_owned() },
            ..Options::default()
        }));
        let api = Arc::new(api);

        let simulated = Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
        simulated.block_on(async {
            let server = Arc::new(Server::new(api.clone(), home.handle().clone()));
            test(&Self::start(seed, server, config).await).await
        })
    }

    async fn start(seed: u64, server: Arc<Server>, config: controller::Config) -> Self {
        let disks = Nodes::default();
        let network = Network::new(seed, server.clone(), disks.clone());
        let kubelets = Kubelets::start(seed, server.clone()).await;
        let processes = [controllers(&network, config), scheduler(&network)];
        Self { seed, server, network, kubelets, disks, processes }
    }

    pub fn user(&self, namespace: &str) -> User {
        User::new(namespace, seeded((self.seed, namespace)), self.server.clone(), self.kubelets.clone())
    }

    /// Each process may stop and start again, and then has to fill its caches while users go on.
    pub async fn restart_some(&self, mut random: StdRng) {
        let chosen = self.processes.iter().filter(|_| random.random());
        join_all(chosen.map(async |process| {
            process.stop().await;
            process.start();
            self.server.trace(|| format!("{} restarted", process.name));
            self.server.note_change(format!("a restart of the {}", process.name));
        }))
        .await;
    }

    pub async fn state(&self) -> State {
        State::read(&self.server, self.kubelets.arrivals(), self.disks.directories()).await
    }

    /// Waits until nobody writes any more, and `check` accepts the state.
    pub async fn settle(&self, check: &dyn Fn(&State) -> Result<()>) -> Result<State> {
        let settled = async || {
            let (changed, what) = self.server.last_change();
            ensure!(changed.elapsed() >= QUIET, "the writes do not end: {what}");

            let state = self.state().await;
            ensure!(self.server.last_change().0 == changed, "the writes do not end");
            match check(&state) {
                Err(wrong) if changed.elapsed() < STANDSTILL => Err(wrong),
                verdict => Ok(verdict.map(|()| state)),
            }
        };

        let ticks = futures::stream::repeat(()).then(|()| sleep(SLOWEST));
        Wait::on(ticks).until(settled).await?
    }
}

fn controllers(network: &Arc<Network>, config: controller::Config) -> Process {
    const NAME: &str = "controllers";
    let of_accounts = network.clone();
    let client_for = move |name: &str| {
        let groups = ["system:serviceaccounts", "system:serviceaccounts:kube-system"];
        of_accounts.client(NAME, UserInfo::new(format!("system:serviceaccount:kube-system:{name}"), groups))
    };
    let config = controller::Config {
        client: network.client(NAME, UserInfo::new("system:kube-controller-manager", [])),
        client_for: Some(Arc::new(client_for)),
        timings: TIMINGS,
        node_grace: FOREVER,
        ..config
    };
    Process::new(NAME, move |shutdown| controller::run(config.clone(), shutdown).map(Result::unwrap).boxed())
}

fn scheduler(network: &Arc<Network>) -> Process {
    const NAME: &str = "scheduler";
    let config = scheduler::Config {
        client: network.client(NAME, UserInfo::new("system:kube-scheduler", [])),
        identity: "test".to_owned(),
        timings: TIMINGS,
        configuration: Arc::default(),
    };
    Process::new(NAME, move |shutdown| scheduler::run(config.clone(), shutdown).boxed())
}
