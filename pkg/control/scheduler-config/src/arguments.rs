//! The arguments of plugins: the field `pluginConfig` of a profile.

use std::time::Duration;

use apimachinery::field::Error;
use apimachinery::validation::is_qualified_name;
use k8s_openapi::api::core::v1::{NodeAffinity, TopologySpreadConstraint};

use super::fields::{ConfigFields, label_name};
use super::plugins::{PLUGINS, unknown};
use super::{API_VERSION, affinity};

/// The highest utilization, and the highest score of a point in the configuration.
const UTILIZATION_MAX: i64 = 100;
const POINT_SCORE_MAX: i64 = 10;

/// Upstream's default, the only accepted value.
const FILTER_TIMEOUT: Duration = Duration::from_secs(10);

/// The arguments of all plugins of a profile. The defaults are upstream's.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PluginArguments {
    pub fit: NodeResourcesFitArgs,
    pub balance: BalancedAllocationArgs,
    pub spread: TopologySpreadArgs,
    pub inter_pod: InterPod,
    /// Applies to all pods, in addition to their own.
    pub added_affinity: Option<NodeAffinity>,
    pub volumes: VolumeBinding,
    pub devices: DynamicResources,
    pub preemption: PreemptionArgs,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeResourcesFitArgs {
    /// Resources that are not checked: by name, and by the part of the name before the slash.
    pub ignored_resources: Vec<String>,
    pub ignored_groups: Vec<String>,
    pub strategy: ScoringStrategy,
    /// Resources, with their weights.
    pub resources: WeightedResources,
}

/// Which nodes are preferred.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum ScoringStrategy {
    #[default]
    LeastAllocated,
    MostAllocated,
    /// Scores by utilization: points of a line, in the order of their utilization.
    RequestedToCapacityRatio(Vec<(i64, i64)>),
}

/// Names of resources, with their weights.
#[derive(Clone, Debug, PartialEq)]
pub struct WeightedResources(pub Vec<(String, i64)>);

impl Default for WeightedResources {
    fn default() -> Self {
        Self(vec![("cpu".to_owned(), 1), ("memory".to_owned(), 1)])
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct BalancedAllocationArgs {
    pub resources: WeightedResources,
}

/// The constraints of pods without their own.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum TopologySpreadArgs {
    /// Prefers to spread the pods of a controller over hosts and zones.
    #[default]
    System,
    List(Vec<TopologySpreadConstraint>),
}

#[derive(Clone, Debug, PartialEq)]
pub struct InterPod {
    /// The weight of running pods' required affinity.
    pub hard_weight: i64,
    /// Ignores the preferences of running pods if the new pod has none.
    pub ignores_preferences_of_others: bool,
}

impl Default for InterPod {
    fn default() -> Self {
        Self { hard_weight: 1, ignores_preferences_of_others: false }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct VolumeBinding {
    /// How long a pod waits for its volumes before it is rescheduled.
    pub timeout: Duration,
}

impl Default for VolumeBinding {
    fn default() -> Self {
        Self { timeout: Duration::from_secs(600) }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct DynamicResources {
    /// How long a pod waits until its devices are ready before it is rescheduled.
    pub binding_timeout: Duration,
}

impl Default for DynamicResources {
    fn default() -> Self {
        Self { binding_timeout: Duration::from_secs(600) }
    }
}

/// How many nodes are compared before one is chosen for preemption.
#[derive(Clone, Debug, PartialEq)]
pub struct PreemptionArgs {
    pub candidates_percentage: usize,
    pub candidates_absolute: usize,
}

impl Default for PreemptionArgs {
    fn default() -> Self {
        Self { candidates_percentage: 10, candidates_absolute: 100 }
    }
}

impl PluginArguments {
    /// Reads the field `pluginConfig` of a profile.
    pub fn read(profile: &mut ConfigFields<'_>) -> Self {
        let mut arguments = Self::default();
        let mut seen = Vec::new();
        for mut plugin in profile.objects("pluginConfig") {
            let name = plugin.required("name");
            let path = plugin.path("name");
            if seen.contains(&name) {
                plugin.fault(Error::duplicate(&path, name));
            }
            seen.push(name);
            // Reading the arguments of a plugin that has none makes all of them unknown fields.
            let is_known = PLUGINS.iter().any(|(known, _)| *known == name);
            if !is_known && !name.is_empty() {
                plugin.fault(unknown(&path, name));
                plugin.value("args");
                continue;
            }
            let Some(mut fields) = plugin.object("args") else { continue };
            let kind = format!("{name}Args");
            fields.choice("apiVersion", &[API_VERSION]);
            fields.choice("kind", &[&kind]);
            arguments.read_one(name, &mut fields);
        }
        arguments
    }

    fn read_one(&mut self, name: &str, fields: &mut ConfigFields<'_>) {
        match name {
            "NodeResourcesFit" => self.fit = NodeResourcesFitArgs::read(fields),
            "NodeResourcesBalancedAllocation" => self.balance = BalancedAllocationArgs::read(fields),
            "PodTopologySpread" => self.spread = TopologySpreadArgs::read(fields),
            "InterPodAffinity" => self.inter_pod = InterPod::read(fields),
            "NodeAffinity" => self.added_affinity = affinity::read(fields, "addedAffinity"),
            "VolumeBinding" => self.volumes = VolumeBinding::read(fields),
            "DynamicResources" => self.devices = DynamicResources::read(fields),
            "DefaultPreemption" => self.preemption = PreemptionArgs::read(fields),
            _ => {}
        }
    }
}

impl NodeResourcesFitArgs {
    fn read(fields: &mut ConfigFields<'_>) -> Self {
        let mut names = |field| -> Vec<String> {
            let texts = fields.texts(field);
            texts
                .into_iter()
                .map(|(name, path)| {
                    let is_group = field == "ignoredResourceGroups";
                    let faults = match is_group && name.contains('/') {
                        true => vec!["resource group name can't contain '/'".to_owned()],
                        false => is_qualified_name(name),
                    };
                    faults.into_iter().for_each(|fault| fields.fault(Error::invalid(&path, name, fault)));
                    name.to_owned()
                })
                .collect()
        };
        let ignored_resources = names("ignoredResources");
        let ignored_groups = names("ignoredResourceGroups");
        let defaults = Self { ignored_resources, ignored_groups, ..Self::default() };
        let Some(mut scoring) = fields.object("scoringStrategy") else { return defaults };
        let kind = scoring.choice("type", &["LeastAllocated", "MostAllocated", "RequestedToCapacityRatio"]);
        let shape = scoring.object("requestedToCapacityRatio").map(|mut ratio| read_shape(&mut ratio));
        let ratio = scoring.path("requestedToCapacityRatio");
        let strategy = match (kind, shape) {
            (Some("RequestedToCapacityRatio"), Some(shape)) => ScoringStrategy::RequestedToCapacityRatio(shape),
            (Some("RequestedToCapacityRatio"), None) => {
                scoring.fault(Error::required(&ratio, "must be specified when type is RequestedToCapacityRatio"));
                ScoringStrategy::default()
            }
            (kind, shape) => {
                if shape.is_some() {
                    scoring.fault(Error::forbidden(&ratio, "only for the type RequestedToCapacityRatio"));
                }
                if kind.is_none() && scoring.value("type").is_none() {
                    scoring.fault(Error::required(&scoring.path("type"), ""));
                }
                if kind == Some("MostAllocated") {
                    ScoringStrategy::MostAllocated
                } else {
                    ScoringStrategy::LeastAllocated
                }
            }
        };
        Self { strategy, resources: WeightedResources::read(&mut scoring, 100), ..defaults }
    }
}

/// Reads points of a line: the score of each utilization.
fn read_shape(fields: &mut ConfigFields<'_>) -> Vec<(i64, i64)> {
    let mut shape: Vec<(i64, i64)> = Vec::new();
    for mut point in fields.objects("shape") {
        let utilization = point.integer("utilization", 0..=UTILIZATION_MAX).unwrap_or(0);
        let score = point.integer("score", 0..=POINT_SCORE_MAX).unwrap_or(0);
        if shape.last().is_some_and(|(last, _)| *last >= utilization) {
            let path = point.path("utilization");
            point.fault(Error::invalid(&path, utilization, "values must be sorted in increasing order"));
        }
        shape.push((utilization, score));
    }
    if shape.is_empty() {
        fields.fault(Error::required(&fields.path("shape"), "at least one point must be specified"));
    }
    shape
}

impl WeightedResources {
    fn read(fields: &mut ConfigFields<'_>, weight_max: i64) -> Self {
        let mut resources: Vec<(String, i64)> = Vec::new();
        for mut resource in fields.objects("resources") {
            let name = resource.required("name");
            // As upstream, 0 stands for the default.
            let weight = resource.integer("weight", 0..=weight_max).unwrap_or(1).max(1);
            if resources.iter().any(|(known, _)| known == name) {
                resource.fault(Error::duplicate(&resource.path("name"), name));
            }
            resources.push((name.to_owned(), weight));
        }
        if resources.is_empty() { Self::default() } else { Self(resources) }
    }
}

impl BalancedAllocationArgs {
    fn read(fields: &mut ConfigFields<'_>) -> Self {
        Self { resources: WeightedResources::read(fields, 1) }
    }
}

impl TopologySpreadArgs {
    fn read(fields: &mut ConfigFields<'_>) -> Self {
        let kind = fields.choice("defaultingType", &["System", "List"]).unwrap_or("System");
        let constraints: Vec<_> = fields.objects("defaultConstraints").iter_mut().map(read_constraint).collect();
        for (index, one) in constraints.iter().enumerate() {
            let is_same = |other: &TopologySpreadConstraint| {
                other.topology_key == one.topology_key && other.when_unsatisfiable == one.when_unsatisfiable
            };
            if constraints[..index].iter().any(is_same) {
                let path = fields.path("defaultConstraints").index(index);
                fields.fault(Error::duplicate(&path, format!("{{{}, {}}}", one.topology_key, one.when_unsatisfiable)));
            }
        }
        if kind == "List" {
            return Self::List(constraints);
        }
        if !constraints.is_empty() {
            let path = fields.path("defaultingType");
            fields.fault(Error::invalid(&path, kind, "must be List if there are defaultConstraints"));
        }
        Self::System
    }
}

fn read_constraint(fields: &mut ConfigFields<'_>) -> TopologySpreadConstraint {
    let int32 = |number: i64| i32::try_from(number).unwrap_or(i32::MAX);
    let selector = fields.path("labelSelector");
    for field in ["labelSelector", "matchLabelKeys"] {
        if fields.value(field).is_some() {
            fields.fault(Error::forbidden(
                &selector,
                "constraint must not define a selector, as they deduced for each pod",
            ));
        }
    }
    let max_skew = fields.integer("maxSkew", 1..=i32::MAX.into());
    if max_skew.is_none() && fields.value("maxSkew").is_none() {
        fields.fault(Error::required(&fields.path("maxSkew"), ""));
    }
    let key = fields.required("topologyKey");
    label_name(fields, &fields.path("topologyKey"), key);
    let action = fields.required("whenUnsatisfiable");
    let actions = ["DoNotSchedule", "ScheduleAnyway"];
    if !action.is_empty() && !actions.contains(&action) {
        fields.fault(Error::not_supported(&fields.path("whenUnsatisfiable"), action, &actions));
    }
    let policy = |name: Option<&str>| name.map(str::to_owned);
    TopologySpreadConstraint {
        max_skew: int32(max_skew.unwrap_or(1)),
        min_domains: fields.integer("minDomains", 1..=i32::MAX.into()).map(int32),
        node_affinity_policy: policy(fields.choice("nodeAffinityPolicy", &["Honor", "Ignore"])),
        node_taints_policy: policy(fields.choice("nodeTaintsPolicy", &["Honor", "Ignore"])),
        topology_key: key.to_owned(),
        when_unsatisfiable: action.to_owned(),
        ..TopologySpreadConstraint::default()
    }
}

impl InterPod {
    fn read(fields: &mut ConfigFields<'_>) -> Self {
        let defaults = Self::default();
        Self {
            hard_weight: fields.integer("hardPodAffinityWeight", 0..=100).unwrap_or(defaults.hard_weight),
            ignores_preferences_of_others: fields.flag("ignorePreferredTermsOfExistingPods").unwrap_or(false),
        }
    }
}

impl VolumeBinding {
    fn read(fields: &mut ConfigFields<'_>) -> Self {
        let seconds = fields.integer("bindTimeoutSeconds", 0..=u32::MAX.into());
        let timeout = seconds.map(|seconds| Duration::from_secs(seconds.unsigned_abs()));
        Self { timeout: timeout.unwrap_or(Self::default().timeout) }
    }
}

impl DynamicResources {
    fn read(fields: &mut ConfigFields<'_>) -> Self {
        // Our search for devices has a limit of steps instead.
        if fields.duration("filterTimeout").is_some_and(|timeout| timeout != FILTER_TIMEOUT) {
            fields.fault(Error::forbidden(&fields.path("filterTimeout"), "has no effect in Coracle; remove it"));
        }
        Self { binding_timeout: fields.duration("bindingTimeout").unwrap_or(Self::default().binding_timeout) }
    }
}

impl PreemptionArgs {
    fn read(fields: &mut ConfigFields<'_>) -> Self {
        let defaults = Self::default();
        let number = |value: i64| usize::try_from(value).unwrap_or(0);
        let percentage = fields.integer("minCandidateNodesPercentage", 0..=100).map(number);
        let absolute = fields.integer("minCandidateNodesAbsolute", 0..=i32::MAX.into()).map(number);
        if (percentage, absolute) == (Some(0), Some(0)) {
            let path = fields.path("minCandidateNodesPercentage");
            fields.fault(Error::invalid(&path, 0, "cannot be zero at the same time as minCandidateNodesAbsolute"));
        }
        Self {
            candidates_percentage: percentage.unwrap_or(defaults.candidates_percentage),
            candidates_absolute: absolute.unwrap_or(defaults.candidates_absolute),
        }
    }
}
