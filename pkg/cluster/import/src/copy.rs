//! Copies the contents of one volume, and compares both sides afterwards.

use std::time::Duration;

use apimachinery::meta::ObjectExt as _;
use client::Api;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt as _;
use serde_json::{Value, json};
use volume_binding::SELECTED_NODE;

use crate::cluster::{Awaited, ClusterApi, describe, member, wait_for};
use crate::error::{ImportError, ImportProgress, Reporter};
use crate::helper::{DirectoryUse, HelperPod};
use crate::volumes::{self, COPYING, STATE, VolumeCopy, WAITING};

const BIND_LIMIT: Duration = Duration::from_secs(120);

pub struct VolumeCopier<'a> {
    /// The cluster whose nodes have the old directories.
    pub source: &'a ClusterApi,
    pub new: &'a ClusterApi,
    pub image: &'a str,
    pub report: Reporter<'a>,
}

impl VolumeCopier<'_> {
    fn show(&self, copy: &VolumeCopy, activity: &str) {
        (self.report)(ImportProgress::Activity(format!("{}: {activity}", copy.claim)));
    }

    fn claims(&self, copy: &VolumeCopy) -> Api<PersistentVolumeClaim> {
        Api::namespaced(self.new.client.clone(), &copy.claim.namespace)
    }

    async fn start_source(&self, copy: &VolumeCopy) -> Result<HelperPod<'_>, ImportError> {
        self.show(copy, "starting pods");
        HelperPod::start(self.source, self.image, &copy.old_node, &copy.directory, DirectoryUse::Read).await
    }

    /// Finds the obstacles to a copy that show while the old workloads still run. It changes no data.
    pub async fn rehearse(&self, copy: &VolumeCopy, retains: bool) -> Result<(), ImportError> {
        if self.new.answer(self.claims(copy).get_opt(&copy.claim.name)).await?.is_some_and(|claim| is_bound(&claim)) {
            return self.start_pods(copy, retains).await.map(drop);
        }
        // The new volume does not exist yet, so this pod only tries the image.
        let on_new_node = HelperPod::start(self.new, self.image, &copy.new_node, "/tmp", DirectoryUse::Read);
        tokio::try_join!(self.start_source(copy), on_new_node).map(drop)
    }

    /// Returns the pods on the old and on the new directory, unless the old one has not changed since its copy.
    async fn start_pods(&self, copy: &VolumeCopy, retains: bool) -> Result<Option<[HelperPod<'_>; 2]>, ImportError> {
        let claim = self.new.answer(self.claims(copy).get(&copy.claim.name)).await?;
        let state = claim.annotations().get(STATE).map_or("", String::as_str);
        let source = self.start_source(copy).await?;
        if !["", WAITING, COPYING].contains(&state) {
            self.show(copy, "comparing with the last copy");
            if source.checksum().await? == state {
                return Ok(None);
            }
        }
        self.require_unused(copy).await?;
        let target = self.start_target(copy, retains).await?;
        if target.shares_directory_with(&source).await? {
            return Err(ImportError::Blocked(
                "both nodes mount the same directory; name the PVC in --skip-data".to_owned(),
            ));
        }
        require_replaceable(copy, &target, state).await?;
        Ok(Some([source, target]))
    }

    /// `retains`: the old volume would have outlived its claim.
    pub async fn copy(&self, copy: &VolumeCopy, retains: bool) -> Result<(), ImportError> {
        let Some([source, target]) = self.start_pods(copy, retains).await? else {
            (self.report)(ImportProgress::Done(format!("{} has not changed since its copy.", copy.claim)));
            return Ok(());
        };
        let path = volumes::claim_path(&copy.claim);
        volumes::set_state(self.new, &path, Some(COPYING)).await?;
        let (total, free) = tokio::try_join!(source.used_bytes(), target.clear())?;
        if total > free {
            let [total, free] = [total, free].map(|bytes| bytes >> 20);
            return Err(ImportError::Blocked(format!("it needs {total} MiB, and the new node has {free} MiB free")));
        }
        let copied = self.stream(&source, &target, copy, total).await?;
        self.show(copy, "comparing checksums");
        let (old, new) = tokio::try_join!(source.checksum(), target.checksum())?;
        if old != new {
            return Err(ImportError::Blocked(
                "the checksums differ; something may still write to the old volume, or the new file system cannot store its \
                 extended attributes and ACLs"
                    .to_owned(),
            ));
        }
        volumes::set_state(self.new, &path, Some(&new)).await?;
        (self.report)(ImportProgress::Done(format!(
            "Copied {} ({} MiB, {new}).",
            copy.claim,
            copied.div_ceil(1 << 20)
        )));
        Ok(())
    }

    async fn require_unused(&self, copy: &VolumeCopy) -> Result<(), ImportError> {
        let pods = self.new.list(&format!("/api/v1/namespaces/{}/pods", copy.claim.namespace)).await?;
        let uses_it = |pod: &&Value| {
            let is_active = !export::is_finished(pod) && pod.array_at("spec/schedulingGates").is_empty();
            is_active && workload_needs::claims_of(&pod["spec"]).any(|name| name == copy.claim.name)
        };
        let Some(pod) = pods.iter().find(uses_it) else { return Ok(()) };
        Err(ImportError::Blocked(format!(
            "the {} of the new cluster uses it; run `coracle import stop`",
            describe(pod)
        )))
    }

    /// Waits for the claim's volume, and starts a pod on its directory.
    async fn start_target(&self, copy: &VolumeCopy, retains: bool) -> Result<HelperPod<'_>, ImportError> {
        let volume = wait_for(BIND_LIMIT, async || {
            let claim = self.new.answer(self.claims(copy).get(&copy.claim.name)).await?;
            let volume_name = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()).unwrap_or_default();
            if is_bound(&claim) {
                let path = member("/api/v1/persistentvolumes", volume_name);
                return self.new.get(&path).await.map(Awaited::Ready);
            }
            if volume_name.is_empty() && !claim.annotations().contains_key(SELECTED_NODE) {
                let patch = json!({"metadata": {"annotations": {SELECTED_NODE: copy.new_node}}});
                self.new.send("PATCH", &volumes::claim_path(&copy.claim), &patch).await?;
            }
            Ok(Awaited::Pending("the PVC gets no volume in the new cluster; its Events say why".to_owned()))
        })
        .await?;
        let nodes = self.new.list("/api/v1/nodes").await?;
        let Some((node, directory)) = volumes::node_of(&volume, &nodes).zip(volumes::directory(&volume)) else {
            return Err(ImportError::Blocked(format!(
                "its new volume {} is not the directory of one node",
                volume.name()
            )));
        };
        if retains {
            let patch = json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}});
            self.new.send("PATCH", &member("/api/v1/persistentvolumes", volume.name()), &patch).await?;
        }
        HelperPod::start(self.new, self.image, node, directory, DirectoryUse::Write).await
    }

    /// Returns the size of the archive.
    async fn stream(
        &self,
        source: &HelperPod<'_>,
        target: &HelperPod<'_>,
        copy: &VolumeCopy,
        total: u64,
    ) -> Result<u64, ImportError> {
        let (packing, unpacking) = tokio::try_join!(source.pack(), target.unpack())?;
        let mut done = 0;
        let progress = |bytes| {
            done += bytes as u64;
            (self.report)(ImportProgress::Copying { claim: copy.claim.to_string(), done, total });
        };
        packing.pipe_into(unpacking, progress).await?;
        Ok(done)
    }
}

fn is_bound(claim: &PersistentVolumeClaim) -> bool {
    claim.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Bound")
}

/// An import overwrites only what an import has written.
async fn require_replaceable(copy: &VolumeCopy, target: &HelperPod<'_>, state: &str) -> Result<(), ImportError> {
    let (is_own, problem) = match state {
        COPYING => return Ok(()),
        "" | WAITING => (target.is_empty().await?, "its new volume has data already"),
        checksum => (target.checksum().await? == checksum, "both volumes have changed since the last copy"),
    };
    let remedy = format!(
        "name it in --skip-data, or give up the new data: kubectl annotate --overwrite -n {} pvc/{} {STATE}={COPYING}",
        copy.claim.namespace, copy.claim.name
    );
    if is_own { Ok(()) } else { Err(ImportError::Blocked(format!("{problem}; {remedy}"))) }
}
