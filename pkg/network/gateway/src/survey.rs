//! Asks what this program would close in a cluster that it does not serve yet, as before an upgrade.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use client::{Client, Informers, Recorder, WatchScope};
use component_base::Shutdown;
use futures::future::BoxFuture;
use gateway_proxy::ports::ListeningPorts;
use gateway_proxy::types::Ingress;
use gateway_proxy::{HTTP_PORT, HTTPS_PORT};
use tokio::sync::watch;

use crate::closures::ClosedRoute;
use crate::sync::{IngressPorts, RouteController};
use crate::{Config, new_proxy};

const LIMIT: Duration = Duration::from_secs(30);

#[derive(Debug, thiserror::Error)]
pub enum SurveyError {
    #[error("the server has not listed the Ingresses, the Gateways and their objects within {} s", LIMIT.as_secs())]
    Unlisted,
    #[error(transparent)]
    Certificate(#[from] pki::Error),
}

/// Returns each Ingress, Gateway and route that this program closes or redirects so that a protection holds. It only reads.
pub fn closed_routes(client: Client) -> BoxFuture<'static, Result<Vec<ClosedRoute>, SurveyError>> {
    Box::pin(survey(client, IngressPorts { http: HTTP_PORT, https: HTTPS_PORT }))
}

pub async fn survey(client: Client, ports: IngressPorts) -> Result<Vec<ClosedRoute>, SurveyError> {
    let stop = Shutdown::new();
    let found = tokio::time::timeout(LIMIT, translate_once(Informers::new(client, stop.clone()), ports, &stop)).await;
    stop.trigger();
    found.map_err(|_| SurveyError::Unlisted)?
}

async fn translate_once(
    informers: Informers,
    ports: IngressPorts,
    stop: &Shutdown,
) -> Result<Vec<ClosedRoute>, SurveyError> {
    let ingresses = informers.get::<Ingress>(WatchScope::all());
    ingresses.synced().await;
    // The servers' settings are unknown here. The statuses tell where Ingresses and Gateways are, with or without a pool.
    let virtual_address = find_shared_address(&ingresses.store().list());
    let config = Config { has_pool: true, virtual_address, ..Config::unpublished(informers) };

    let proxy = Arc::new(new_proxy(&config, stop));
    let listening = ListeningPorts::new(config.address, proxy.clone(), stop.clone());
    let recorder = Recorder::new(config.informers.client().clone(), "coracle-ingress", &config.node, stop);
    Ok(RouteController::new(config, ports, proxy, listening, watch::Sender::default(), recorder)?.survey().await)
}

fn find_shared_address(ingresses: &[Arc<Ingress>]) -> Option<IpAddr> {
    let own = ingresses.iter().filter(|ingress| !ingress.has_foreign_status());
    own.flat_map(|ingress| ingress.status.load_balancer.addresses()).flatten().next()
}

impl Config {
    /// The defaults of a gateway that no other component hears from.
    pub(crate) fn unpublished(informers: Informers) -> Self {
        Self {
            informers,
            address: Ipv4Addr::LOCALHOST.into(),
            node: String::new(),
            cluster_domain: "cluster.local".to_owned(),
            pod_ranges: Vec::new(),
            pod: None,
            has_pool: false,
            wants_load_balancer: false,
            virtual_address: None,
            trusted_proxies: crate::TrustedProxies::default(),
            nodes: None,
            is_on_agents: false,
            redirects_to_https: false,
            default_certificate: None,
            peers: reachability::Peers::default(),
            detour: None,
            has_routes: watch::Sender::default(),
            ports: watch::Sender::default(),
            acme: None,
            is_rehearsal: false,
            certificate_faults: watch::Sender::default(),
            closed_routes: watch::Sender::default(),
        }
    }
}
