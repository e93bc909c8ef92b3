//! The plugins by name, and the order in which a profile uses them at each extension point.

use std::collections::HashMap;

use apimachinery::field::{Error, Path};

use super::fields::ConfigFields;

/// An extension point of upstream's framework at which one of our plugins works.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ExtensionPoint {
    PreEnqueue,
    QueueSort,
    PreFilter,
    Filter,
    PostFilter,
    PreScore,
    Score,
    Reserve,
    Permit,
    PreBind,
    Bind,
    PostBind,
}

use ExtensionPoint::{
    Bind, Filter, Permit, PostBind, PostFilter, PreBind, PreEnqueue, PreFilter, PreScore, QueueSort, Reserve, Score,
};

/// The fields of `plugins`.
const POINTS: [(ExtensionPoint, &str); 12] = [
    (PreEnqueue, "preEnqueue"),
    (QueueSort, "queueSort"),
    (PreFilter, "preFilter"),
    (Filter, "filter"),
    (PostFilter, "postFilter"),
    (PreScore, "preScore"),
    (Score, "score"),
    (Reserve, "reserve"),
    (Permit, "permit"),
    (PreBind, "preBind"),
    (Bind, "bind"),
    (PostBind, "postBind"),
];

/// The plugins in their default order, each with its extension points.
pub const PLUGINS: &[(&str, &[ExtensionPoint])] = &[
    ("SchedulingGates", &[PreEnqueue]),
    ("PrioritySort", &[QueueSort]),
    // As the first filter, it rejects the original's node, so the original's deletion wakes a waiting spare.
    ("SparePods", &[Filter]),
    ("NodeUnschedulable", &[Filter]),
    ("NodeName", &[Filter]),
    ("TaintToleration", &[Filter, PreScore, Score]),
    ("NodeAffinity", &[PreFilter, Filter, PreScore, Score]),
    ("NodePorts", &[PreFilter, Filter]),
    ("NodeResourcesFit", &[PreFilter, Filter, PreScore, Score]),
    ("VolumeRestrictions", &[PreFilter, Filter]),
    ("NodeVolumeLimits", &[PreFilter, Filter]),
    ("VolumeBinding", &[PreFilter, Filter, Reserve, PreBind]),
    ("VolumeZone", &[PreFilter, Filter]),
    ("PodTopologySpread", &[PreFilter, Filter, PreScore, Score]),
    ("InterPodAffinity", &[PreFilter, Filter, PreScore, Score]),
    ("DynamicResources", &[PreFilter, Filter, PostFilter, Reserve, PreBind]),
    ("DefaultPreemption", &[PostFilter]),
    ("NodeResourcesBalancedAllocation", &[PreScore, Score]),
    ("ImageLocality", &[Score]),
    ("DefaultBinder", &[Bind]),
    ("NodeDeclaredFeatures", &[PreFilter, Filter]),
];

/// Upstream's plugins that Coracle lacks. They can be disabled, but not enabled.
const ABSENT: [&str; 6] = [
    "AzureDiskLimits",
    "EBSLimits",
    "GCEPDLimits",
    "GangScheduling",
    "PodGroupPodsCount",
    "TopologyPlacementGenerator",
];

/// An enabled plugin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WeightedPlugin {
    pub name: &'static str,
    /// `None` for the plugin's own weight.
    pub weight: Option<i64>,
}

/// The enabled plugins of a profile, by extension point and in the order of their use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EnabledPlugins(HashMap<ExtensionPoint, Vec<WeightedPlugin>>);

impl Default for EnabledPlugins {
    fn default() -> Self {
        let every: Vec<WeightedPlugin> =
            PLUGINS.iter().map(|(name, _)| WeightedPlugin { name, weight: None }).collect();
        Self::arranged(&every, |_| PluginSet::default())
    }
}

/// One `PluginSet` of the file.
#[derive(Default)]
struct PluginSet {
    enabled: Vec<WeightedPlugin>,
    disabled: Vec<String>,
}

impl PluginSet {
    fn disables(&self, name: &str) -> bool {
        self.disabled.iter().any(|disabled| disabled == name || disabled == "*")
    }

    fn find(&self, name: &str) -> Option<&WeightedPlugin> {
        self.enabled.iter().find(|choice| choice.name == name)
    }
}

/// Whether the plugin has this extension point.
pub fn works_at(name: &str, point: ExtensionPoint) -> bool {
    PLUGINS.iter().any(|(known, points)| *known == name && points.contains(&point))
}

impl EnabledPlugins {
    /// The plugins of an extension point, in the order of their use.
    pub fn at(&self, point: ExtensionPoint) -> &[WeightedPlugin] {
        self.0.get(&point).map_or(&[], Vec::as_slice)
    }

    pub fn position(&self, point: ExtensionPoint, name: &str) -> Option<usize> {
        self.at(point).iter().position(|choice| choice.name == name)
    }

    pub fn has(&self, point: ExtensionPoint, name: &str) -> bool {
        self.position(point, name).is_some()
    }

    /// Reads the field `plugins` of a profile.
    pub fn read(profile: &mut ConfigFields<'_>) -> Self {
        let Some(mut fields) = profile.object("plugins") else { return Self::default() };
        let multi = read_set(&mut fields, "multiPoint", None);
        let mut sets: HashMap<ExtensionPoint, PluginSet> =
            POINTS.iter().map(|(point, field)| (*point, read_set(&mut fields, field, Some(*point)))).collect();
        let enabled = Self::arranged(&everywhere(&multi), |point| sets.remove(&point).unwrap_or_default());
        enabled.check(&fields);
        enabled
    }

    /// `everywhere` has the plugins that work at all of their points, unless a point's own set says otherwise. Plugins
    /// that a point names itself come first if they also work everywhere, and last if not.
    fn arranged(everywhere: &[WeightedPlugin], mut set_of: impl FnMut(ExtensionPoint) -> PluginSet) -> Self {
        let arrange = |(point, _): &(ExtensionPoint, &str)| {
            let set = set_of(*point);
            let general: Vec<&WeightedPlugin> =
                everywhere.iter().filter(|one| works_at(one.name, *point) && !set.disables(one.name)).collect();
            let is_general = |choice: &&WeightedPlugin| general.iter().any(|one| one.name == choice.name);
            let first = set.enabled.iter().filter(is_general);
            let others = general.iter().copied().filter(|one| set.find(one.name).is_none());
            let last = set.enabled.iter().filter(|choice| !is_general(choice));
            (*point, first.chain(others).chain(last).cloned().collect())
        };
        Self(POINTS.iter().map(arrange).collect())
    }

    /// Refuses combinations under which pods could not be scheduled, or that our plugins do not distinguish.
    fn check(&self, fields: &ConfigFields<'_>) {
        let refuse = |field: &str, detail: String| fields.fault(Error::forbidden(&fields.path(field), detail));
        for (point, field, name) in [
            (PreEnqueue, "preEnqueue", "SchedulingGates"),
            (QueueSort, "queueSort", "PrioritySort"),
            (Bind, "bind", "DefaultBinder"),
        ] {
            if !self.has(point, name) {
                refuse(field, format!("{name} cannot be disabled"));
            }
        }
        for (before, field, after) in [(PreFilter, "preFilter", Filter), (PreScore, "preScore", Score)] {
            for choice in self.at(after).iter().filter(|choice| works_at(choice.name, before)) {
                if !self.has(before, choice.name) {
                    refuse(field, format!("{} is enabled later and cannot work without this", choice.name));
                }
            }
        }
        for choice in self.at(Reserve).iter().chain(self.at(PreBind)) {
            if !self.has(Reserve, choice.name) || !self.has(PreBind, choice.name) {
                refuse("preBind", format!("{} must be enabled for reserve and preBind, or for neither", choice.name));
            }
        }
    }
}

/// The default plugins as changed by `multiPoint`.
fn everywhere(set: &PluginSet) -> Vec<WeightedPlugin> {
    let defaults = PLUGINS.iter().filter(|(name, _)| !set.disables(name));
    let defaults = defaults.map(|(name, _)| set.find(name).cloned().unwrap_or(WeightedPlugin { name, weight: None }));
    let mut all: Vec<WeightedPlugin> = defaults.collect();
    let more: Vec<WeightedPlugin> =
        set.enabled.iter().filter(|choice| !all.iter().any(|one| one.name == choice.name)).cloned().collect();
    all.extend(more);
    all
}

fn read_set(fields: &mut ConfigFields<'_>, name: &'static str, point: Option<ExtensionPoint>) -> PluginSet {
    let Some(mut set) = fields.object(name) else { return PluginSet::default() };
    let mut found = PluginSet::default();
    for mut plugin in set.objects("disabled") {
        let name = plugin.required("name");
        plugin.integer("weight", 0..=i64::from(i32::MAX));
        let is_known = name == "*" || ABSENT.contains(&name) || PLUGINS.iter().any(|(known, _)| *known == name);
        if !is_known && !name.is_empty() {
            plugin.fault(unknown(&plugin.path("name"), name));
        }
        found.disabled.push(name.to_owned());
    }
    for mut plugin in set.objects("enabled") {
        let name = plugin.required("name");
        // Without a weight, a plugin that is enabled explicitly has the weight 1.
        let weight = plugin.integer("weight", 0..=i64::from(i32::MAX)).unwrap_or(0).max(1);
        let path = plugin.path("name");
        match PLUGINS.iter().find(|(known, _)| *known == name) {
            None if name.is_empty() => {}
            None => plugin.fault(unknown(&path, name)),
            Some((name, _)) if found.find(name).is_some() => plugin.fault(Error::duplicate(&path, *name)),
            Some((name, points)) if point.is_some_and(|point| !points.contains(&point)) => {
                plugin.fault(Error::invalid(&path, *name, "the plugin does not work at this extension point"));
            }
            Some((name, _)) => found.enabled.push(WeightedPlugin { name, weight: Some(weight) }),
        }
    }
    found
}

/// The fault of a plugin that does not exist.
pub fn unknown(path: &Path, name: &str) -> Error {
    let known: Vec<&str> = PLUGINS.iter().map(|(name, _)| *name).collect();
    Error::not_supported(path, name, &known)
}
