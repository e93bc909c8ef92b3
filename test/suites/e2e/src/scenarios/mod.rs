//! The scenarios in the order in which they run. Each uses its own namespace and removes it at the end.

mod apply;
mod claims;
mod cli;
mod clients;
mod config;
mod crash;
mod devices;
mod drivers;
mod gateway;
mod helm;
mod lifecycle;
mod metrics;
mod mounts;
mod network;
mod node;
mod operators;
mod pod_fields;
mod processes;
mod resources;
mod storage;
mod streams;
mod volumes;
mod web;
mod wrong;

pub use self::crash::KILLS;
use crate::cluster::Cluster;

pub type Scenario = fn(&mut Cluster) -> anyhow::Result<()>;

pub const ALL: &[(&str, Scenario)] = &[
    ("web_deployment_is_reached_healed_scaled_and_rolled", web::deployment),
    ("kubectl_reads_and_edits", cli::reads_and_edits),
    ("kubectl_describes_and_explains", cli::describes_and_explains),
    ("kubectl_applies_on_the_server", apply::on_the_server),
    ("helm_installs_upgrades_and_rolls_back", helm::life),
    ("data_of_a_chart_outlive_its_pods", storage::database),
    ("logs_exec_cp_port_forward", streams::all),
    ("services_resolve_by_name_and_reach_the_outside", network::names),
    ("a_gateway_shares_requests_by_weight", gateway::life),
    ("session_affinity_and_headless_services", network::affinity_and_headless),
    ("probes_restart_and_withdraw", lifecycle::probes),
    ("init_and_sidecar_containers_run_in_order", lifecycle::order),
    ("restart_policy_and_hooks", lifecycle::restarts_and_hooks),
    ("jobs_complete_and_fail", lifecycle::jobs),
    ("users_and_groups_are_as_asked", node::users),
    ("pods_keep_to_their_part_of_the_disk", node::disk),
    ("collectors_find_what_they_expect", metrics::all),
    ("an_exit_after_a_restart_is_noticed", node::exits_after_a_restart),
    ("subpaths_and_nested_mounts_work", mounts::of_charts),
    ("rare_fields_of_pods_take_effect", pod_fields::take_effect),
    ("claims_keep_their_data", claims::keep_data),
    ("volumes_that_cannot_be_mounted_say_why", claims::wrong_volumes_are_told),
    ("disks_are_formatted_shared_and_grown", volumes::disks),
    ("images_are_volumes", volumes::images),
    ("drivers_in_containers_mount_on_the_node", volumes::shared_mounts),
    ("pods_have_certificates", volumes::certificates),
    ("drivers_provision_attach_and_survive_restarts", drivers::life),
    ("devices_of_plugins_reach_containers", devices::of_a_plugin),
    ("advertised_resources_can_be_used", devices::of_an_administrator),
    ("devices_of_claims_reach_containers", resources::of_claims),
    ("configuration_reaches_containers", config::all_sources),
    ("a_namespace_takes_its_contents_with_it", cli::namespace_deletion),
    ("node_ports_belong_to_one_service", cli::node_ports),
    ("roles_grant_and_nothing_else", cli::roles),
    ("quota_and_limits_hold", config::quota_and_limits),
    ("other_clients_work", clients::all),
    ("an_operator_with_kube_rs_looks_after_its_objects", operators::with_kube_rs),
    ("an_operator_in_python_looks_after_its_objects", operators::in_python),
    ("mistakes_get_one_clear_line", wrong::all),
    ("loops_run_as_their_own_processes", processes::loops),
    ("kill_loses_nothing_acknowledged", crash::repeated_kills),
];

/// The scenarios that `--three-servers` runs. The others are about the node, or about the process of a single server.
pub const OF_THE_API: &[&str] = &[
    "web_deployment_is_reached_healed_scaled_and_rolled",
    "kubectl_reads_and_edits",
    "kubectl_describes_and_explains",
    "kubectl_applies_on_the_server",
    "helm_installs_upgrades_and_rolls_back",
    "logs_exec_cp_port_forward",
    "jobs_complete_and_fail",
    "configuration_reaches_containers",
    "a_namespace_takes_its_contents_with_it",
    "node_ports_belong_to_one_service",
    "roles_grant_and_nothing_else",
    "quota_and_limits_hold",
    "other_clients_work",
    "an_operator_with_kube_rs_looks_after_its_objects",
    "an_operator_in_python_looks_after_its_objects",
];

/// Objects for any namespace.
const SETTINGS: &str = "
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data: {colour: blue, size: '7'}
";
const IDLE: &str = "
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: idle}
spec:
  replicas: 1
  selector: {matchLabels: {app: idle}}
  template:
    metadata: {labels: {app: idle}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - {name: main, image: 'coracle.invalid/busybox:test', command: [sleep, '3600']}
";

/// Creates a namespace, runs the scenario in it, and always removes the namespace.
fn in_namespace(
    cluster: &mut Cluster,
    namespace: &str,
    scenario: impl FnOnce(&mut Cluster) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    cluster.kubectl.run(&format!("create namespace {namespace}"))?;
    // Pods need this account, which a controller creates.
    let account = format!("-n {namespace} get serviceaccount default -o name");
    cluster.kubectl.until_ok(&account)?;
    let outcome = scenario(cluster);
    let removed = cluster.kubectl.run(&format!("delete namespace {namespace} --wait=false"));
    outcome.and(removed.map(drop))
}
