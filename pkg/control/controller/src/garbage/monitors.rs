//! Keeps one watch per served resource to feed the graph.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use client::reflector;
use component_base::Shutdown;
use tokio::sync::watch;

use super::GarbageCollector;
use super::monitor::{self, GraphMeta, ResourceMonitor};
use crate::discovery::{DiscoveredResource, ResourceChanges, ServedResources};
use crate::skeleton::ControllerContext;

/// The reflectors that feed the graph.
pub(super) struct ResourceMonitors {
    context: ControllerContext,
    collector: Arc<GarbageCollector>,
    running: HashMap<DiscoveredResource, RunningMonitor>,
}

struct RunningMonitor {
    stop: Shutdown,
    synced: watch::Receiver<bool>,
    /// It belongs to a custom resource.
    is_defined: bool,
}

impl Drop for RunningMonitor {
    fn drop(&mut self) {
        self.stop.trigger();
    }
}

impl ResourceMonitors {
    pub(super) fn new(context: ControllerContext, collector: Arc<GarbageCollector>) -> Self {
        Self { context, collector, running: HashMap::new() }
    }

    /// Starts monitors for newly served resources and stops those of resources no longer served.
    pub(super) fn refresh(&mut self, served: &ServedResources, changes: &ResourceChanges) {
        self.collector.mapper.learn(changes);
        let is_wanted = |resource: &&DiscoveredResource| {
            monitor::is_monitored(resource) && !(resource.group.is_empty() && resource.plural == "pods")
        };
        let is_first = self.running.is_empty();
        for resource in &changes.gone {
            let was_defined = self.running.remove(resource).is_some_and(|running| running.is_defined);
            // If the kind is now served in another version, the next monitor reports its objects.
            if was_defined && !served.is_defined(&resource.group, &resource.plural) {
                self.collector.definition_went(resource);
            }
        }
        let mut came = HashSet::new();
        for resource in changes.came.iter().filter(is_wanted) {
            let is_defined = served.is_defined(&resource.group, &resource.plural);
            self.running.insert(resource.clone(), self.start(resource, is_defined, !is_first));
            came.insert((resource.group.as_str(), resource.kind.as_str()));
        }
        if !is_first && !came.is_empty() {
            self.collector.kinds_came(&came);
        }
    }

    /// `is_late` if objects of the kind may already be known from another version.
    fn start(&self, resource: &DiscoveredResource, is_defined: bool, is_late: bool) -> RunningMonitor {
        let (sender, synced) = watch::channel(false);
        let api_version = match resource.group.as_str() {
            "" => resource.version.clone(),
            group => format!("{group}/{}", resource.version),
        };
        let collector = self.collector.clone();
        let monitor = ResourceMonitor { collector, api_version, kind: resource.kind.clone(), is_late, synced: sender };
        let stop = self.context.shutdown.child();
        let client = self.context.informers.client().clone();
        self.context.shutdown.spawn(reflector::run::<GraphMeta>(
            client,
            monitor::source(resource),
            monitor,
            stop.clone(),
        ));
        RunningMonitor { stop, synced, is_defined }
    }

    /// Waits until each monitor has listed its objects.
    pub(super) async fn synced(&mut self) {
        for running in self.running.values_mut() {
            // An error means that the monitor was stopped, so there is nothing to wait for.
            let _ = running.synced.wait_for(|synced| *synced).await;
        }
    }
}
