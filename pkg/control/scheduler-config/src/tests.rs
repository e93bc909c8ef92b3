//! Configuration files as tables: the file, and the settings or faults in it.

use std::time::Duration;

use super::arguments::{ScoringStrategy, TopologySpreadArgs};
use super::plugins::ExtensionPoint;
use super::*;

fn read(body: &str) -> Result<Configuration, String> {
    let text = format!("apiVersion: {API_VERSION}\nkind: {KIND}\n{body}");
    Configuration::read(text.as_bytes()).map_err(|faults| faults.to_string())
}

/// The configuration of the first profile.
fn profile(body: &str) -> ProfileSettings {
    read(&format!("profiles:\n- {body}")).expect("a good profile").profiles.remove(0)
}

fn names(profile: &ProfileSettings, point: ExtensionPoint) -> Vec<&'static str> {
    profile.plugins.at(point).iter().map(|choice| choice.name).collect()
}

#[test]
fn a_file_without_settings_changes_nothing() {
    for body in ["", "profiles: []", "profiles:\n- schedulerName: default-scheduler", "parallelism: 16"] {
        let configuration = read(body).expect("a good file");
        assert_eq!(configuration.profiles, [ProfileSettings::default()], "{body}");
        assert_eq!(configuration.backoff, PodBackoff::default());
    }
}

#[test]
fn settings_of_the_whole_scheduler() {
    let configuration = read(
        "percentageOfNodesToScore: 30
podInitialBackoffSeconds: 2
podMaxBackoffSeconds: 60
leaderElection: { leaseDuration: 30s, resourceName: mine }
clientConnection: { kubeconfig: /k, qps: 20 }
profiles:
- schedulerName: one
- { schedulerName: two, percentageOfNodesToScore: 0 }
- { schedulerName: three, percentageOfNodesToScore: 70 }",
    )
    .expect("a good file");
    assert_eq!(configuration.backoff, PodBackoff { initial: Duration::from_secs(2), max: Duration::from_secs(60) });
    let lease = configuration.leader_election;
    let timings = lease.timings.expect("timings");
    assert_eq!((lease.elects, lease.name.as_str(), lease.namespace.as_str()), (true, "mine", "kube-system"));
    assert_eq!((timings.lease_duration, timings.retry_period), (Duration::from_secs(30), Duration::from_secs(2)));
    assert_eq!(configuration.client_connection.rate_limit, Some(RateLimit { qps: 20.0, burst: 100 }));
    let shares: Vec<_> = configuration.profiles.iter().map(|profile| profile.percentage_of_nodes_to_score).collect();
    assert_eq!(shares, [Some(30), None, Some(70)]);
}

#[test]
fn plugins_are_enabled_and_ordered_for_each_extension_point() {
    let off =
        profile("plugins: { score: { disabled: [{ name: '*' }], enabled: [{ name: ImageLocality, weight: 5 }] } }");
    assert_eq!(names(&off, ExtensionPoint::Score), ["ImageLocality"]);
    assert_eq!(off.plugins.at(ExtensionPoint::Score)[0].weight, Some(5));
    assert_eq!(names(&off, ExtensionPoint::Filter), names(&ProfileSettings::default(), ExtensionPoint::Filter));

    let everywhere = profile(
        "plugins: { multiPoint: { disabled: [{ name: InterPodAffinity }, { name: EBSLimits }], enabled: [{ name: NodeAffinity }] } }",
    );
    assert!(!names(&everywhere, ExtensionPoint::Filter).contains(&"InterPodAffinity"));
    let affinity = everywhere.plugins.at(ExtensionPoint::Score).iter().find(|choice| choice.name == "NodeAffinity");
    assert_eq!(affinity.expect("enabled").weight, Some(1), "an explicit plugin without a weight");

    let first = profile("plugins: { filter: { enabled: [{ name: NodeResourcesFit }] } }");
    assert_eq!(names(&first, ExtensionPoint::Filter)[..3], ["NodeResourcesFit", "SparePods", "NodeUnschedulable"]);
    let no_preemption = profile("plugins: { postFilter: { disabled: [{ name: DefaultPreemption }] } }");
    assert_eq!(names(&no_preemption, ExtensionPoint::PostFilter), ["DynamicResources"]);
}

#[test]
fn arguments_of_plugins() {
    let profile = profile(
        "pluginConfig:
  - name: NodeResourcesFit
    args:
      apiVersion: kubescheduler.config.k8s.io/v1
      kind: NodeResourcesFitArgs
      ignoredResources: [example.com/gpu]
      scoringStrategy:
        type: RequestedToCapacityRatio
        resources: [{ name: memory, weight: 3 }]
        requestedToCapacityRatio: { shape: [{ utilization: 0, score: 0 }, { utilization: 100, score: 10 }] }
  - name: PodTopologySpread
    args:
      defaultingType: List
      defaultConstraints: [{ maxSkew: 2, topologyKey: rack, whenUnsatisfiable: DoNotSchedule }]
  - { name: InterPodAffinity, args: { hardPodAffinityWeight: 7 } }
  - name: NodeAffinity
    args:
      addedAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          nodeSelectorTerms: [{ matchExpressions: [{ key: disk, operator: In, values: [ssd] }] }]
  - { name: VolumeBinding, args: { bindTimeoutSeconds: 9 } }
  - { name: DynamicResources, args: { filterTimeout: 10s, bindingTimeout: 8s } }
  - { name: DefaultPreemption, args: { minCandidateNodesAbsolute: 5 } }
  - { name: ImageLocality }",
    );
    let arguments = profile.arguments;
    assert_eq!(arguments.fit.strategy, ScoringStrategy::RequestedToCapacityRatio(vec![(0, 0), (100, 10)]));
    assert_eq!(arguments.fit.resources.0, [("memory".to_owned(), 3)]);
    assert_eq!(arguments.fit.ignored_resources, ["example.com/gpu"]);
    assert!(
        matches!(arguments.spread, TopologySpreadArgs::List(list) if list[0].topology_key == "rack" && list[0].max_skew == 2)
    );
    assert_eq!(arguments.inter_pod.hard_weight, 7);
    assert!(arguments.added_affinity.is_some());
    assert_eq!(arguments.volumes.timeout, Duration::from_secs(9));
    assert_eq!(arguments.devices.binding_timeout, Duration::from_secs(8));
    assert_eq!((arguments.preemption.candidates_absolute, arguments.preemption.candidates_percentage), (5, 10));
}

#[test]
fn faults_name_their_fields() {
    let plugin =
        |name: &str, args: &str| format!("profiles:\n- pluginConfig: [{{ name: {name}, args: {{ {args} }} }}]");
    let args = "profiles[0].pluginConfig[0].args";
    let cases = [
        ("parallelism: 4".to_owned(), "parallelism: Forbidden: has no effect in Coracle; remove it".to_owned()),
        ("podMaxBackoffSeconds: soon".into(), "podMaxBackoffSeconds: Invalid value: \"soon\": must be a whole number, not a string".into()),
        ("podInitialBackoffSeconds: 20".into(), "podMaxBackoffSeconds: Invalid value: 10: must be greater than or equal to podInitialBackoffSeconds".into()),
        ("profile: []".into(), "profile: Forbidden: unknown field".into()),
        ("profiles: [{}, {}]".into(), "profiles[1].schedulerName: Duplicate value: \"default-scheduler\"".into()),
        ("leaderElection: { resourceLock: endpoints }".into(), "leaderElection.resourceLock: Unsupported value: \"endpoints\": supported values: \"leases\"".into()),
        ("leaderElection: { leaseDuration: 5s }".into(), "leaderElection.leaseDuration: Forbidden: must be greater than renewDeadline".into()),
        ("percentageOfNodesToScore: 101".into(), "percentageOfNodesToScore: Invalid value: 101: must be from 0 to 100".into()),
        ("profiles: [{ plugins: { filter: { enabled: [{ name: ImageLocality }] } } }]".into(), "profiles[0].plugins.filter.enabled[0].name: Invalid value: \"ImageLocality\": the plugin does not work at this extension point".into()),
        ("profiles: [{ plugins: { bind: { disabled: [{ name: '*' }] } } }]".into(), "profiles[0].plugins.bind: Forbidden: DefaultBinder cannot be disabled".into()),
        ("profiles: [{ plugins: { preFilter: { disabled: [{ name: NodePorts }] } } }]".into(), "profiles[0].plugins.preFilter: Forbidden: NodePorts is enabled later and cannot work without this".into()),
        (plugin("NodeResourcesFit", "scoringStrategy: { type: Best }"), format!("{args}.scoringStrategy.type: Unsupported value: \"Best\": supported values: \"LeastAllocated\", \"MostAllocated\", \"RequestedToCapacityRatio\"")),
        (plugin("NodeResourcesFit", "kind: OtherArgs"), format!("{args}.kind: Unsupported value: \"OtherArgs\": supported values: \"NodeResourcesFitArgs\"")),
        (plugin("VolumeBinding", "shape: []"), format!("{args}.shape: Forbidden: unknown field")),
        (plugin("DynamicResources", "filterTimeout: 1s"), format!("{args}.filterTimeout: Forbidden: has no effect in Coracle; remove it")),
        (plugin("ImageLocality", "sizeMax: 1"), format!("{args}.sizeMax: Forbidden: unknown field")),
        (plugin("PodTopologySpread", "defaultConstraints: [{ maxSkew: 1, topologyKey: a, whenUnsatisfiable: DoNotSchedule }]"), format!("{args}.defaultingType: Invalid value: \"System\": must be List if there are defaultConstraints")),
        (plugin("NodeAffinity", "addedAffinity: { requiredDuringSchedulingIgnoredDuringExecution: { nodeSelectorTerms: [{ matchExpressions: [{ key: a, operator: Is }] }] } }"), format!("{args}.addedAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].matchExpressions[0].operator: Unsupported value: \"Is\": supported values: \"In\", \"NotIn\", \"Exists\", \"DoesNotExist\", \"Gt\", \"Lt\"")),
    ];
    for (body, expected) in cases {
        assert_eq!(read(&body).map(drop), Err(expected), "{body}");
    }
    let unknown = read("profiles: [{ plugins: { score: { enabled: [{ name: Mine }] } } }]").expect_err("refused");
    assert!(
        unknown
            .starts_with("profiles[0].plugins.score.enabled[0].name: Unsupported value: \"Mine\": supported values: ")
    );
}

#[test]
fn other_versions_and_files_are_refused() {
    for (text, expected) in [
        (
            "apiVersion: kubescheduler.config.k8s.io/v1beta3\nkind: KubeSchedulerConfiguration",
            "apiVersion: Unsupported value: \"kubescheduler.config.k8s.io/v1beta3\": supported values: \"kubescheduler.config.k8s.io/v1\"",
        ),
        ("apiVersion: kubescheduler.config.k8s.io/v1", "kind: Required value"),
        (
            "apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\nkind: KubeSchedulerConfiguration",
            "kind: Forbidden: given more than once",
        ),
        ("[]", "not a KubeSchedulerConfiguration"),
    ] {
        assert_eq!(Configuration::read(text.as_bytes()).expect_err("refused").to_string(), expected, "{text}");
    }
}
