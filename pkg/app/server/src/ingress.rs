//! The gateway for Ingresses and the Gateway API, on this server's node.

use agent::node::LocalNode;
use client::Client;
use client::election::{Election, lease_timings};
use component_base::Shutdown;
use component_base::cleanup::remove_tree;
use component_base::task::supervise_to_end;
use config::ServerOptions;
use gateway::TrustedProxies;
use host::{data_plane, identity};
use tokio::sync::watch;

use crate::clients;
use crate::context::ServerContext;
use crate::elected_loops::is_disabled;

pub fn trusted_proxies(options: &ServerOptions) -> TrustedProxies {
    let given = &options.proxies_in_front;
    TrustedProxies {
        by_headers: given.trusted_proxies.clone(),
        client_header: given.trusted_proxy_header.clone().unwrap_or(TrustedProxies::default().client_header),
        by_protocol: given.proxy_protocol_from.clone(),
    }
}

/// Starts the gateway, and returns whether it has its routes. It needs the pod network, so a server without a node has
/// none.
pub fn start(
    context: &ServerContext,
    server: &apiserver::Server,
    node: &LocalNode,
    shutdown: &Shutdown,
) -> watch::Receiver<bool> {
    let options = &context.current_options();
    let stop = shutdown.clone();
    let (has_routes, receiver) = watch::channel(false);
    if options.disable_agent || is_disabled(options, "ingress") {
        // The saved objects include Secrets, which no new key would reach.
        if let Err(error) = remove_tree(&context.last_known("gateway")) {
            tracing::warn!(%error, "cannot delete the Ingress controller's copies of Secrets");
        }
        if !options.disable_agent {
            shutdown.spawn(gateway::end_detour());
        }
        return receiver;
    }
    let (certificate, key) = context.certificates.node_client_files();
    let config = gateway::Config {
        informers: context.saved_informers("gateway", clients::gateway(server), shutdown),
        address: options.api.bind_address,
        node: node.name.clone(),
        cluster_domain: options.network.cluster_domain.clone(),
        pod_ranges: node.network.cluster_cidr.iter().copied().collect(),
        pod: node.has_other_plugin().then(|| node.gateway_pod.subscribe()),
        has_pool: !options.virtual_addresses.load_balancer_addresses.is_empty(),
        wants_load_balancer: is_disabled(options, "servicelb") && options.virtual_addresses.vip.is_none(),
        virtual_address: options.virtual_addresses.vip,
        trusted_proxies: trusted_proxies(options),
        nodes: Some(context.pki.client_verifier()),
        is_on_agents: options.proxies_in_front.ingress_on_agents,
        redirects_to_https: options.proxies_in_front.redirect_to_https,
        default_certificate: Some(options.common.data_dir.join("server/last-known/gateway.pem")),
        peers: node.peers.clone(),
        detour: Some(gateway::NodeCertificateFiles { certificate, key }),
        has_routes,
        ports: context.gateway_ports.clone(),
        acme: options.acme.acme_email.is_some().then(|| gateway::AcmeLink {
            directory: options.acme.acme_directory.clone(),
            requests: context.certificate_requests.clone(),
        }),
        is_rehearsal: options.is_rehearsal,
        certificate_faults: context.certificate_faults.clone(),
        closed_routes: context.closed_routes.clone(),
    };
    data_plane::start(|| supervise_to_end("ingress", shutdown, move || gateway::run(config.clone(), stop.clone())));
    receiver
}

/// With `acme-email`, lets this server stand for the one that orders the certificates of Ingresses.
pub fn start_acme(
    context: &ServerContext,
    server: &apiserver::Server,
    has_others: bool,
    shutdown: &Shutdown,
) -> anyhow::Result<()> {
    let options = context.current_options();
    let Some(email) = options.acme.acme_email.clone() else { return Ok(()) };
    let identity = identity::saved_lease_identity(&options.common.data_dir.join("server/identity"))?;
    let client = clients::acme(server);
    let node = context.node_name.clone();
    let requests = context.certificate_requests.subscribe();

    let start = move |timings, stop: &Shutdown| {
        let config = acme::IssuerConfig {
            client: client.clone(),
            election: Election::new(acme::LEASE, &identity, timings),
            node: node.clone(),
            email: email.clone(),
            directory: options.acme.acme_directory.clone(),
            requests: requests.clone(),
            gateway_nodes: gateway::gateway_nodes(),
        };
        let end = stop.clone();
        vec![supervise_to_end("acme", stop, move || acme::run(config.clone(), end.clone()))]
    };
    lease_timings::run_loops(clients::admin(server), has_others, apiserver::SERVER_LEASES, shutdown, start);
    Ok(())
}

/// If no server has a gateway, removes the classes and the Service of an earlier start.
pub fn remove_unused_classes(options: &config::ServerOptions, admin: Client, shutdown: &Shutdown) {
    if !options.is_off_everywhere("ingress") {
        return;
    }
    let stop = shutdown.clone();
    shutdown.spawn(async move {
        if let Some(Err(error)) = stop.race(gateway::remove_classes(&admin)).await {
            tracing::warn!(%error, "cannot remove the classes named coracle; new Ingresses may still get one");
        }
    });
}
