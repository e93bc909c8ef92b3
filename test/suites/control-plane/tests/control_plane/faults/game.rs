//! Plays scripts, first without a fault to count the writes of each controller, then with a fault at each of them.

use std::sync::Arc;
use std::time::Duration;

use api_fixture::Api;
use client::election::ElectionTimings;
use client::{Informers, WatchScope};
use component_base::Shutdown;
use fake_kubelet::Report;
use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::storage::v1::VolumeAttachment;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use serde_json::json;
use testkit::{HANG_LIMIT, bail, ensure};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::script::{Condition, Script, Step};
use super::scripts::NODES;
use crate::running::faults::{Fault, Faults};
use crate::running::{Options, prepare};

/// The number of cases that are played side by side.
const AT_ONCE: usize = 50;
/// The number of cases with a fault, unless all are played. More would take too long on a small machine.
const SAMPLE: usize = 100;
/// If no further case has ended the process for so long, none can before it starts again.
const STANDSTILL: Duration = Duration::from_secs(3);

struct Case {
    script: Arc<Script>,
    number: u32,
    fault: Option<(usize, Fault)>,
}

struct Game {
    api: Api,
    faults: Faults,
    config: controller::Config,
}

impl Game {
    /// Waits until all conditions hold at the same time, and nobody is about to create an object again.
    async fn settle(&self, number: u32, conditions: &[&Condition]) -> Result<(), String> {
        let check = async || {
            let is_renewing = self.faults.is_renewing(number);
            for condition in conditions {
                if let Err(problem) = condition.check(&self.api).await {
                    bail!(problem);
                }
            }
            ensure!(!is_renewing, "the user cannot create an object again");
            Ok(())
        };
        let paths: Vec<&str> = conditions.iter().map(|condition| condition.path.as_str()).collect();
        // No watch shows the end of a renewal.
        let wait = self.api.wait_on(&paths).await.and_polling();
        wait.until(check).await.map_err(|error| format!("{error:#}"))
    }

    async fn act(&self, number: u32, step: &Step) {
        let api = &self.api;
        let faults = &self.faults;
        match step {
            Step::Give(collection, object) => _ = api.post(collection, object).await.expect(201),
            Step::Create(collection, object) => faults.create(api, number, collection, object).await,
            Step::Merge(path, patch) => faults.merge(api, number, path, patch).await,
            Step::Delete(path) => faults.delete(api, number, path).await,
            Step::Restart => faults.restart(number).await,
            Step::Until(_) => {}
        }
    }

    async fn play(&self, case: &Case) -> Result<(), String> {
        let name = format!("case-{}", case.number);
        let steps: Vec<Step> = case.script.steps.iter().map(|step| step.of(&name)).collect();
        self.api.post("/api/v1/namespaces", &json!({ "metadata": { "name": name } })).await.expect(201);
        let mut outcome = Ok(());
        for part in steps.chunk_by(|one, next| matches!(one, Step::Until(_)) == matches!(next, Step::Until(_))) {
            for step in part {
                self.act(case.number, step).await;
            }
            let conditions = part.iter().filter_map(|step| match step {
                Step::Until(condition) => Some(condition),
                _ => None,
            });
            outcome = self.settle(case.number, &conditions.collect::<Vec<_>>()).await;
            if outcome.is_err() {
                break;
            }
        }
        self.faults.end(case.number);
        self.remove_nodes(&steps).await;
        outcome
    }

    /// Too many nodes that are not ready would change how controllers treat the others.
    async fn remove_nodes(&self, steps: &[Step]) {
        for step in steps {
            if let Step::Give(collection, node) | Step::Create(collection, node) = step
                && collection == NODES
            {
                self.api.delete(&format!("{NODES}/{}", node["metadata"]["name"].as_str().unwrap())).await;
            }
        }
    }

    /// Plays cases side by side. When all that end the process have done so, or the others wait for them, it starts again.
    async fn play_all(&self, cases: &[Case]) -> Vec<String> {
        let accounts = controller::names(&self.config);
        for case in cases {
            let controller = accounts.iter().find(|(name, _)| *name == case.script.controller);
            let (name, account) = controller.unwrap_or_else(|| panic!("no controller {}", case.script.controller));
            assert_eq!(*name, case.script.controller);
            self.faults.expect(case.number, account.unwrap_or("kube-controller-manager"), case.fault);
        }
        let mut process = self.start();
        let played = join_all(cases.iter().map(async |case| {
            let at = case.fault;
            self.play(case).await.err().map(|error| format!("{} with {at:?}: {error}", case.script.controller))
        }));
        tokio::pin!(played);
        let mut hanging = (0, Instant::now());
        let problems = loop {
            tokio::select! {
                problems = &mut played => break problems,
                () = sleep(Duration::from_millis(20)) => {}
            }
            let now = self.faults.hanging();
            if now != hanging.0 {
                hanging = (now, Instant::now());
            }
            if now > 0 && (self.faults.deadly() == 0 || hanging.1.elapsed() > STANDSTILL) {
                process.end().await;
                self.faults.release();
                process = self.start();
            }
        };
        process.end().await;
        problems.into_iter().flatten().collect()
    }

    fn start(&self) -> Process {
        let term = Shutdown::new();
        let controllers = tokio::spawn(controller::run(self.config.clone(), term.clone()));
        Process { term, controllers }
    }
}

struct Process {
    term: Shutdown,
    controllers: JoinHandle<Result<(), controller::Error>>,
}

impl Process {
    async fn end(self) {
        self.term.trigger();
        self.controllers.await.unwrap().unwrap();
    }
}

/// Attaches volumes at once.
async fn attach_volumes(api: Api, informers: Informers) {
    let mut changes = informers.get::<VolumeAttachment>(WatchScope::all()).subscribe();
    while let Some(change) = changes.next().await {
        if change.new.is_some_and(|new| new.status.as_ref().is_none_or(|status| !status.attached)) {
            let path = format!("/apis/storage.k8s.io/v1/volumeattachments/{}/status", change.key.name);
            api.merge(&path, &json!({ "status": { "attached": true } })).await;
        }
    }
}

/// Runs pods at once, to the end if their restart policy is `Never`.
async fn run_pods(api: Api, informers: Informers) {
    let mut changes = informers.get::<Pod>(WatchScope::all()).subscribe();
    while let Some(change) = changes.next().await {
        let Some(pod) = change.new else { continue };
        let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
        if phase.is_some_and(|phase| phase != "Pending") {
            continue;
        }
        let pod = json!(*pod);
        let patch = Report::after_start(pod["spec"]["restartPolicy"].as_str()).patch(&pod);
        // The pod may be gone.
        api.merge(&format!("{}/status", fake_kubelet::path(&pod)), &patch).await;
    }
}

/// Plays the scripts and fails with all end states that are wrong.
pub async fn play(scripts: Vec<Script>, options: Options) {
    let only = std::env::var("SCRIPT").unwrap_or_default();
    let scripts = scripts.into_iter().filter(|script| script.controller.contains(&only)).map(Arc::new);
    let scripts: Vec<Arc<Script>> = scripts.collect();
    let faults = Faults::default();
    let (api, mut config) = prepare(Options { faults: faults.clone(), ..options }).await;
    // A slow machine is no reason to change the leader.
    config.timings = ElectionTimings { lease_duration: 2 * HANG_LIMIT, renew_deadline: HANG_LIMIT, ..config.timings };
    // Nor to lose a node: those of the scripts send no heartbeats.
    config.node_grace = Duration::from_hours(1);
    if let Ok(level) = std::env::var("FAULTS_LOG") {
        // Another test of this process may have been first.
        _ = component_base::logging::init(&level);
    }
    let informers = Informers::new(config.client.clone(), api.shutdown.clone());
    let nodes = [
        tokio::spawn(run_pods(api.as_user(api.user.clone()), informers.clone())),
        tokio::spawn(attach_volumes(api.as_user(api.user.clone()), informers)),
    ];
    let game = Game { api, faults, config };
    let mut numbers = 0..;
    let mut case =
        |script: &Arc<Script>, fault| Case { script: script.clone(), number: numbers.next().unwrap(), fault };
    let plain: Vec<Case> = scripts.iter().map(|script| case(script, None)).collect();
    let mut problems = game.play_all(&plain).await;
    assert!(problems.is_empty(), "without any fault:\n{}", problems.join("\n"));
    let seed = testkit::seed(rand::random());
    let mut random = StdRng::seed_from_u64(seed);
    let is_whole = std::env::var_os("FAULTS_ALL").is_some();
    let mut cases = Vec::new();
    for played in &plain {
        let writes = game.faults.possible(played.number);
        let name = played.script.controller;
        let count = writes.len();
        assert_eq!(count == 0, played.script.only_tells, "{name} writes {count} times");
        for (step, possible) in writes.iter().enumerate() {
            let count = if is_whole { possible.len() } else { 1 };
            let faults = possible.sample(&mut random, count);
            cases.extend(faults.map(|fault| (&played.script, Some((step, *fault)))));
        }
    }
    cases.shuffle(&mut random);
    if !is_whole {
        cases.truncate(SAMPLE);
    }
    eprintln!("{} cases", cases.len());
    let cases: Vec<Case> = cases.into_iter().map(|(script, fault)| case(script, fault)).collect();
    for cases in cases.chunks(AT_ONCE) {
        problems.extend(game.play_all(cases).await);
    }
    nodes.iter().for_each(JoinHandle::abort);
    assert!(problems.is_empty(), "SEED={seed}: {} cases:\n{}", problems.len(), problems.join("\n"));
}
