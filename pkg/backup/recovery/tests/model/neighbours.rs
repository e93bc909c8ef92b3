//! Other namespaces, on a copy of the world. `trial` gets a copy of the application with `--into`, and `photos` has a
//! volume or a workload that may use the application's directory. Then people restore and move the application's data.

use apimachinery::meta::ObjectExt as _;
use client::ObjectKey;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use recovery::plan::application::Application;
use recovery::plan::data::{DataPlan, DataTarget};
use recovery::plan::goal::UndoGoal;
use recovery::plan::objects::{ObjectName, ObjectSet};
use recovery::plan::writes::{ObjectAction, WritePlan};
use serde_json::{Value, json};
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::{OperationAction, OperationSpec};
use volume_plan::{ClusterFacts, Effect, Refusal};
use workload_needs::StorageUsers;

use crate::cases::{COPIED, running};
use crate::controller::affinity;
use crate::machine::Writes;
use crate::world::{CLAIMS, Class, NAMESPACE, NODES, PlantedBug, Rule, World};

const TRIAL: &str = "trial";
const COMMANDS: usize = 2;
const RULES: [Rule; 3] = [Rule::SharedDirectoryStays, Rule::CopyLeavesOriginalAlone, Rule::OtherNamespaceKeepsItsBytes];

const COPY_RUNS: &str = "a copy that runs";
const COPY_IS_STOPPED: &str = "a copy that stays stopped";
const REFUSED: &str = "a refusal of a shared directory";
const ALLOWED: &str = "a change beside a harmless neighbour";
const BESIDE_COPY: &str = "a change beside another namespace";
/// Some history must come to each of these.
pub const OUTCOMES: [&str; 5] = [COPY_RUNS, COPY_IS_STOPPED, REFUSED, ALLOWED, BESIDE_COPY];

const ALL_COMMANDS: [fn(&mut World, &str); 3] = [World::go_back, World::restore_any_version, |world, node| {
    world.request(OperationAction::Move, |spec| spec.node = Some(node.into()));
}];

fn pod_mounting(path: &str, is_read_only: bool) -> Value {
    let container = json!({"volumeMounts": [{"name": "host", "readOnly": is_read_only}]});
    json!({"volumes": [{"name": "host", "hostPath": {"path": path}}], "containers": [container]})
}

fn deployment(namespace: &str, replicas: u32, pod: &Value) -> Value {
    let spec = json!({"replicas": replicas, "template": {"spec": pod}});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"namespace": namespace, "name": "app"}, "spec": spec})
}

fn hand_written(path: &str, node: Option<&str>, phase: &str) -> Value {
    let claim = json!({"namespace": "photos", "name": "media"});
    let spec = json!({"hostPath": {"path": path}, "claimRef": claim, "nodeAffinity": node.map(affinity)});
    json!({"kind": "PersistentVolume", "metadata": {"name": "photos"}, "spec": spec, "status": {"phase": phase}})
}

/// The objects that the namespace `photos` may have, each with whether it keeps files in the volume's directory.
fn neighbours(volume: &LocalVolume) -> [(Value, bool); 9] {
    let path = &volume.path;
    let job = json!({"spec": {"template": {"spec": pod_mounting(&format!("{path}/2030"), false)}}});
    let cron_job = json!({"kind": "CronJob", "metadata": {"namespace": "photos"}, "spec": {"jobTemplate": job}});
    let elsewhere = NODES.into_iter().find(|node| *node != volume.node);
    [
        (hand_written(path, None, "Bound"), true),
        (hand_written(&format!("{path}/"), Some(&volume.node), "Released"), true),
        (hand_written("/storage", None, "Bound"), true),
        (hand_written(&format!("{path}/x/../2030"), None, "Available"), true),
        (cron_job, true),
        (deployment("photos", 0, &pod_mounting(path, false)), true),
        (hand_written(&format!("{path}-2"), None, "Bound"), false),
        (hand_written(path, elsewhere, "Bound"), false),
        (deployment("photos", 1, &pod_mounting("/", true)), false),
    ]
}

/// Whether the pods of a workload run, and would write to the original's directory or to its Service.
fn reaches_original(workload: &Value, has_policy: bool) -> bool {
    let pod = &workload["spec"]["template"]["spec"];
    let has_path = pod.array_at("volumes").iter().any(|volume| volume["hostPath"].is_object());
    workload["spec"]["replicas"] != 0 && (has_path || !has_policy)
}

impl World {
    pub fn check_neighbours(&mut self) {
        let is_idle = self.store.operations.iter().all(|operation| operation.status.step.has_ended());
        let Some(volumes) = self.green().filter(|_| is_idle && self.running.is_some()) else { return };
        let mut world = self.clone();
        world.trace(format_args!("<<< neighbours"));
        world.end_shortages();
        world.settle();
        world.play_neighbours(&volumes[0].name);
        world.trace(format_args!(">>>"));

        self.seen.extend(OUTCOMES.into_iter().filter(|outcome| world.seen.contains(outcome)));
        self.broken.extend(world.broken.into_iter().filter(|(rule, _)| RULES.contains(rule)));
    }

    fn play_neighbours(&mut self, name: &str) {
        let Some(volume) = self.green().and_then(|all| all.into_iter().find(|it| it.name == name)) else { return };
        let copy = self.copy_application(&volume);
        let (neighbour, shares) = neighbours(&volume).choose(&mut self.random).unwrap().clone();
        self.trace(format_args!("  {neighbour}"));
        let mut objects = Vec::from_iter(self.store.volumes.iter().map(|it| json!(it.to_object().unwrap())));
        objects.extend((self.bug != Some(PlantedBug::ListsOnlyOwnVolumes)).then_some(neighbour));
        self.storage_users = StorageUsers::of(&objects);
        self.check_refusal(shares);

        // The neighbour's file if it shares the directory, and otherwise a sign that the directory is still the same.
        let file = self.next_id();
        self.machine(&volume.node).live(name).unwrap().writes.push(file);
        for _ in 0..COMMANDS {
            let node = NODES.choose(&mut self.random).unwrap();
            ALL_COMMANDS.choose(&mut self.random).unwrap()(self, node);
            for _ in 0..10 {
                self.round(0.1);
            }
            self.settle();
        }

        let has_changed = !self.machine(&volume.node).live(name).is_some_and(|it| it.writes.contains(&file));
        match (has_changed, shares) {
            (true, true) => self.fail(Rule::SharedDirectoryStays, format!("a file of photos has left {}", volume.path)),
            (true, false) => self.seen.extend([ALLOWED].into_iter().chain(copy.as_ref().map(|_| BESIDE_COPY))),
            (false, _) => {}
        }
        if let Some((copy, writes)) = copy.filter(|(copy, writes)| self.data_of(copy) != Some(writes)) {
            let text = format!("{TRIAL} had {writes:?}, and has {:?}", self.data_of(&copy));
            self.fail(Rule::OtherNamespaceKeepsItsBytes, text);
        }
    }

    /// A harmless neighbour must stop no restore.
    fn check_refusal(&mut self, shares: bool) {
        let claims = vec![CLAIMS[0].to_owned()];
        let spec = OperationSpec {
            action: OperationAction::Restore,
            claims,
            replace: true,
            alone: true,
            ..Default::default()
        };
        match self.plan(&spec) {
            Err(Refusal::Shared(_)) if shares => drop(self.seen.insert(REFUSED)),
            Err(refusal @ Refusal::Shared(_)) => self.fail(Rule::SharedDirectoryStays, format!("in vain: {refusal}")),
            _ => {}
        }
    }

    /// The application's objects. Its pod may also mount its directory from the host.
    fn application(&mut self, volume: &LocalVolume) -> ObjectSet {
        let mut pod = match self.random.random_range(0..4) {
            0 => pod_mounting(&volume.path, false),
            _ => json!({"volumes": [], "containers": [{"args": [format!("db.{NAMESPACE}.svc:5432")]}]}),
        };
        pod["volumes"].as_array_mut().unwrap().push(json!({"persistentVolumeClaim": {"claimName": CLAIMS[0]}}));

        let mut objects = ObjectSet::default();
        objects.add("deployments", deployment(NAMESPACE, 1, &pod));
        let metadata = json!({"namespace": NAMESPACE, "name": "db"});
        objects.add("services", json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata}));
        let metadata = json!({"name": "a", "labels": {network_policy::ENFORCED_LABEL: "true"}});
        objects.add("nodes", json!({"apiVersion": "v1", "kind": "Node", "metadata": metadata}));
        self.add_storage(&mut objects);
        objects
    }

    /// Plays `recover --into`. Returns the copy's volume and its data, unless the backup cannot be restored.
    fn copy_application(&mut self, original: &LocalVolume) -> Option<(String, Writes)> {
        let live = self.application(original);
        let name = ObjectName::new(NAMESPACE, "deployment", "app");
        let mut goal = UndoGoal::new(Application::find(&live, &name).unwrap(), self.leader_clock(), DataTarget::Newest);
        goal.copy_into(TRIAL, &live, false).unwrap();
        let writes = WritePlan::of(&goal, &live).unwrap();
        let facts = ClusterFacts { backups: self.listing(), ..self.facts() };
        let planned = DataPlan::of(&facts, &writes.data_request(&goal, "1", false), &[]).operations.pop()?;

        let before = self.data_of(&original.name).cloned();
        let (volume, claim) = planned.target.unwrap();
        let copy = volume.name.clone();
        self.write_volume(volume);
        self.apply(None, Effect::WriteClaim(Box::new(claim)));
        self.apply(None, Effect::WriteOperation(Box::new(planned.operation)));
        self.settle();

        let created = writes.objects(ObjectAction::Create).find(|it| it.body.kind() == "Deployment").unwrap();
        let workload = if self.bug == Some(PlantedBug::CopiesPodsUnchanged) { live.get(&name)? } else { &created.body };
        self.seen.insert(if workload["spec"]["replicas"] == 0 { COPY_IS_STOPPED } else { COPY_RUNS });
        if reaches_original(workload, writes.objects(ObjectAction::Create).any(|it| it.body.kind() == "NetworkPolicy"))
        {
            let write = self.next_id();
            self.machine(&original.node).live(&original.name)?.writes.push(write);
        }
        if self.data_of(&original.name) != before.as_ref() {
            let text = format!("the original had {before:?}, and has {:?}", self.data_of(&original.name));
            self.fail(Rule::CopyLeavesOriginalAlone, text);
        }

        let is_bound =
            self.store.volumes.iter().any(|it| it.is_bound() && it.claim == ObjectKey::new(TRIAL, CLAIMS[0]));
        let data = self.data_of(&copy).filter(|_| is_bound)?.clone();
        Some((copy, data))
    }
}

#[test]
fn a_shared_directory_holds_up_neither_a_promotion_nor_the_recovery_of_a_lost_cluster() {
    let automatic = r#"{"standbyInterval": "1m", "promoteAfter": "10s", "maxLoss": "1h"}"#;
    let mut world = running(Class { standby: Some(automatic), ..COPIED });
    let volume = world.first();
    world.storage_users = StorageUsers::of([&hand_written(&volume.path, None, "Bound")]);
    let saved = world.promised_data(&volume).unwrap();

    world.recovered_on_blank_machine().assert_runs_on("spare", &saved);
    world.switch_off("a");
    world.notice_losses();
    world.assert_runs_on("b", &saved);
}

#[test]
fn a_user_that_comes_during_the_copy_stops_the_move() {
    let mut world = running(COPIED);
    let (volume, writes) = (world.first(), world.writes());
    world.request(OperationAction::Move, |spec| spec.node = Some("b".into()));
    while world.first().operation().is_none() {
        world.round(0.0);
    }

    world.storage_users = StorageUsers::of([&deployment("photos", 0, &pod_mounting(&volume.path, false))]);
    world.assert_runs_on("a", &writes);
    assert!(world.first().record.outcome.unwrap().message.contains("the Deployment photos/app"));
}
