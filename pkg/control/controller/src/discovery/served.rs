//! Follows the kinds that a server offers.

use std::collections::{BTreeSet, HashSet};

use client::{Client, Informer, Informers, ListWatchSource, Subscription};
use component_helpers::meta::PartialObjectMetadata;
use tokio::time::{Instant, sleep_until};

use super::schedule::DiscoverySchedule;
use super::{DiscoveredResource, DiscoveryGroup, DiscoveryResult, documents, items_of};
use crate::skeleton::{ControllerContext, Error};

/// A resource whose version or verbs have changed is in both lists.
#[derive(Default)]
pub struct ResourceChanges {
    pub came: Vec<DiscoveredResource>,
    pub gone: Vec<DiscoveredResource>,
}

/// What is served now, and a way to wait for changes.
pub struct ServedResources {
    client: Client,
    now: DiscoveryResult,
    /// The texts that `now` comes from.
    documents: Vec<String>,
    /// None on a server without custom resources.
    definitions: Option<Informer<PartialObjectMetadata>>,
    /// Objects that may change the kinds: definitions, and group versions with their servers.
    changes: Vec<Subscription<PartialObjectMetadata>>,
    schedule: DiscoverySchedule,
}

impl ServedResources {
    pub async fn new(context: &ControllerContext) -> Result<Self, Error> {
        let (mut now, documents) = (DiscoveryResult::default(), documents(&context.client).await?);
        now.update(&[], &documents)?;
        let informer = |group, plural| informer(&context.informers, &now, group, plural);
        let definitions = informer("apiextensions.k8s.io", "customresourcedefinitions");
        let services = informer("apiregistration.k8s.io", "apiservices");
        if let Some(definitions) = &definitions {
            definitions.synced().await;
        }
        // Subscriptions start with the current contents, so changes since the first request are not missed.
        let changes = definitions.iter().chain(&services).map(Informer::subscribe).collect();
        Ok(Self {
            client: context.client.clone(),
            now,
            documents,
            definitions,
            changes,
            schedule: DiscoverySchedule::default(),
        })
    }

    pub fn now(&self) -> &DiscoveryResult {
        &self.now
    }

    /// Whether this resource has a definition, served or not.
    pub fn is_defined(&self, group: &str, plural: &str) -> bool {
        let definitions = self.definitions.as_ref();
        definitions.is_some_and(|informer| informer.store().get("", &format!("{plural}.{group}")).is_some())
    }

    /// Waits until the served resources have changed. Groups that do not respond are assumed to be unchanged.
    pub async fn changed(&mut self) -> ResourceChanges {
        loop {
            self.wait().await;
            let asked = self.ask().await;
            self.schedule.asked(Instant::now(), asked.is_err() || !self.now.failed.is_empty());
            match asked {
                Ok(changes) if changes.came.is_empty() && changes.gone.is_empty() => {}
                Ok(changes) => return changes,
                Err(error) => tracing::warn!(%error, "cannot discover the served resources, retrying"),
            }
        }
    }

    async fn ask(&mut self) -> Result<ResourceChanges, Error> {
        let documents = documents(&self.client).await?;
        if documents == self.documents {
            return Ok(ResourceChanges::default());
        }
        let changes = self.now.update(&self.documents, &documents)?;
        self.documents = documents;
        Ok(changes)
    }

    /// Waits until the next request is due.
    async fn wait(&mut self) {
        loop {
            let due = self.schedule.next();
            let time = async {
                match due {
                    Some(at) => sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = time => return,
                () = any(&mut self.changes) => self.schedule.changed(Instant::now()),
            }
        }
    }
}

impl DiscoveryResult {
    /// Reads the groups whose text differs between two versions of the documents.
    fn update(&mut self, old: &[String], new: &[String]) -> Result<ResourceChanges, Error> {
        let (old, new) = (BTreeSet::from_iter(items_of(old)?), BTreeSet::from_iter(items_of(new)?));
        let (mut found, mut names) = (Self::default(), HashSet::new());
        for text in old.symmetric_difference(&new) {
            let group = DiscoveryGroup::read(text)?;
            names.insert(group.metadata.name.clone());
            if new.contains(text) {
                found.add(group);
            }
        }

        let is_read =
            |(version, _): &mut (String, String)| version.rsplit_once('/').is_some_and(|it| names.contains(it.0));
        let before = Self {
            resources: self.resources.extract_if(.., |resource| names.contains(&resource.group)).collect(),
            failed: self.failed.extract_if(.., is_read).collect(),
        };
        complain(&found, &before);
        keep_doubtful(&mut found, &before);
        let [before, now] = [&before, &found].map(|side| BTreeSet::from_iter(&side.resources));
        let only_in = |one: &BTreeSet<&DiscoveredResource>, other| one.difference(other).copied().cloned().collect();
        let changes = ResourceChanges { came: only_in(&now, &before), gone: only_in(&before, &now) };
        self.failed.append(&mut found.failed);
        self.resources.append(&mut found.resources);
        self.resources.sort();
        Ok(changes)
    }
}

fn informer(
    informers: &Informers,
    served: &DiscoveryResult,
    group: &str,
    plural: &str,
) -> Option<Informer<PartialObjectMetadata>> {
    let resource = served.find(group, plural).filter(|resource| resource.can("watch"))?;
    Some(informers.get_at(ListWatchSource::at(group, &resource.version, plural, None).metadata_only()))
}

/// Waits for a change in any of the subscriptions, and consumes all that have arrived.
async fn any(changes: &mut [Subscription<PartialObjectMetadata>]) {
    if changes.is_empty() {
        return std::future::pending().await;
    }
    let next = changes.iter_mut().map(|changes| Box::pin(changes.next()));
    futures::future::select_all(next).await;
    for changes in changes {
        while changes.try_next().is_some() {}
    }
}

/// Logs each group that does not respond, once.
fn complain(found: &DiscoveryResult, before: &DiscoveryResult) {
    for (version, error) in found.failed.iter().filter(|failure| !before.failed.contains(failure)) {
        tracing::warn!(version, error, "cannot discover a group version; leaving its objects alone");
    }
}

/// Keeps the previous resources of versions that do not respond.
fn keep_doubtful(found: &mut DiscoveryResult, before: &DiscoveryResult) {
    let is_doubtful = |group: &str, version: &str| {
        found.failed.iter().any(|(failed, _)| failed.split_once('/') == Some((group, version)))
    };
    let kept: Vec<_> = before.resources.iter().filter(|old| is_doubtful(&old.group, &old.version)).cloned().collect();
    let replaces =
        |old: &DiscoveredResource, new: &DiscoveredResource| old.group == new.group && old.plural == new.plural;
    found.resources.retain(|new| !kept.iter().any(|old| replaces(old, new)));
    found.resources.extend(kept);
}
