//! The jobs of each step of an operation.

use client::Api;
use client::Cached as _;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use volume_api::files::RepositoryName;
use volume_api::job::{CopyMethod, FileRoute, SavePurpose, SaveTask, ServedRepository, Task, UnpackTask};
use volume_api::keys;
use volume_api::operation::{Operation, OperationKind, OperationResult, OperationStep};
use volume_api::record::OldDirectory;
use volume_api::volume::{LocalVolume, affinity_to};

use super::{VolumeChange, endings, next};
use crate::pod_gc;
use crate::skeleton::{Error, delete_uid, ignore_not_found};
use crate::volume::copies::VolumeCopyController;
use crate::volume::copies::jobs::{NodeJob, REPORT_OFTEN, StepError, failed};
use crate::volume::copies::standby::to_node;
use crate::volume::local::location;

impl VolumeCopyController {
    /// Why a restore would replace data unasked. Nobody can look at a lost node, so that counts as having some.
    pub(super) async fn protected_data(
        &self,
        volume: &LocalVolume,
        operation: &Operation,
    ) -> Result<Option<&'static str>, StepError> {
        let OperationKind::Restore { replaces, .. } = operation.kind else { return Ok(None) };
        let exists = |node: &str| self.nodes.get("", node).is_some();
        // This also proves that the node takes jobs, before any pod stops.
        let has_data = match self.reachable(&volume.node) {
            Ok(_) => self.run_job(NodeJob::plain(volume, &volume.node, Task::Inspect(location(volume)))).await?.found,
            Err(_) => exists(&volume.node),
        };
        let has_newer_copy = volume.standby_after(operation.time).is_some_and(|copy| exists(&copy.node));
        Ok(if replaces {
            None
        } else if self.has_unknown_data(volume, &operation.to).await? {
            Some(
                "the new node has data of this volume, from a move that the cluster has forgotten; give --replace to set that aside",
            )
        } else if has_newer_copy && (!has_data || self.reachable(&volume.node).is_err()) {
            Some("its standby copy is newer than the backup; promote that, or give --replace to discard it")
        } else {
            let has_data = has_data || volume.record.put_back.is_some() && exists(&volume.node);
            has_data.then_some(
                "the volume has data, and stays as it is; --replace sets that aside, and --as creates a new claim",
            )
        })
    }

    /// A cluster that was restored from a snapshot knows nothing of later moves.
    async fn has_unknown_data(&self, volume: &LocalVolume, node: &str) -> Result<bool, StepError> {
        let is_listed = volume.record.old_directories.iter().any(|old| old.node == node && !old.is_set_aside);
        if node == volume.node || is_listed {
            return Ok(false);
        }
        Ok(self.run_job(NodeJob::plain(volume, node, Task::Inspect(location(volume)))).await?.found)
    }

    /// Brings a copy to the new node and unpacks it. Returns its instant. `is_last`: the pods of a move have stopped.
    pub(super) async fn copy(
        &self,
        volume: &LocalVolume,
        operation: &Operation,
        is_last: bool,
    ) -> Result<Timestamp, StepError> {
        self.update(&volume.name, |volume| volume.record.copies_on.insert(operation.to.clone())).await?;
        let mut unpack = UnpackTask {
            location: location(volume),
            backup: None,
            time: operation.time,
            verifies: operation.kind == OperationKind::Move,
            is_urgent: is_last || operation.kind == OperationKind::Promote,
        };
        let mut files = FileRoute::None;
        match &operation.kind {
            OperationKind::Move => unpack.time = self.send(volume, operation, is_last).await?,
            OperationKind::Restore { repository, .. } => {
                let name =
                    RepositoryName::parse(repository).ok_or_else(|| failed("the repository's name is invalid"))?;
                let secret = keys::get_or_create(&self.context.client).await.map_err(Error::from)?;
                unpack.backup = Some((repository.clone(), keys::password(&secret, &name).map_err(failed)?));
                files = FileRoute::Backups;
            }
            OperationKind::Promote => {}
        }
        let time = unpack.time;
        let job = NodeJob::plain(volume, &operation.to, Task::Unpack(unpack));
        self.run_job(NodeJob { files, reports: REPORT_OFTEN, ..job }).await.map(|_| time)
    }

    /// The first copy of a move only has to be close, and nothing writes during the last. So neither freezes a pod.
    async fn send(&self, volume: &LocalVolume, operation: &Operation, is_last: bool) -> Result<Timestamp, StepError> {
        let purpose = SavePurpose::Move { set_aside: is_last.then(|| operation.id.clone()) };
        let save = SaveTask { purpose, method: CopyMethod::Live, volumes: vec![to_node(volume)] };
        let served = vec![ServedRepository { location: location(volume), keep: None }];
        let files = FileRoute::Node(self.reachable(&operation.to)?, served);
        let job = NodeJob::plain(volume, &volume.node, Task::Save(save));
        Ok(self.run_job(NodeJob { files, reports: REPORT_OFTEN, ..job }).await?.time)
    }

    pub(super) async fn stop(&self, volume: &LocalVolume, mut operation: Operation) -> Result<Operation, StepError> {
        let is_move = operation.kind == OperationKind::Move;
        if !is_move && self.reachable(&volume.node).is_err() {
            self.remove_lost_pods(volume, &operation).await?;
            return Ok(operation);
        }
        let task = Task::SetAside { location: location(volume), id: operation.id.clone(), claim: volume.claim_name() };
        let set_aside = self.run_job(NodeJob::plain(volume, &volume.node, task));
        operation.has_set_aside = tokio::select! {
            outcome = set_aside => outcome?.found,
            error = self.keep_deleting_pods(volume) => return Err(error.into()),
        };
        if is_move {
            operation.time = self.copy(volume, &operation, true).await?;
        }
        Ok(operation)
    }

    /// Nobody can confirm the end of these pods, so a person has to.
    async fn remove_lost_pods(&self, volume: &LocalVolume, operation: &Operation) -> Result<(), StepError> {
        let is_off = operation.machine_is_off || self.nodes.get("", &volume.node).is_none();
        for pod in self.pods_of(volume).iter().filter(|pod| pod.node_name == volume.node) {
            if !is_off {
                return Err(self.reachable(&volume.node).err().map_or(StepError::Outdated, StepError::Job));
            }
            let why = "The pod's machine is off, and its volume goes to another node";
            pod_gc::remove(&self.context, pod, Some(("VolumeReplaced", why))).await?;
        }
        Ok(())
    }

    /// A scheduler with an old cache may bind further pods. They cannot mount the volume, and would wait for ever.
    async fn keep_deleting_pods(&self, volume: &LocalVolume) -> Error {
        let mut changes = self.changes.subscribe();
        loop {
            if let Err(error) = self.delete_pods(volume, "").await {
                return error;
            }
            // The sender lives as long as `self`.
            let _ = changes.changed().await;
        }
    }

    async fn delete_pods(&self, volume: &LocalVolume, except_on: &str) -> Result<(), Error> {
        for pod in self.pods_of(volume).iter().filter(|pod| !pod.is_deleting() && pod.node_name != except_on) {
            let pods: Api<Pod> = Api::namespaced(self.context.client.clone(), &pod.namespace);
            ignore_not_found(pods.delete(pod.name(), &delete_uid(&pod.uid)).await)?;
        }
        Ok(())
    }

    pub(super) async fn activate(&self, volume: &LocalVolume, operation: Operation) -> Result<VolumeChange, StepError> {
        let id = format!("{}-displaced", operation.id);
        let task = Task::Activate { location: location(volume), id: id.clone(), time: operation.time };
        let has_displaced = self.run_job(NodeJob::plain(volume, &operation.to, task)).await?.found;
        let displaced = OldDirectory { is_set_aside: true, ..endings::old_directory(volume, &operation.to, id) };
        let advance = next(operation, OperationStep::Activated);
        Ok(Box::new(move |volume| {
            advance(volume);
            // A directory that was waiting to be set aside has just been.
            volume.record.old_directories.retain(|old| old.is_set_aside || old.node != displaced.node);
            volume.record.old_directories.extend(has_displaced.then(|| displaced.clone()));
        }))
    }

    pub(super) async fn arrive(&self, volume: &LocalVolume, operation: Operation) -> Result<VolumeChange, StepError> {
        self.delete_pods(volume, &operation.to).await?;
        let node = self.nodes.get("", &operation.to).ok_or(StepError::Outdated)?;
        Ok(endings::arrival(operation, affinity_to(&node), self.context.now()))
    }

    pub(super) async fn roll_back(
        &self,
        volume: &LocalVolume,
        operation: Operation,
    ) -> Result<VolumeChange, StepError> {
        // A lost node puts the directory back when it returns. Until then, a person can restore or promote the volume.
        let is_reachable = self.reachable(&volume.node).is_ok();
        if operation.affinity.is_some() && is_reachable {
            let task = Task::PutBack { location: location(volume), id: operation.id.clone() };
            self.run_job(NodeJob::plain(volume, &volume.node, task)).await?;
        }
        let why = operation.failure.clone().unwrap_or_else(|| "it was cancelled".to_owned());
        let message = format!("{why}. The volume stays on {} as it was", volume.node);
        let put_back = operation.affinity.as_ref().filter(|_| !is_reachable).map(|_| operation.id.clone());
        let end = endings::without_change(operation, OperationResult::Failed, &message, self.context.now());
        Ok(Box::new(move |volume| {
            end(volume);
            volume.record.put_back = volume.record.put_back.take().or(put_back.clone());
        }))
    }
}
