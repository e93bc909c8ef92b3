//! Finds the recent deletions: in this machine's snapshots, in the bucket if the key is there, and among the PVCs that began empty.

use std::collections::{BTreeSet, HashSet};

use apimachinery::meta::ObjectExt as _;
use backup::archive::segment::KeyChange;
use backup::{Archive, restore};
use client::Api;
use futures::future::LocalBoxFuture;
use import::ResourceType;
use k8s_openapi::api::core::v1::PersistentVolume;
use kube::api::ListParams;
use offsite::history::{HistoryBudget, HistoryReader};
use offsite::timelines::TimelineId;
use serde_json::Value;
use volume_api::record::Beginning;
use volume_api::volume::LocalVolume;

use super::objects::{LiveObjects, StateReader, StoreKey, visit_metadata};
use super::states;
use crate::context::{RecoveryContext, RunningCluster};
use crate::error::RecoveryError;
use crate::plan::application::users_of;
use crate::plan::deletions::{Deletion, GoneObjects};
use crate::plan::helm;
use crate::plan::objects::{CLAIM, ObjectName};

/// By default, the log has 2,880 segments between two snapshots.
const RECENT: HistoryBudget = HistoryBudget { snapshots: 12, segments: 3000 };
/// The resources whose deletions are listed, with their API versions.
const LISTED: [(&str, &str); 6] = [
    ("v1", "namespaces"),
    ("v1", "persistentvolumeclaims"),
    ("apps/v1", "deployments"),
    ("apps/v1", "statefulsets"),
    ("apps/v1", "daemonsets"),
    ("batch/v1", "cronjobs"),
];
const HELM_STORES: [&str; 2] = ["secrets", "configmaps"];
/// Stands for both of those.
const RELEASES: &str = "releases";

/// The deletions of one namespace or of all, the newest first.
pub fn recent<'a>(
    context: &'a RecoveryContext,
    running: &'a RunningCluster,
    namespace: Option<&'a str>,
) -> LocalBoxFuture<'a, Result<Vec<Deletion>, RecoveryError>> {
    Box::pin(async move {
        let existing = existing(running).await?;
        // So the states in memory have only what is gone.
        let is_gone = |key: &[u8]| {
            let key = StoreKey::parse(key).filter(|key| namespace.is_none_or(|only| key.namespace == only));
            key.and_then(listed_as).is_some_and(|name| !existing.contains(&name))
        };

        let mut reader = GoneReader { context, gone: GoneObjects::default(), last: None, outcome: Ok(()) };
        for snapshot in states::local_snapshots(context)?.into_iter().take(RECENT.snapshots) {
            match restore::open_part(&snapshot.path, &is_gone) {
                Ok(archive) => reader.visit(&archive, None),
                Err(error) => context.observer.warn(&error.to_string()),
            }
        }
        if let (Some(bucket), Some(key)) = (&context.bucket, &context.key) {
            states::wait_for_log(context, running).await?;
            let survey = &bucket.survey_with(Some(key)).await?;
            let history = HistoryReader { bucket, key, survey, timeline: TimelineId(running.id), budget: RECENT };
            for damage in history.read_part(&is_gone, &mut |archive, changes| reader.visit(archive, changes)).await? {
                context.observer.warn(&damage.to_string());
            }
        }

        let mut all = emptied(context, running, namespace).await?;
        all.extend(reader.finish()?.deletions());
        Ok(all)
    })
}

fn identity(plural: &str, namespace: &str, name: &str) -> String {
    format!("{plural}/{namespace}/{name}")
}

/// The identity of the object or release of a key, if its deletion would be listed.
fn listed_as(StoreKey { group, plural, namespace, name }: StoreKey<'_>) -> Option<String> {
    if !["core", "apps", "batch"].contains(&group) {
        return None;
    }
    match helm::release_in(name).filter(|_| HELM_STORES.contains(&plural)) {
        Some(release) => Some(identity(RELEASES, namespace, release)),
        None => LISTED.iter().any(|(_, it)| *it == plural).then(|| identity(plural, namespace, name)),
    }
}

/// The identities of all that the cluster has.
async fn existing(running: &RunningCluster) -> Result<HashSet<String>, RecoveryError> {
    let mut all = HashSet::new();
    for (version, plural) in LISTED {
        let mut note = |it: Value| all.extend((!it.is_deleting()).then(|| identity(plural, it.namespace(), it.name())));
        visit_metadata(&running.api, &ResourceType::built_in(version, plural), ListParams::default(), &mut note)
            .await?;
    }
    for plural in HELM_STORES {
        let installed = ListParams::default().labels("owner=helm,status notin (superseded,uninstalling,uninstalled)");
        let mut note =
            |it: Value| all.extend(helm::release_in(it.name()).map(|name| identity(RELEASES, it.namespace(), name)));
        visit_metadata(&running.api, &ResourceType::built_in("v1", plural), installed, &mut note).await?;
    }
    Ok(all)
}

/// The PVCs that were created again, empty, each under the name of its application.
async fn emptied(
    context: &RecoveryContext,
    running: &RunningCluster,
    only: Option<&str>,
) -> Result<Vec<Deletion>, RecoveryError> {
    let all = Api::<PersistentVolume>::all(running.client.clone()).list(&ListParams::default()).await?;
    let mut volumes = Vec::from_iter(all.into_iter().flat_map(LocalVolume::of));
    volumes.retain(|volume| {
        let is_blank = matches!(volume.record.beginning, Beginning::Blank { .. });
        is_blank && volume.is_bound() && only.is_none_or(|only| volume.claim.namespace == only)
    });

    let mut deletions = Vec::new();
    for namespace in BTreeSet::from_iter(volumes.iter().map(|volume| &volume.claim.namespace)) {
        let live = LiveObjects::new(context, &running.api).await?.around(&[namespace]).await?;
        for volume in volumes.iter().filter(|volume| volume.claim.namespace == *namespace) {
            let Beginning::Blank { time: after, .. } = volume.record.beginning else { continue };
            let claim = ObjectName::new(namespace, CLAIM, &volume.claim.name);
            let user = users_of(&live, &claim).into_iter().next();
            deletions.extend(user.map(|name| Deletion { name, after, emptied: Some(claim) }));
        }
    }
    Ok(deletions)
}

/// Notes each object with the last state that has it.
struct GoneReader<'a> {
    context: &'a RecoveryContext,
    gone: GoneObjects,
    last: Option<Archive>,
    outcome: Result<(), RecoveryError>,
}

impl GoneReader<'_> {
    /// `changes` lead from the last state to this one, if it is a step of the log.
    fn visit(&mut self, archive: &Archive, changes: Option<&[KeyChange]>) {
        if let Some(last) = self.last.replace(archive.clone())
            && self.outcome.is_ok()
        {
            self.outcome = self.note(&last, changes);
        }
    }

    fn note(&mut self, last: &Archive, changes: Option<&[KeyChange]>) -> Result<(), RecoveryError> {
        let keys: Vec<Vec<u8>> = match changes {
            Some(changes) => {
                changes.iter().filter(|it| matches!(it, KeyChange::Delete(_))).map(|it| it.key().to_vec()).collect()
            }
            None => last.state.range(b"/registry/", None).map(|record| record.key().to_vec()).collect(),
        };
        if keys.is_empty() {
            return Ok(());
        }

        let reader = StateReader::new(self.context, last)?;
        for key in &keys {
            if let Some((plural, object)) = reader.read(last, key)? {
                self.gone.note(plural, object, states::point_of(last).time)?;
            }
        }
        Ok(())
    }

    fn finish(mut self) -> Result<GoneObjects, RecoveryError> {
        if let Some(last) = self.last.take() {
            self.note(&last, None)?;
        }
        self.outcome.map(|()| self.gone)
    }
}
