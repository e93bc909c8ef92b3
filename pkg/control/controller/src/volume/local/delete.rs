//! Deletes local volumes. The data are removed only if the claim is gone and the policy, read live, is `Delete`.

use client::recorder::reference;
use client::{Api, Cached as _, EventType};
use http::Method;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use kube::api::PostParams;
use volume_api::inventory::KEPT;
use volume_api::stamp::{DataStamp, DataVersion};
use volume_api::volume::{HOSTNAME, LocalVolume, NODE, VolumeError};
use volume_binding::{ReclaimPolicy, Volume, VolumePhase};

use super::volume::{FINALIZER, split, split_taken_over};
use super::{LocalPathProvisioner, PROVISIONER, directories};
use crate::node::is_ready;
use crate::skeleton::{Error, SyncResult, delete_uid, ignore_not_found, is_not_found, live};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum VolumeDeletionStep {
    Nothing,
    /// Adds or removes the finalizer according to the policy.
    Hold(bool),
    Delete,
}

fn plan(volume: &Volume) -> VolumeDeletionStep {
    let is_held = volume.finalizers.iter().any(|one| one == FINALIZER);
    let deletes = volume.reclaim == ReclaimPolicy::Delete;
    match volume.phase {
        _ if volume.provisioner != PROVISIONER => VolumeDeletionStep::Nothing,
        _ if is_held && !deletes => VolumeDeletionStep::Hold(false),
        VolumePhase::Bound if deletes && !is_held && !volume.is_deleting => VolumeDeletionStep::Hold(true),
        // A volume being deleted without the finalizer has already been handled.
        VolumePhase::Released if deletes && (is_held || !volume.is_deleting) => VolumeDeletionStep::Delete,
        _ => VolumeDeletionStep::Nothing,
    }
}

impl LocalPathProvisioner {
    pub(super) async fn delete(&self, name: &str) -> SyncResult {
        let Some(known) = self.volumes.get("", name) else { return Ok(None) };
        let step = plan(&known);
        if step == VolumeDeletionStep::Nothing {
            return Ok(None);
        }
        let api: Api<PersistentVolume> = Api::all(self.context.client.clone());
        let live = live(&api, name, &known.resource_version).await?;
        if let VolumeDeletionStep::Hold(holds) = step {
            hold(&api, live, holds).await?;
            return Ok(None);
        }
        // Its end changes the volume. Controllers in a process of their own make no backups.
        if self.cluster.is_some() && LocalVolume::of(live.clone()).is_ok_and(|volume| volume.awaits_last_backup()) {
            return Ok(None);
        }
        if self.is_claimed(&known).await? {
            return Err(Error::Wait("the PVC still exists"));
        }
        if let Err(why) = self.remove_directory(&known, &live).await {
            let text = format!("failed to delete volume {name}: {why}");
            self.context.recorder.event(&reference(&live), EventType::Warning, "VolumeFailedDelete", &text);
            return Ok(Some(self.retry(&known.name)));
        }
        ignore_not_found(api.delete(name, &delete_uid(&known.uid)).await)?;
        match api.get(name).await {
            Err(error) if is_not_found(&error) => {}
            live => hold(&api, live?, false).await?,
        }
        Ok(None)
    }

    /// Read live: a claim that the cache does not know yet must keep its data.
    async fn is_claimed(&self, volume: &Volume) -> Result<bool, Error> {
        let Some(owner) = &volume.claim else { return Ok(false) };
        let api: Api<PersistentVolumeClaim> = Api::namespaced(self.context.client.clone(), &owner.namespace);
        match api.get(&owner.name).await {
            Err(error) if is_not_found(&error) => Ok(false),
            claim => {
                let claim = claim?;
                let bound = claim.spec.and_then(|spec| spec.volume_name).unwrap_or_default();
                Ok(claim.metadata.uid.as_deref() == Some(&owner.uid) && (bound.is_empty() || bound == volume.name))
            }
        }
    }

    async fn remove_directory(&self, known: &Volume, live: &PersistentVolume) -> Result<(), String> {
        let spec = live.spec.as_ref().ok_or("no path set")?;
        let paths = (spec.local.as_ref().map(|local| &local.path), spec.host_path.as_ref().map(|host| &host.path));
        let path = paths.0.or(paths.1).ok_or("no path set")?;
        let owner = known.claim.as_ref().ok_or("no claim set")?;
        let Some(node) = self.node_of(known, live)? else {
            tracing::info!(volume = %known.name, "the volume's Node is deleted, so its directory is not removed from that machine");
            return Ok(());
        };
        let (parent, directory) = split(path, &owner.namespace, &owner.name)
            .or_else(|| split_taken_over(path, &known.name, self.configured_directory(known, &node).as_deref()))
            .ok_or_else(|| format!("{path} is not the directory of a volume of {}", owner.key()))?;
        if self.nodes.get("", &node).is_some_and(|node| !is_ready(&node)) {
            // A request would time out; the node's return triggers another sync.
            return Err(format!("node {node} is not ready"));
        }

        let stamp = self.newest_known(live).map_err(|error| error.to_string())?;
        let asked = directories::ask(&self.context.client, Method::DELETE, &node, parent, directory, stamp.as_ref());
        if asked.await.map_err(|refusal| refusal.text)? == KEPT {
            let text = format!(
                "Node {node} keeps {path}, because it has newer data, or that of another PVC; see `coracle status`"
            );
            self.context.recorder.event(&reference(live), EventType::Warning, "VolumeDataKept", &text);
        }
        Ok(())
    }

    /// The newest stamp that the volume's directory can have by this cluster's knowledge.
    fn newest_known(&self, live: &PersistentVolume) -> Result<Option<DataStamp>, VolumeError> {
        let Some(cluster) = &self.cluster else { return Ok(None) };
        // Old versions of local-path-provisioner name the node only in the affinity.
        let mut object = live.clone();
        object.metadata.annotations.get_or_insert_default().entry(NODE.to_owned()).or_default();

        let volume = LocalVolume::of(object)?;
        let version = DataVersion::after(&volume.record.version, cluster, volume.epoch());
        Ok(Some(DataStamp { writes_lost: None, restored: None, ..volume.stamp(version) }))
    }

    /// The node's directory in which this volume would be created today.
    fn configured_directory(&self, volume: &Volume, node: &str) -> Option<String> {
        let class = self.classes.get("", &volume.class);
        let requested = class.as_ref().and_then(|class| class.parameters.as_ref()?.get("nodePath"));
        let config = self.config.lock().clone().ok()?;
        config.path(&volume.class, node, requested.map(String::as_str), &volume.name).ok().map(str::to_owned)
    }

    /// The name of the node with the directory; `None` if the cluster no longer has that node.
    fn node_of(&self, known: &Volume, live: &PersistentVolume) -> Result<Option<String>, String> {
        if let Some(name) = live.metadata.annotations.as_ref().and_then(|all| all.get(NODE)) {
            return Ok(self.nodes.get("", name).map(|_| name.clone()));
        }
        let host = known.affinity.as_ref().and_then(|affinity| affinity.only_value(HOSTNAME));
        let host = host.ok_or("cannot find affinited node")?;
        let is_it = |node: &Node| {
            let label = node.metadata.labels.as_ref().and_then(|labels| labels.get(HOSTNAME));
            label.map_or(node.name(), String::as_str) == host
        };
        Ok(self.nodes.list().iter().find(|node| is_it(node)).map(|node| node.name().to_owned()))
    }
}

/// Adds or removes the finalizer.
async fn hold(api: &Api<PersistentVolume>, mut volume: PersistentVolume, holds: bool) -> Result<(), Error> {
    let finalizers = volume.metadata.finalizers.get_or_insert_default();
    finalizers.retain(|one| one != FINALIZER);
    if holds {
        finalizers.push(FINALIZER.to_owned());
    }
    ignore_not_found(api.replace(volume.name(), &PostParams::default(), &volume).unread().await)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn data_go_only_when_all_say_so() {
        let now = Some("2026-01-01T00:00:00Z");
        for (maker, policy, phase, deleted, held, expected) in [
            (PROVISIONER, "Delete", "Released", None, true, VolumeDeletionStep::Delete),
            (PROVISIONER, "Delete", "Released", None, false, VolumeDeletionStep::Delete),
            (PROVISIONER, "Delete", "Released", now, true, VolumeDeletionStep::Delete),
            (PROVISIONER, "Delete", "Released", now, false, VolumeDeletionStep::Nothing),
            (PROVISIONER, "Delete", "Bound", None, true, VolumeDeletionStep::Nothing),
            (PROVISIONER, "Delete", "Bound", None, false, VolumeDeletionStep::Hold(true)),
            (PROVISIONER, "Delete", "Bound", now, true, VolumeDeletionStep::Nothing),
            (PROVISIONER, "Delete", "Failed", None, true, VolumeDeletionStep::Nothing),
            (PROVISIONER, "Retain", "Released", None, true, VolumeDeletionStep::Hold(false)),
            (PROVISIONER, "Retain", "Released", None, false, VolumeDeletionStep::Nothing),
            (PROVISIONER, "Retain", "Bound", None, true, VolumeDeletionStep::Hold(false)),
            ("other", "Delete", "Released", None, true, VolumeDeletionStep::Nothing),
        ] {
            let finalizers = if held { vec![FINALIZER] } else { vec![] };
            let annotations = json!({ "pv.kubernetes.io/provisioned-by": maker });
            let metadata = json!({ "name": "v", "annotations": annotations, "finalizers": finalizers, "deletionTimestamp": deleted });
            let volume = json!({ "metadata": metadata, "spec": { "persistentVolumeReclaimPolicy": policy }, "status": { "phase": phase } });
            let case = format!("{maker} {policy} {phase} {deleted:?} {held}");
            assert_eq!(plan(&serde_json::from_value(volume).unwrap()), expected, "{case}");
        }
    }
}
