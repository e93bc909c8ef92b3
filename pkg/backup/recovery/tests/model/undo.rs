//! A mistake and its undo, on a copy of the world. Here the claim `data` belongs to a wiki, and `log` to its neighbour.
//! Their backups have the same instants, which tempts a plan to take both back.

use client::Cached as _;
use rand::RngExt as _;
use recovery::plan::application::Application;
use recovery::plan::data::{DataPlan, DataTarget};
use recovery::plan::goal::UndoGoal;
use recovery::plan::objects::{ObjectName, ObjectSet, contents};
use recovery::plan::writes::{ObjectAction, WritePlan};
use serde_json::{Value, json};
use volume_plan::{ClusterFacts, Effect};

use crate::world::{NAMESPACE, PlantedBug, Rule, World};

fn name(kind: &str, name: &str) -> ObjectName {
    ObjectName::new(NAMESPACE, kind, name)
}

fn metadata(name: &str, version: u64) -> Value {
    json!({"namespace": NAMESPACE, "name": name, "uid": name, "resourceVersion": version.to_string()})
}

fn deployment(name: &str, version: u64, claims: &[&str]) -> Value {
    let claims = claims.iter().map(|claim| json!({"persistentVolumeClaim": {"claimName": claim}}));
    let volumes = Vec::from_iter(claims.chain([name, "shared"].map(|map| json!({"configMap": {"name": map}}))));
    let spec = json!({"replicas": 1, "template": {"spec": {"volumes": volumes, "containers": [{"image": version}]}}});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata(name, version), "spec": spec})
}

impl World {
    /// Every object differs between two versions.
    fn two_applications(&self, version: u64, neighbours_claims: &[&str]) -> ObjectSet {
        let mut objects = ObjectSet::default();
        objects.add("deployments", deployment("wiki", version, &["data"]));
        objects.add("deployments", deployment("orders", version, neighbours_claims));
        for name in ["wiki", "orders", "shared"] {
            let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata(name, version), "data": {"v": version}});
            objects.add("configmaps", map);
        }
        self.add_storage(&mut objects);
        objects
    }

    pub fn add_storage(&self, objects: &mut ObjectSet) {
        for claim in &self.store.claims {
            objects.add("persistentvolumeclaims", serde_json::to_value(claim).unwrap());
        }
        for volume in &self.store.volumes {
            objects.add("persistentvolumes", serde_json::to_value(volume.to_object().unwrap()).unwrap());
        }
    }

    /// The rule: an undo changes nothing that it did not name.
    pub fn check_undo(&mut self) {
        let mut world = self.clone();
        world.trace(format_args!("<<< undo"));
        world.settle();
        let faults = world.play_undo().unwrap_or_default();
        world.trace(format_args!(">>>"));

        self.seen.extend(["undo", "hold"].into_iter().filter(|reason| world.seen.contains(reason)));
        self.broken.extend(world.broken.into_iter().filter(|(rule, _)| *rule == Rule::NoPodStartsBeforeItsObjects));
        for fault in faults {
            self.fail(Rule::UndoChangesOnlyWhatItNames, fault);
        }
    }

    fn play_undo(&mut self) -> Option<Vec<String>> {
        let mut volumes = self.green().filter(|_| self.running.is_some())?;
        let wiki = name("deployment", "wiki");
        let before = self.two_applications(1, &["log"]);
        let time = self.leader_clock();
        self.pass(5);
        self.write();
        self.back_up(0.0);
        self.write();

        // The neighbour may have begun to use the wiki's claim too.
        let neighbours_claims: &[&str] = if self.random.random_bool(0.2) { &["log", "data"] } else { &["log"] };
        let is_deleted = self.random.random_bool(0.5);
        if is_deleted {
            (self.running, self.store.pod) = (None, None);
            self.store.claims.retain(|claim| neighbours_claims.contains(&claim.name()));
            self.run_kubernetes();
            self.settle();
        }
        let mut live = self.two_applications(2, neighbours_claims);
        if is_deleted {
            live.set(wiki.clone(), None);
        }
        let target = if is_deleted { DataTarget::Newest } else { DataTarget::Before(time) };
        let goal = UndoGoal::new(Application::find(&before, &wiki).unwrap(), time, target);

        volumes.retain(|volume| neighbours_claims.contains(&&*volume.claim.name));
        let rows = volumes.iter().map(|volume| self.data_of(&volume.name).cloned()).collect::<Option<Vec<_>>>()?;
        let after = self.undo(&goal, &live)?;

        let mut faults = Vec::new();
        for (volume, rows) in volumes.iter().zip(rows) {
            let now = self.data_of(&volume.name);
            if !now.is_some_and(|now| now.starts_with(&rows)) {
                faults.push(format!("the neighbour's {} had {rows:?}, and has {now:?}", volume.claim));
            }
        }
        for (kind, object, expected) in [
            ("deployment", "orders", &live),
            ("configmap", "orders", &live),
            ("configmap", "shared", &live),
            ("deployment", "wiki", &before),
            ("configmap", "wiki", &before),
        ] {
            let name = name(kind, object);
            if after.get(&name).map(contents) != expected.get(&name).map(contents) {
                faults.push(format!("{name} has become {:?}", after.get(&name)));
            }
        }
        Some(faults)
    }

    /// Returns the objects afterwards, unless the plan refuses.
    fn undo(&mut self, goal: &UndoGoal, live: &ObjectSet) -> Option<ObjectSet> {
        let name = &goal.application.name;
        let mut writes = WritePlan::of(goal, live).unwrap();
        let mut request = writes.data_request(goal, "1", false);
        request.alone &= self.bug != Some(PlantedBug::UndoTakesPartners);
        let data = DataPlan::of(&ClusterFacts { backups: self.listing(), ..self.facts() }, &request, &[]);
        data.check_refusals().ok()?;
        writes.hold_workloads(goal, live, &data.refilled());

        // Like that of an operator, the pod's controller goes on.
        let pod = |world: &Self| world.running.as_ref().map(|(pod, _)| pod.uid.clone());
        let earlier = pod(self);
        for volume in &writes.held {
            self.seen.insert("hold");
            self.change_volume(&volume.name, |it| it.record.awaits_objects = true);
        }
        let changes_data = data.has_work();
        for planned in data.operations {
            self.seen.insert("undo");
            self.apply(None, Effect::WriteOperation(Box::new(planned.operation)));
        }
        self.settle();
        if changes_data && live.has(name) && pod(self).is_some() && pod(self) != earlier {
            self.fail(Rule::NoPodStartsBeforeItsObjects, "a pod has started before the objects were back".into());
        }

        let mut objects = live.clone();
        for (action, object) in writes.steps {
            match action {
                ObjectAction::Create | ObjectAction::SetBack => objects.add(&object.resource.plural, object.body),
                ObjectAction::Keep | ObjectAction::Leave => {}
                ObjectAction::Hold if ObjectName::of(&object.body) == *name => {}
                // Even a pause harms a neighbour.
                ObjectAction::Delete | ObjectAction::Hold | ObjectAction::Stop => {
                    objects.set(ObjectName::of(&object.body), None)
                }
            }
        }
        Some(objects)
    }
}
