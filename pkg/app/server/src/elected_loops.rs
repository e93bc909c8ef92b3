//! The loops that run on one server of the cluster at a time.

use std::path::Component;
use std::sync::Arc;

use ::addons::helm::{self, HelmControllerConfig, HelmJobSettings};
use agent::node::LocalNode;
use apimachinery::UserInfo;
use client::Client;
use client::election::{Election, ElectionTimings, lease_timings};
use component_base::Shutdown;
use config::ServerOptions;
use controller::{HostPort, LoadBalancerSettings};
use host::identity;
use tokio::sync::Notify;

use crate::context::{ServerContext, token_issuer};
use crate::lossy_links::LossyLinks;
use crate::snapshots::SnapshotApi;
use crate::token_signer::token_signer;
use crate::{clients, local_node, loops, volume_copies};

/// The flags of this server that a prediction of failovers depends on.
pub fn failover_settings(options: &ServerOptions) -> availability::FailoverSettings {
    availability::FailoverSettings {
        node_grace_seconds: options.monitor.node_monitor_grace_period.as_secs(),
        default_toleration_seconds: options.tolerations.default_unreachable_toleration_seconds,
        makes_spares: !is_disabled(options, "spare-pods"),
        checks_peers: !is_disabled(options, "peer-checks"),
        shares_images: options.node.images.embedded_registry,
        has_scheduler_config: options.scheduler_config.is_some(),
    }
}

/// Starts the scheduler, the controllers and the loop for HelmCharts.
pub fn start(
    context: &ServerContext,
    server: &apiserver::Server,
    node: &LocalNode,
    snapshots: &SnapshotApi,
    links: &LossyLinks,
    shutdown: &Shutdown,
) -> anyhow::Result<()> {
    let options = &context.current_options();
    let identity = identity::saved_lease_identity(&options.common.data_dir.join("server/identity"))?;
    let admin = clients::admin(server);
    let has_others = !snapshots.0.storage().is_alone();
    if !options.disable_scheduler {
        let user = UserInfo::new("system:kube-scheduler", []);
        let config = scheduler::Config {
            client: clients::in_process(server, "kube-scheduler", user),
            identity: identity.clone(),
            timings: ElectionTimings::default(),
            configuration: options.scheduler_config.clone().unwrap_or_default(),
        };
        let links = links.clone();
        let start = move |timings, stop: &Shutdown| {
            let config = scheduler::Config { timings, ..config.clone() };
            vec![links.run_elected(stop, move |term| loops::start_scheduler(config.clone(), term))]
        };
        lease_timings::run_loops(admin.clone(), has_others, apiserver::SERVER_LEASES, shutdown, start);
    }
    if !options.disable_apiserver && !options.disable_helm_controller {
        let config = helm_controller(context, node, admin.clone(), &identity);
        let start = move |timings, stop: &Shutdown| {
            let election = Election { timings, ..config.election.clone() };
            vec![stop.spawn(helm::run(HelmControllerConfig { election, ..config.clone() }, stop.clone()))]
        };
        lease_timings::run_loops(admin.clone(), has_others, apiserver::SERVER_LEASES, shutdown, start);
    }
    if !options.disable_controller_manager {
        let user = UserInfo::new("system:kube-controller-manager", []);
        let controllers = loops::ControllerSetup {
            client: clients::in_process(server, clients::CONTROLLER_MANAGER, user),
            client_for: Some(clients::for_controllers(server)),
            cluster_cidr: options.network.cluster_cidr,
            node_grace: options.monitor.node_monitor_grace_period,
            spare_pods: spare_pods(options),
            ended_pods_max: options.monitor.ended_pods_max(),
            root_ca_pem: String::new(),
            identity,
            failover: Some(failover_settings(options)),
            signers: None,
            token_signer: Some(token_signer(token_issuer(options, context.pki.service_keys()))),
            local_storage: local_storage(options)?,
            volume_copies: Some(volume_copies::settings(context, server, snapshots, &admin)?),
            load_balancer: load_balancer(options),
        };
        let pki = context.pki.clone();
        let mut names = crate::context::api_server_names(options, node);
        let pause = context.controllers_pause.clone();
        // Another machine may get these addresses later. The approver finds the present ones in the Node and the endpoints.
        names.ips.retain(|ip| !local_node::may_move(options) || !context.first_ips.iter().any(|own| own == ip));
        let links = links.clone();
        let start = move |timings, stop: &Shutdown| {
            let controllers = controllers.clone();
            let pki = pki.clone();
            let names = names.clone();
            let pause = pause.clone();
            let run = move |term: &Shutdown| {
                term.spawn(run_controllers(
                    controllers.clone(),
                    pki.clone(),
                    names.clone(),
                    pause.clone(),
                    timings,
                    term.clone(),
                ))
            };
            vec![links.run_elected(stop, run)]
        };
        lease_timings::run_loops(admin, has_others, apiserver::SERVER_LEASES, shutdown, start);
    }
    Ok(())
}

fn helm_controller(context: &ServerContext, node: &LocalNode, client: Client, identity: &str) -> HelmControllerConfig {
    let options = context.current_options();
    let jobs = HelmJobSettings {
        image: addons::helm::job_image(&options.helm_job_image, options.system_default_registry.as_deref()),
        api_port: context.options.api.https_listen_port,
        proxy_variables: node.proxies().variables(),
    };
    let election = Election::new("helm-controller", identity, ElectionTimings::default());
    HelmControllerConfig { client, election, node: context.node_name.clone(), jobs }
}

/// Runs the controllers with the current CAs, and starts them again when those change. No node may get a
/// certificate for `reserved`.
async fn run_controllers(
    controllers: loops::ControllerSetup,
    pki: pki::Pki,
    reserved: pki::PkiOptions,
    pause: Arc<Notify>,
    timings: ElectionTimings,
    stop: Shutdown,
) {
    let roots = pki.roots(pki::CaRole::Server);
    while !stop.is_triggered() {
        let mut changes = roots.changes();
        let run = stop.child();
        let reserved = pki::Sans { hostnames: reserved.hostnames.clone(), ips: reserved.ips.clone() };
        let signers = controller::CsrSigners { client_ca: pki.client_ca(), server_ca: pki.server_ca(), reserved };
        let current =
            loops::ControllerSetup { root_ca_pem: roots.to_pem(), signers: Some(signers), ..controllers.clone() };
        let running = loops::start_controllers(current, timings, &run);
        let pauses = tokio::select! {
            _ = stop.race(changes.changed()) => false,
            () = pause.notified() => true,
        };
        run.trigger();
        // It logs its own failures.
        let _ = running.await;
        if pauses {
            stop.race(tokio::time::sleep(timings.lease_duration)).await;
        }
    }
}

/// Whether `--disable` names a packaged component.
pub fn is_disabled(options: &ServerOptions, part: &str) -> bool {
    options.disable.iter().any(|disabled| disabled == part)
}

fn spare_pods(options: &ServerOptions) -> Option<controller::SparePods> {
    let default_toleration = options.tolerations.default_unreachable_toleration_seconds.into();
    (!is_disabled(options, "spare-pods")).then_some(controller::SparePods { default_toleration })
}

/// What Services of type LoadBalancer get. The ports of the kubelets are known from the nodes.
fn load_balancer(options: &ServerOptions) -> Option<LoadBalancerSettings> {
    let tcp = options.tcp_ports().map(|port| HostPort::new(port, "TCP"));
    let ports = tcp.chain(agent::node::udp_ports(&options.node).map(|port| HostPort::new(port, "UDP")));
    let ingress_class = (!options.is_off_everywhere("ingress")).then_some("coracle");
    (!is_disabled(options, "servicelb")).then(|| LoadBalancerSettings {
        reserved: ports.collect(),
        ingress_class,
        pool: options.virtual_addresses.load_balancer_addresses.clone(),
    })
}

/// Volumes are directories in this server's data directory, and under the same path on every node.
fn local_storage(options: &ServerOptions) -> anyhow::Result<controller::LocalStorage> {
    if is_disabled(options, "local-storage") {
        return Ok(controller::LocalStorage::Disabled);
    }
    if let Some(path) = options.default_local_storage_path.clone() {
        return Ok(controller::LocalStorage::Chosen { path });
    }
    let data_dir = std::path::absolute(&options.common.data_dir)?;
    // Symbolic links are kept, as other nodes use the same path. Only `..` is resolved: volumes refuse it.
    let has_parent = data_dir.components().any(|part| part == Component::ParentDir);
    let path = if has_parent { data_dir.canonicalize()? } else { data_dir }.join("storage");
    Ok(controller::LocalStorage::Enabled { path: path.display().to_string() })
}
