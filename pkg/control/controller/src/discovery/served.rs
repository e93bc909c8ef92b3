//! Follows the kinds that a server offers.

use client::{Client, Informer, Informers, ListWatchSource, Subscription};
use component_helpers::meta::PartialObjectMetadata;
use tokio::time::{Instant, sleep_until};

use super::schedule::DiscoverySchedule;
use super::{DiscoveryResult, discover};
use crate::skeleton::{ControllerContext, Error};

/// What is served now, and a way to wait for changes.
pub struct ServedResources {
    client: Client,
    now: DiscoveryResult,
    /// None on a server without custom resources.
    definitions: Option<Informer<PartialObjectMetadata>>,
    /// Objects that may change the kinds: definitions, and group versions with their servers.
    changes: Vec<Subscription<PartialObjectMetadata>>,
    schedule: DiscoverySchedule,
}

impl ServedResources {
    pub async fn new(context: &ControllerContext) -> Result<Self, Error> {
        let mut now = discover(&context.client).await?;
        now.resources.sort();
        complain(&now, &DiscoveryResult::default());
        let informer = |group, plural| informer(&context.informers, &now, group, plural);
        let definitions = informer("apiextensions.k8s.io", "customresourcedefinitions");
        let services = informer("apiregistration.k8s.io", "apiservices");
        if let Some(definitions) = &definitions {
            definitions.synced().await;
        }
        // Subscriptions start with the current contents, so changes since the first request are not missed.
        let changes = definitions.iter().chain(&services).map(Informer::subscribe).collect();
        Ok(Self { client: context.client.clone(), now, definitions, changes, schedule: DiscoverySchedule::default() })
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
    pub async fn changed(&mut self) {
        loop {
            self.wait().await;
            let asked = discover(&self.client).await;
            let failed = asked.as_ref().map_or(true, |found| !found.failed.is_empty());
            self.schedule.asked(Instant::now(), failed);
            match asked {
                Ok(mut found) => {
                    complain(&found, &self.now);
                    keep_doubtful(&mut found, &self.now);
                    let is_other = found.resources != self.now.resources;
                    self.now = found;
                    if is_other {
                        return;
                    }
                }
                Err(error) => tracing::warn!(%error, "cannot discover the served resources, retrying"),
            }
        }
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

/// Keeps the previous resources of versions that do not respond, and sorts everything for comparison.
fn keep_doubtful(found: &mut DiscoveryResult, before: &DiscoveryResult) {
    let is_doubtful = |group: &str, version: &str| {
        found.failed.iter().any(|(failed, _)| failed.split_once('/') == Some((group, version)))
    };
    let kept: Vec<_> = before.resources.iter().filter(|old| is_doubtful(&old.group, &old.version)).cloned().collect();
    let replaces = |old: &super::DiscoveredResource, new: &super::DiscoveredResource| {
        old.group == new.group && old.plural == new.plural
    };
    found.resources.retain(|new| !kept.iter().any(|old| replaces(old, new)));
    found.resources.extend(kept);
    found.resources.sort();
}
