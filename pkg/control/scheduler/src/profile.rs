//! A profile: the plugins for the pods with one `spec.schedulerName`, and how each is used.

use std::time::Duration;

use crate::cluster::ClusterState;
use crate::configuration::arguments::PreemptionArgs;
use crate::configuration::plugins::{ExtensionPoint, works_at};
use crate::configuration::{ProfileSettings, plugins};
use crate::events::{PendingClusterEvents, RequeueTriggers};
use crate::framework::Plugin;
use crate::plugins::{PluginState, all};
use crate::types::Pod;

pub struct Profile {
    /// The value of `spec.schedulerName`.
    pub name: String,
    /// In the order in which they examine pods.
    pub plugins: Vec<EnabledPlugin>,
    /// `None` if no pods make room for others.
    pub preemption: Option<PreemptionArgs>,
    /// How long pods wait for their volumes; `None` if volumes are not bound.
    pub volume_timeout: Option<Duration>,
    /// How long pods wait for their devices; `None` if claims get none.
    pub device_timeout: Option<Duration>,
    /// Whether claims that nobody uses lose devices that keep a pod from other nodes.
    pub frees_devices: bool,
    /// The share of nodes that is examined in a large cluster; `None` lets it shrink as the cluster grows.
    pub percentage: Option<usize>,
}

/// A plugin, and the extension points at which it is enabled.
pub struct EnabledPlugin {
    pub plugin: Box<dyn Plugin>,
    pub pre_filters: bool,
    /// Its place among the plugins that examine nodes; `None` if it does not.
    pub filters: Option<usize>,
    /// The weight of its scores; 0 if it does not score.
    pub weight: i64,
}

impl Profile {
    /// `state` is shared with the loop that updates it.
    pub fn new(settings: &ProfileSettings, state: &PluginState) -> Self {
        let enabled = &settings.plugins;
        let arguments = &settings.arguments;
        let enable = |plugin| EnabledPlugin::new(plugin, enabled);
        let mut plugins: Vec<EnabledPlugin> = all(state, arguments).into_iter().map(enable).collect();
        plugins.retain(|one| one.pre_filters || one.filters.is_some() || one.weight > 0);
        plugins.sort_by_key(|one| enabled.position(ExtensionPoint::PreFilter, one.plugin.name()));
        Self {
            name: settings.scheduler_name.clone(),
            plugins,
            preemption: enabled
                .has(ExtensionPoint::PostFilter, "DefaultPreemption")
                .then(|| arguments.preemption.clone()),
            volume_timeout: enabled.has(ExtensionPoint::PreBind, "VolumeBinding").then_some(arguments.volumes.timeout),
            device_timeout: enabled
                .has(ExtensionPoint::PreBind, "DynamicResources")
                .then_some(arguments.devices.binding_timeout),
            frees_devices: enabled.has(ExtensionPoint::PostFilter, "DynamicResources"),
            percentage: settings.percentage_of_nodes_to_score,
        }
    }
}

impl Profile {
    /// Whether an event may help a pod that these plugins rejected.
    pub fn may_help(
        &self,
        pod: &Pod,
        requeue_triggers: RequeueTriggers,
        happened: &PendingClusterEvents,
        cluster: &ClusterState,
    ) -> bool {
        let rejecting = self.plugins.iter().enumerate().filter(|(place, _)| requeue_triggers.has(*place));
        rejecting.map(|(_, one)| &one.plugin).any(|plugin| {
            let kinds = plugin.wakes_on();
            happened.vague.intersects(kinds)
                || happened
                    .events
                    .iter()
                    .any(|event| event.kinds.intersects(kinds) && plugin.may_help(pod, event, cluster))
        })
    }
}

impl EnabledPlugin {
    fn new(plugin: Box<dyn Plugin>, enabled: &plugins::EnabledPlugins) -> Self {
        let name = plugin.name();
        let filters = enabled.position(ExtensionPoint::Filter, name);
        // Every plugin prepares its filter; those without this extension point only as part of filtering.
        let pre_filters = if works_at(name, ExtensionPoint::PreFilter) {
            enabled.has(ExtensionPoint::PreFilter, name)
        } else {
            filters.is_some()
        };
        let choice = enabled.at(ExtensionPoint::Score).iter().find(|choice| choice.name == name);
        let weight = choice.map_or(0, |choice| choice.weight.unwrap_or_else(|| plugin.weight()));
        Self { plugin, pre_filters, filters, weight }
    }
}

#[cfg(test)]
#[path = "profile_tests.rs"]
mod tests;
