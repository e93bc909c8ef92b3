//! Maintains the addresses of all API servers in the endpoints of the `kubernetes` Service.
//!
//! With several servers, each renews a Lease `kube-system/apiserver-<name>` with its address. A Lease expires when
//! *this* process has seen it unchanged for too long, so clocks need not agree. A single server writes no Lease until
//! it sees that of another. A server judges others only while its own renewals succeed on time: after a freeze or a cut,
//! its copy of their Leases is old.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use apimachinery::ApiResult;
use apimachinery::meta::ObjectExt as _;
use futures::StreamExt as _;
use registry::{DeleteOptions, SelectionPredicate, WatchQuery};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::writer::LoopbackWriter;
use crate::state::{Config, ServerState};

pub const SERVICE: &str = "kubernetes";

const GROUP: &str = "coordination.k8s.io";
const NAMESPACE: &str = "kube-system";
const PREFIX: &str = "apiserver-";
/// Upstream's label for the Leases of API servers.
const LABEL: &str = "apiserver.kubernetes.io/identity";
const LABEL_VALUE: &str = "kube-apiserver";
/// Selects these Leases.
pub const SELECTOR: &str = "apiserver.kubernetes.io/identity=kube-apiserver";
const ADDRESS: &str = "coracle.io/address";
/// Upstream's lifetime of a server's endpoint.
const ALIVE: Duration = Duration::from_secs(15);
const RENEW: Duration = Duration::from_secs(5);
/// With a longer pause between two of its own renewals, this server may have missed those of others.
const PAUSE_MAX: Duration = Duration::from_secs(9);

/// The last observed change of a server's Lease.
#[derive(Clone, Debug, PartialEq, Eq)]
struct LeaseObservation {
    renewed: String,
    address: String,
    at: Instant,
}

/// The observed Leases of all servers.
#[derive(Default)]
struct LeaseObservations(BTreeMap<String, LeaseObservation>);

impl LeaseObservations {
    fn update(&mut self, leases: &[Value], now: Instant) {
        let seen: BTreeSet<&str> = leases.iter().map(|lease| lease.name()).collect();
        self.0.retain(|name, _| seen.contains(name.as_str()));
        for lease in leases {
            let renewed = lease.str_at("spec/renewTime");
            let known = self.0.get(lease.name()).is_some_and(|known| known.renewed == renewed);
            if !known {
                let address = address_of(lease).unwrap_or_default().to_owned();
                self.0.insert(
                    lease.name().to_owned(),
                    LeaseObservation { renewed: renewed.to_owned(), address, at: now },
                );
            }
        }
    }

    /// Gives all Leases their whole lifetime again if this server was out of touch since its renewal at `renewed`.
    fn excuse_pause(&mut self, renewed: Instant, now: Instant) {
        if now > renewed + PAUSE_MAX {
            self.0.values_mut().for_each(|seen| seen.at = now);
        }
    }

    /// Addresses of live servers other than `own`.
    fn alive<'a>(&'a self, own: &'a str, now: Instant) -> impl Iterator<Item = &'a str> {
        let others = self.0.iter().filter(move |(name, _)| name.as_str() != own);
        others.filter(move |(_, seen)| now < seen.at + ALIVE).map(|(_, seen)| seen.address.as_str())
    }

    /// Expired Leases.
    fn dead(&self, own: &str, now: Instant) -> Vec<String> {
        let others = self.0.iter().filter(|(name, _)| name.as_str() != own);
        others.filter(|(_, seen)| seen.at + ALIVE <= now).map(|(name, _)| name.clone()).collect()
    }

    /// When the next Lease may expire.
    fn next_end(&self, own: &str) -> Option<Instant> {
        self.0.iter().filter(|(name, _)| name.as_str() != own).map(|(_, seen)| seen.at + ALIVE).min()
    }
}

fn address_of(lease: &Value) -> Option<&str> {
    lease.annotations()?.get(ADDRESS)?.as_str().filter(|address| !address.is_empty())
}

fn leases(server: &ServerState) -> Vec<Value> {
    let stored = server.config.registry.read_all(GROUP, "leases", NAMESPACE);
    let ours = stored.iter().filter(|stored| stored.attributes().label(LABEL) == Some(LABEL_VALUE));
    ours.map(registry::StoredObject::decode).collect()
}

/// The addresses at startup: this server's own, and those in all existing Leases.
pub fn at_start(server: &ServerState) -> BTreeSet<String> {
    let leases = leases(server);
    let own = server.config.advertised().to_string();
    leases.iter().filter_map(address_of).map(str::to_owned).chain([own]).collect()
}

/// Watches the Leases of all servers, starting at the newest revision.
pub fn watch_leases(server: &ServerState) -> ApiResult<registry::Watch> {
    let writer = LoopbackWriter::of(server);
    let registry = writer.registry;
    let found = writer.found(GROUP, "leases")?;
    let selection = SelectionPredicate::parse(found.resource, SELECTOR, "")?;
    let query = WatchQuery { selection, resource_version: registry.revision().to_string(), ..WatchQuery::default() };
    registry.watch(found.resource, Some(NAMESPACE), query)
}

/// Maintains the endpoints until shutdown.
pub async fn run(server: Arc<ServerState>) -> ApiResult<()> {
    if server.config.advertised().is_loopback() {
        // Pods cannot reach a loopback address, and validation refuses it in Endpoints.
        server.shutdown.triggered().await;
        return Ok(());
    }
    let own = format!("{PREFIX}{}", server.config.name);
    let mut watch = watch_leases(&server)?;
    let mut moves = server.config.advertise_address.clone();
    let mut seen = LeaseObservations::default();
    let mut next_renewal = Instant::now();
    let mut renewed = Instant::now();
    loop {
        // Without a quorum, a write would only fail and delay the next attempt.
        server.readiness.becomes(true).await;
        let before = renewed;
        let several = server.config.one_of_several || leases(&server).iter().any(|lease| lease.name() != own);
        if several && Instant::now() >= next_renewal {
            next_renewal = Instant::now() + RENEW;
            renew(&server, &own).await?;
            renewed = Instant::now();
        }
        let now = Instant::now();
        seen.excuse_pause(before, now);
        seen.update(&leases(&server), now);
        for dead in seen.dead(&own, now) {
            tracing::warn!(lease = dead, "server has not renewed its lease; removing its address from the endpoints");
            remove(&server, &dead).await?;
        }
        let here = server.config.advertised().to_string();
        let addresses = seen.alive(&own, now).map(str::to_owned).chain([here]).collect();
        publish(&server, &addresses).await?;
        let wake = [several.then_some(next_renewal), seen.next_end(&own)].into_iter().flatten().min();
        let timer = async {
            match wake {
                Some(at) => tokio::time::sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            event = watch.next() => match event {
                Some(event) => drop(event?),
                None => return Ok(()),
            },
            () = timer => {}
            Ok(()) = moves.changed() => {}
        }
    }
}

/// Removes this server from the endpoints at shutdown, unless it is the only one.
pub async fn leave(server: &ServerState) -> ApiResult<()> {
    let own = format!("{PREFIX}{}", server.config.name);
    let leases = leases(server);
    let others = leases.iter().filter(|lease| lease.name() != own).filter_map(address_of);
    let others: BTreeSet<String> = others.map(str::to_owned).collect();
    if others.is_empty() || server.readiness.is_cut_off() {
        // Without other servers, an empty list would not help anyone. Without a quorum, the write would only wait.
        return Ok(());
    }
    remove(server, &own).await?;
    publish(server, &others).await
}

async fn renew(server: &ServerState, own: &str) -> ApiResult<()> {
    let now = apimachinery::time::now_micro();
    let object = json!({
        "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
        "metadata": {
            "name": own, "namespace": NAMESPACE, "labels": { LABEL: LABEL_VALUE },
            "annotations": { ADDRESS: server.config.advertised().to_string() },
        },
        "spec": {
            "holderIdentity": server.config.name, "leaseDurationSeconds": ALIVE.as_secs(), "renewTime": now,
        },
    });
    let writer = LoopbackWriter::of(server);
    writer.ensure(GROUP, "leases", object.clone()).await?;
    writer.replace_with_annotations(GROUP, "leases", object).await
}

async fn remove(server: &ServerState, name: &str) -> ApiResult<()> {
    let writer = LoopbackWriter::of(server);
    let object = json!({ "metadata": { "name": name, "namespace": NAMESPACE } });
    let call = writer.call(writer.found(GROUP, "leases")?, &object);
    match writer.registry.delete(&call, &DeleteOptions::default()).await {
        Err(error) if error.reason() != "NotFound" => Err(error),
        _ => Ok(()),
    }
}

/// Writes the endpoints if they have changed.
async fn publish(server: &ServerState, addresses: &BTreeSet<String>) -> ApiResult<()> {
    let slice = server.config.registry.read("discovery.k8s.io", "endpointslices", "default", "kubernetes");
    let published: BTreeSet<String> = slice.iter().flat_map(published_in).collect();
    if published == *addresses {
        return Ok(());
    }
    write(&LoopbackWriter::of(server), &server.config, addresses).await
}

fn published_in(slice: &Value) -> Vec<String> {
    let endpoints = slice.array_at("endpoints").iter();
    let addresses = endpoints.flat_map(|endpoint| endpoint.array_at("addresses").iter());
    addresses.filter_map(|address| address.as_str().map(str::to_owned)).collect()
}

/// Sets the endpoints of the `kubernetes` Service.
pub async fn write(writer: &LoopbackWriter<'_>, config: &Config, addresses: &BTreeSet<String>) -> ApiResult<()> {
    let port = json!([{ "name": "https", "port": config.secure_port, "protocol": "TCP" }]);
    let plain: Vec<Value> = addresses.iter().map(|address| json!({ "ip": address })).collect();
    writer
        .replace(
            "",
            "endpoints",
            json!({
                "apiVersion": "v1", "kind": "Endpoints",
                "metadata": {
                    "name": SERVICE, "namespace": "default",
                    "labels": { "endpointslice.kubernetes.io/skip-mirror": "true" },
                },
                "subsets": [{ "addresses": plain, "ports": port }],
            }),
        )
        .await?;
    let ready = |address| json!({ "addresses": [address], "conditions": { "ready": true } });
    writer
        .replace(
            "discovery.k8s.io",
            "endpointslices",
            json!({
                "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
                "metadata": {
                    "name": SERVICE, "namespace": "default", "labels": { "kubernetes.io/service-name": SERVICE },
                },
                "addressType": if config.advertised().is_ipv4() { "IPv4" } else { "IPv6" },
                "endpoints": addresses.iter().map(ready).collect::<Vec<_>>(),
                "ports": port,
            }),
        )
        .await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lease(name: &str, address: &str, renewed: &str) -> Value {
        json!({
            "metadata": { "name": name, "annotations": { ADDRESS: address } }, "spec": { "renewTime": renewed },
        })
    }

    #[test]
    fn a_server_expires_when_its_lease_stays_unchanged() {
        let start = Instant::now();
        let mut seen = LeaseObservations::default();
        let alive = |seen: &LeaseObservations, after: u64| {
            let now = start + Duration::from_secs(after);
            seen.alive("apiserver-a", now).map(str::to_owned).collect::<Vec<_>>()
        };
        // The clock of the other server does not matter.
        seen.update(&[lease("apiserver-a", "10.0.0.1", "x"), lease("apiserver-b", "10.0.0.2", "1999")], start);
        assert_eq!(alive(&seen, 14), ["10.0.0.2"]);
        assert_eq!(alive(&seen, 15), Vec::<String>::new());
        seen.update(&[lease("apiserver-b", "10.0.0.2", "2000")], start + Duration::from_secs(10));
        assert_eq!(alive(&seen, 24), ["10.0.0.2"]);
        assert_eq!(seen.next_end("apiserver-a"), Some(start + Duration::from_secs(25)));
        assert_eq!(seen.dead("apiserver-a", start + Duration::from_secs(25)), ["apiserver-b"]);
        assert!(seen.dead("apiserver-b", start + Duration::from_secs(99)).is_empty(), "its own lease does not matter");
        seen.update(&[], start);
        assert_eq!(seen.next_end("apiserver-a"), None);
    }

    #[test]
    fn a_thawed_server_does_not_take_the_others_for_dead() {
        let start = Instant::now();
        let mut seen = LeaseObservations::default();
        seen.update(&[lease("apiserver-b", "10.0.0.2", "x")], start);
        let thawed = start + 4 * ALIVE;
        seen.excuse_pause(start, thawed);
        assert!(seen.dead("apiserver-a", thawed).is_empty());
        seen.excuse_pause(thawed + ALIVE - RENEW, thawed + ALIVE);
        assert_eq!(seen.dead("apiserver-a", thawed + ALIVE), ["apiserver-b"]);
    }
}
