//! Asks the nodes for their data.
//!
//! Plans get fresh reports. A survey of each node only tells which nodes are worth asking about a volume, and keeps a silent
//! node from delaying every plan.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use client::Cached as _;
use parking_lot::Mutex;
use tokio::time::Instant;
use volume_api::volume::LocalVolume;
use volume_plan::{ClusterFacts, NodeReport, observe};

use super::VolumeCopyController;
use crate::skeleton::{Error, SyncResult};

/// By then, a dead node of a restored cluster counts as lost.
const START: Duration = Duration::from_secs(60);
const RETRY_MAX: Duration = Duration::from_secs(30);

pub struct NodeSurveys {
    started: Instant,
    /// The volumes of which each node has data; `None` if it does not support reports. Silent nodes are not listed.
    holdings: Mutex<HashMap<String, Option<HashSet<String>>>>,
}

impl NodeSurveys {
    pub fn new() -> Self {
        Self { started: Instant::now(), holdings: Mutex::default() }
    }

    pub fn is_starting(&self) -> bool {
        self.started.elapsed() < START
    }

    pub fn is_silent(&self, node: &str) -> bool {
        !self.holdings.lock().contains_key(node)
    }

    pub fn forget(&self, node: &str) {
        self.holdings.lock().remove(node);
    }
}

fn mentions(volume: &LocalVolume, node: &str) -> bool {
    let record = &volume.record;
    volume.node == node || record.copies_on.contains(node) || record.old_directories.iter().any(|old| old.node == node)
}

impl VolumeCopyController {
    pub(super) async fn sync_survey(&self, node: &str) -> SyncResult {
        if self.reachable(node).is_err() {
            self.surveys.forget(node);
            return Ok(None);
        }

        let mut facts = self.facts_of(Vec::new()).await?;
        facts.volumes = self.volumes.list().iter().filter_map(|it| self.cached(it.name())).collect();
        observe::read_reports(&self.context.client, vec![node.to_owned()], true, &mut facts).await;
        if facts.is_silent(node) {
            self.surveys.forget(node);
            self.queues.surveys.add_after(node.into(), RETRY_MAX);
            return Err(Error::Wait("the node has not reported its volumes"));
        }

        let names = || facts.all_held().map(|(_, held)| held.location.volume.clone()).collect();
        self.surveys.holdings.lock().insert(node.to_owned(), facts.has_reported(node).then(names));
        for volume in &facts.volumes {
            self.enqueue(volume);
        }
        Ok(None)
    }

    /// Adds the reports about the facts' volumes, or about all data.
    pub(super) async fn add_reports(&self, facts: &mut ClusterFacts, with_others: bool) -> Result<(), Error> {
        let mut asked = Vec::new();
        for (name, node) in facts.nodes.iter_mut().filter(|(_, node)| !node.is_lost) {
            let holdings = self.surveys.holdings.lock();
            let Some(held) = holdings.get(name) else { continue };
            let matters =
                |it: &LocalVolume| mentions(it, name) || held.as_ref().is_some_and(|all| all.contains(&it.name));
            if with_others || facts.volumes.iter().any(matters) {
                asked.push(name.clone());
            } else {
                node.report = if held.is_some() { NodeReport::Held(Vec::new()) } else { NodeReport::Unsupported };
            }
        }

        tokio::select! {
            () = observe::read_reports(&self.context.client, asked.clone(), with_others, facts) => {}
            _ = self.until_pointless(&[], &asked) => return Err(Error::Wait("a node was lost")),
        }
        facts.now = self.context.now();

        for (node, held) in facts.all_held() {
            let volume = &held.location.volume;
            let is_news = |known: &mut Option<HashSet<String>>| known.get_or_insert_default().insert(volume.clone());
            if self.surveys.holdings.lock().get_mut(node).is_some_and(is_news) {
                self.queues.upkeep.add(volume.into());
            }
        }
        for node in asked.iter().filter(|node| facts.is_silent(node)) {
            self.surveys.forget(node);
            self.queues.surveys.add_rate_limited(node.into());
        }
        Ok(())
    }
}
