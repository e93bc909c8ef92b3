//! The binder, the provisioner, the workload's controller, the scheduler and the kubelets.

use client::{Cached as _, ObjectKey};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeStatus};
use serde_json::json;
use volume_api::copy_rules::wants_backups;
use volume_api::gate::{check_compared, check_new_mount, check_running};
use volume_api::record::Beginning;
use volume_api::stamp::DataVersion;
use volume_api::volume::{BACKUP_CHOICE, LocalVolume, NODE};
use volume_binding::{LOCAL_PATH, PROVISIONED_BY};
use volume_plan::PodFacts;
use volume_plan::objects::volume_name;

use crate::controller::affinity;
use crate::world::{CLAIMS, NAMESPACE, PlantedBug, World};

impl World {
    pub fn run_kubernetes(&mut self) {
        self.bind();
        self.make_last_backups();
        self.reclaim();
        self.run_pod();
    }

    pub fn create_claims(&mut self) {
        for name in CLAIMS {
            if self.store.claims.iter().all(|claim| claim.name() != name) {
                let object = json!({"metadata": {"namespace": NAMESPACE, "name": name}, "spec": {}});
                let mut claim: PersistentVolumeClaim = apimachinery::json::from_value(&object).unwrap();
                if self.class.log_opts_out && name == CLAIMS[1] {
                    claim.metadata.annotations = Some([(BACKUP_CHOICE.to_owned(), "none".to_owned())].into());
                }
                self.stored(&mut claim.metadata);
                self.store.claims.push(claim);
            }
        }
    }

    fn bind(&mut self) {
        for index in 0..self.store.volumes.len() {
            let volume = &self.store.volumes[index];
            let claim = self.store.claims.iter_mut().find(|claim| volume.belongs_to(claim));
            let is_wanted = claim.as_deref().map(wants_backups);
            let uid = claim.map(|claim| {
                claim.spec.get_or_insert_default().volume_name = Some(volume.name.clone());
                claim.metadata.uid.clone()
            });

            let is_offered = volume.object.spec.as_ref().unwrap().claim_ref.as_ref().unwrap().uid.is_none();
            let phase = if uid.is_some() {
                "Bound"
            } else if is_offered {
                "Available"
            } else {
                "Released"
            };
            let status = Some(PersistentVolumeStatus { phase: Some(phase.into()), ..Default::default() });
            if volume.object.status != status {
                self.change_volume(&volume.name.clone(), |volume| {
                    volume.object.status = status;
                    if let Some(is_wanted) = is_wanted {
                        (volume.record.backup.is_expected, volume.record.is_excluded) = (is_wanted, !is_wanted);
                    }
                    let owner = volume.object.spec.as_mut().unwrap().claim_ref.as_mut().unwrap();
                    owner.uid = uid.unwrap_or(owner.uid.take());
                });
            }
        }

        let waiting = self.store.claims.iter().find(|claim| volume_name(claim).is_none()).cloned();
        let beside = self.store.volumes.iter().find(|volume| volume.is_bound()).map(|volume| &volume.node);
        let node = beside.or(self.machines.keys().find(|node| self.answers(node))).filter(|node| self.answers(node));
        if let (Some(claim), Some(node)) = (waiting, node.cloned()) {
            self.provision(&claim, &node);
        }
    }

    fn provision(&mut self, claim: &PersistentVolumeClaim, node: &str) {
        let name = format!("pvc-{}", claim.metadata.uid.as_ref().unwrap());
        let mut object = json!({
            "metadata": {"name": name, "annotations": {PROVISIONED_BY: LOCAL_PATH, NODE: node}},
            "spec": {
                "local": {"path": format!("/storage/{name}_{NAMESPACE}_{}", claim.name())},
                "claimRef": client::recorder::reference(claim),
                "nodeAffinity": affinity(node),
                "persistentVolumeReclaimPolicy": if self.class.retains { "Retain" } else { "Delete" },
            },
        });
        if let Some(settings) = self.class.standby {
            object["metadata"]["annotations"][failover::storage::STANDBY] = settings.into();
        }

        let mut volume = LocalVolume::of(apimachinery::json::from_value(&object).unwrap()).unwrap();
        volume.record.beginning =
            if self.class.restores_on_create { Beginning::AwaitsRestore } else { Beginning::Unchecked };
        if !self.class.restores_on_create && self.machine(node).live(&name).is_none() {
            let version = DataVersion::after([], &self.store.timeline.id, 0);
            self.machine(node).create(&volume.location(), Some(volume.stamp(version.clone())), Vec::new());
            volume.record.version = Some(version);
        }
        self.expect_backup_in(&volume);
        self.write_volume(volume);
    }

    fn reclaim(&mut self) {
        let is_due = |it: &LocalVolume| {
            it.is_ending() && self.answers(&it.node) && it.object.metadata.finalizers.iter().all(Vec::is_empty)
        };
        if let Some(index) = self.store.volumes.iter().position(is_due) {
            let volume = self.store.volumes.remove(index);
            self.machine(&volume.node).remove(&volume.name, None);
            self.next_id();
        }
    }

    pub fn delete_pod(&mut self) {
        if let Some(pod) = self.store.pod.as_mut().filter(|pod| !pod.node.is_empty()) {
            pod.is_deleting = true;
        }
    }

    fn run_pod(&mut self) {
        let wanted = self.store.pod.as_ref().filter(|pod| !pod.is_deleting).map(|pod| (&pod.uid, &pod.node));
        self.running.take_if(|(pod, _)| Some((&pod.uid, &pod.node)) != wanted);
        let Some(volumes) = self.bound() else { return };
        // The kubelet stops a pod whose directory the record shows to have gone back.
        if volumes.iter().any(|volume| self.answers(&volume.node) && check_running(volume, None).is_err()) {
            self.running = None;
        }

        let Some(mut pod) = self.store.pod.clone().filter(|pod| !pod.is_deleting || !self.answers(&pod.node)) else {
            let (key, uid) = (ObjectKey::new(NAMESPACE, "db"), self.next_id().to_string());
            self.store.pod =
                Some(PodFacts { key, uid, has_controller: true, asks_for_permit: true, ..PodFacts::default() });
            return;
        };
        let node = &volumes[0].node;
        if self.running.is_some()
            || !self.answers(node)
            || volumes.iter().any(|it| it.affinity() != Some(&affinity(node)))
        {
            return;
        }

        if pod.node.is_empty() && !self.store.cordoned.contains(node) {
            pod.node.clone_from(node);
        } else if pod.node == *node && volumes.iter().all(|volume| self.may_mount(volume)) {
            pod.has_started = true;
            self.running = Some((pod.clone(), volumes.iter().map(|volume| volume.name.clone()).collect()));
            self.check_start(&volumes);
            self.write();
        } else {
            return;
        }
        self.store.pod = Some(pod);
        self.next_id();
    }

    fn may_mount(&mut self, volume: &LocalVolume) -> bool {
        let held = self.machine(&volume.node).live(&volume.name).map(|directory| directory.held());
        // The kubelet's patience ends only if the bucket does not answer.
        let is_compared = check_compared(volume, held.as_ref(), &self.machines[&volume.node].run.to_string()).is_ok();
        match self.bug {
            Some(PlantedBug::MountsAnything) => held.is_some(),
            _ if !is_compared && !self.is_bucket_busy => false,
            _ => check_new_mount(volume, held.as_ref(), &volume.node, Some(&self.store.timeline.id)).is_ok(),
        }
    }

    pub fn write(&mut self) {
        let Some((pod, volumes)) = self.running.clone() else { return };
        let write = self.next_id();
        for name in volumes {
            if let Some(directory) = self.machine(&pod.node).live(&name) {
                directory.writes.push(write);
                let latest = (directory.writes.clone(), directory.stamp.clone().unwrap_or_default().version);
                self.latest.insert(name, latest);
            }
        }
    }
}
