//! The rule that green means that every workload returns or is named. The application gets neighbours whose data, images and
//! nodes no backup has.

use backup_coverage::{ClusterObjects, Coverage};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use volume_api::volume::LocalVolume;
use volume_plan::survey;

use crate::world::{CLAIMS, NAMESPACE, PlantedBug, Rule, World};

/// Resources with their objects.
type Objects = Vec<(&'static str, Value)>;

struct Neighbour {
    name: &'static str,
    pod: Value,
    /// The spec of its PersistentVolume.
    volume: Option<Value>,
    survives_total_loss: bool,
}

fn neighbours() -> [Neighbour; 8] {
    let with_pod = |name, pod, survives_total_loss| Neighbour { name, pod, volume: None, survives_total_loss };
    let with_claim = |name, volume| Neighbour { volume: Some(volume), ..with_pod(name, mounting(&[name]), false) };
    let host_path = |path| json!({"volumes": [{"name": "v", "hostPath": {"path": path}}], "containers": [{"volumeMounts": [{"name": "v"}]}]});
    [
        with_claim("block", json!({"csi": {"driver": "block.test", "volumeHandle": "1"}})),
        with_claim("share", json!({"nfs": {"server": "a", "path": "/share"}})),
        with_claim("handmade", json!({"local": {"path": "/srv/disk"}})),
        with_pod("gallery", host_path("/srv/photos"), false),
        with_pod("imported", json!({"containers": [{"image": "web:dev", "imagePullPolicy": "Never"}]}), false),
        with_pod("labelled", json!({"nodeSelector": {"disk": "ssd"}}), false),
        with_pod("watcher", host_path("/run/containerd/containerd.sock"), true),
        with_pod("stateless", json!({"containers": [{"image": "web:1"}]}), true),
    ]
}

fn mounting(claims: &[&str]) -> Value {
    json!({"volumes": Vec::from_iter(claims.iter().map(|claim| json!({"persistentVolumeClaim": {"claimName": claim}})))})
}

fn deployment(name: &str, pod: &Value) -> (&'static str, Value) {
    ("deployments", json!({"metadata": {"namespace": NAMESPACE, "name": name}, "spec": {"template": {"spec": pod}}}))
}

impl Neighbour {
    fn add_to(&self, objects: &mut Objects) {
        objects.push(deployment(self.name, &self.pod));
        if let Some(mut spec) = self.volume.clone() {
            spec["claimRef"] = json!({"namespace": NAMESPACE, "name": self.name});
            let volume = json!({"metadata": {"name": self.name}, "spec": spec, "status": {"phase": "Bound"}});
            objects.push(("persistentvolumes", volume));
        }
    }
}

impl World {
    pub fn check_coverage(&mut self) {
        let Some(volumes) = self.bound().filter(|volumes| self.has_passing_status(volumes)) else { return };
        // The history goes on as it would without this check.
        let mut random = SmallRng::seed_from_u64(self.counter);
        let neighbours = Vec::from_iter(neighbours().into_iter().filter(|_| random.random_bool(0.3)));

        let text = self.coverage(&neighbours).to_string();
        let is_named = |name: &str| text.contains(&format!("deployment {NAMESPACE}/{name}"));
        for neighbour in neighbours.iter().filter(|it| is_named(it.name) == it.survives_total_loss) {
            self.fail(Rule::EveryWorkloadReturnsOrIsNamed, format!("{} is misjudged in {text:?}", neighbour.name));
        }
        if is_named("app") {
            return;
        }

        let recovered = self.recovered_on_blank_machine();
        for volume in volumes
            .iter()
            .filter(|volume| !["PVC", "claim"].iter().any(|kind| text.contains(&format!("{kind} {}", volume.claim))))
        {
            let saved = self.promised_data(volume);
            let has_data = saved.zip(recovered.data_of(&volume.name)).is_some_and(|(saved, it)| it.starts_with(&saved));
            if recovered.running.is_none() || !has_data {
                let text = format!("the application does not run with {}, in spite of {text:?}", volume.name);
                self.fail(Rule::EveryWorkloadReturnsOrIsNamed, text);
            }
        }
    }

    /// Unlike [`World::green`], it also holds for volumes that nobody expects to have a backup.
    fn has_passing_status(&self, volumes: &[LocalVolume]) -> bool {
        let facts = self.facts();
        let has_hidden_damage = self.backups.iter().any(|backup| backup.is_damaged && !backup.dated.is_damaged);
        let is_busy = self.store.operations.iter().any(|operation| !operation.status.step.has_ended());
        let passes = |volume: &LocalVolume| survey::problems(&facts, &survey::observed(&facts, volume)).is_empty();
        let lacks_backup = volumes.iter().any(|it| it.record.backup.last.is_none() && !it.record.is_excluded);
        !has_hidden_damage && !is_busy && (self.green().is_some() || lacks_backup && volumes.iter().all(passes))
    }

    fn coverage(&self, neighbours: &[Neighbour]) -> Coverage {
        let node = ("nodes", json!({"metadata": {"name": "a", "labels": {"disk": "ssd"}}}));
        let mut objects = vec![node, deployment("app", &mounting(&CLAIMS))];
        for neighbour in neighbours {
            neighbour.add_to(&mut objects);
        }
        if self.bug == Some(PlantedBug::KnowsOnlyOwnVolumes) {
            objects.retain(|(resource, _)| *resource != "persistentvolumes");
        }
        objects.extend(self.store.volumes.iter().map(|it| ("persistentvolumes", json!(it.to_object().unwrap()))));
        objects.extend(self.store.claims.iter().map(|claim| ("persistentvolumeclaims", json!(claim))));

        Coverage::of(&ClusterObjects::of(|_, resource| {
            objects.extract_if(.., |(own, _)| *own == resource).map(|(_, object)| object).collect()
        }))
    }
}
