//! Finds node ports that several Services have, and gives all but one of them another port.
//!
//! Old stores and snapshots can have such duplicates. The repair runs at startup and, like upstream's, periodically. Every
//! server runs it; the claim lets only one of them change a Service.

use apimachinery::meta::{ObjectExt as _, object_mut};
use apimachinery::{ApiError, ApiResult};
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::Value;
use storage::{CompanionWrite, StoredObject, UpdateChange, UpdateOutcome};

use super::OwningService;
use super::fields::{families, ports_mut, spec};
use super::finding::RepairFinding;
use super::ports::{PortsInUse, candidates};
use super::repair::INTERVAL;
use crate::errors::flatten;
use crate::{Registry, forms};

const REPORTER: &str = "portallocator-repair-controller";
const SHARED: &str = "PortAlreadyAllocated";
const MOVED: &str = "PortReallocated";
const HEALTH_PORT: &str = "healthCheckNodePort";
/// Concurrent writes share a sync to disk.
const CLAIMS_AT_ONCE: usize = 64;

/// One of the Services that have the same port.
struct PortContender {
    stored: StoredObject,
    service: Value,
    holder: OwningService,
    right: PortPrecedence,
}

/// Why a Service should keep a port, strongest first. Among equals, the proxy prefers the first by namespace and name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PortPrecedence {
    /// It had the port alone before the other one came.
    Claim,
    /// The proxy sends the port's traffic only to a Service with ready endpoints.
    ReadyEndpoints,
    /// It gets the traffic when its pods are back.
    Endpoints,
    /// The revision of its creation.
    Age(u64),
}

impl Registry {
    /// Repairs the node ports at once, and then periodically.
    pub async fn keep_node_ports(&self) -> ApiResult<()> {
        loop {
            self.repair_node_ports().await?;
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Moves Services off the ports of others, and writes missing claims.
    pub async fn repair_node_ports(&self) -> ApiResult<()> {
        self.catch_up().await?;
        let ports = &self.services.ports;
        let shared = ports.read()?.holders.into_iter().filter(|(_, holders)| holders.len() > 1);
        for port in shared.map(|(port, _)| port).collect::<Vec<_>>() {
            self.repair_port(port).await?;
        }
        let in_use = &ports.read()?;
        let mut claims: Vec<BoxFuture<'_, ApiResult<()>>> = Vec::new();
        for (&port, holders) in &in_use.holders {
            let [only] = holders.as_slice() else { continue };
            let holder = OwningService::of_stored(only);
            if !ports.is_claimed_by(port, &holder) {
                claims.push(Box::pin(async move { ports.adopt(in_use, port, &holder).await }));
            }
        }
        stream::iter(claims).buffer_unordered(CLAIMS_AT_ONCE).try_collect().await
    }

    async fn repair_port(&self, port: u16) -> ApiResult<()> {
        loop {
            let in_use = self.services.ports.read()?;
            let rivals = self.rivals(&in_use, port);
            let free = candidates(&self.services.options).find(|port| in_use.is_free(*port));
            let (keeper, loser, free) = match (first_clash(&rivals, port), free) {
                (Some((keeper, loser)), Some(free)) => (keeper, loser, free),
                (clash, _) => {
                    self.tell_shared(&rivals, port, clash.is_some()).await;
                    return Ok(());
                }
            };
            let claim = |port, rival: &PortContender| self.services.ports.claim(&in_use, port, &rival.holder);
            if self.move_port(loser, port, free, vec![claim(port, keeper), claim(free, loser)]).await? {
                let note = format!(
                    "Port {port} was assigned to multiple services; {} keeps it, and {} now has port {free}",
                    keeper.holder, loser.holder
                );
                self.tell_about(loser, MOVED, note.clone()).await;
                self.tell_about(keeper, SHARED, note).await;
            }
        }
    }

    /// The Services that have `port`, with the strongest right first.
    fn rivals(&self, in_use: &PortsInUse, port: u16) -> Vec<PortContender> {
        let rival = |stored: &StoredObject| {
            let holder = OwningService::of_stored(stored);
            let service = stored.decode();
            let right = if self.services.ports.is_claimed_by(port, &holder) {
                PortPrecedence::Claim
            } else {
                self.right_by_traffic(&service, port).unwrap_or(PortPrecedence::Age(stored.create_revision().get()))
            };
            PortContender { stored: stored.clone(), service, holder, right }
        };
        let mut rivals: Vec<PortContender> = in_use.holders.get(&port).into_iter().flatten().map(rival).collect();
        rivals.sort_by(|one, other| (one.right, &one.holder).cmp(&(other.right, &other.holder)));
        rivals
    }

    /// `None` if the Service has no endpoints behind the node port.
    fn right_by_traffic(&self, service: &Value, port: u16) -> Option<PortPrecedence> {
        let is_behind = |target: &Value| entries(service, port).any(|own| own.str_at("name") == target.str_at("name"));
        let slices = self.read_all("discovery.k8s.io", "endpointslices", service.namespace());
        let own = slices
            .iter()
            .filter(|slice| slice.attributes().label("kubernetes.io/service-name") == Some(service.name()));
        let own: Vec<Value> =
            own.map(StoredObject::decode).filter(|slice| slice.array_at("ports").iter().any(is_behind)).collect();
        let right = |endpoint: &Value| {
            let condition = |path| endpoint.at(path).and_then(Value::as_bool);
            let serves = condition("conditions/ready") != Some(false) || condition("conditions/serving") == Some(true);
            if serves { PortPrecedence::ReadyEndpoints } else { PortPrecedence::Endpoints }
        };
        own.iter().flat_map(|slice| slice.array_at("endpoints")).map(right).min()
    }

    /// Returns false if the Service or a claim has changed since it was read. The write bypasses validation, because
    /// clients cannot change the port for health checks.
    async fn move_port(
        &self,
        rival: &PortContender,
        from: u16,
        to: u16,
        claims: Vec<CompanionWrite>,
    ) -> ApiResult<bool> {
        let row =
            self.built_in.resource("", "services").ok_or_else(|| ApiError::internal("services are not served"))?;
        let moved = forms::encode(row, &with_port(rival.service.clone(), from, to), None)?;
        let mut change = Some(UpdateChange::PutWith(moved, claims));
        let once = |current: Option<StoredObject>| {
            let is_same = current.is_some_and(|current| current.revision() == rival.stored.revision());
            let change = change.take().filter(|_| is_same).unwrap_or(UpdateChange::Keep);
            Box::pin(std::future::ready(Ok(change))) as BoxFuture<'_, _>
        };
        let outcome = self.storage.guaranteed_update(rival.stored.key(), once).await.map_err(flatten)?;
        Ok(matches!(outcome, UpdateOutcome::Put(_)))
    }

    /// Reports the Services that go on sharing a port.
    async fn tell_shared(&self, rivals: &[PortContender], port: u16, is_clash: bool) {
        let [first, others @ ..] = rivals else { return };
        let why = if is_clash {
            "the range is full, so free another port"
        } else {
            "both work, as they differ in protocol or address family, but please change one port"
        };
        for other in others {
            let note =
                format!("Port {port} was assigned to multiple services, {} and {}; {why}", first.holder, other.holder);
            self.tell_about(other, SHARED, note).await;
        }
    }

    async fn tell_about(&self, rival: &PortContender, reason: &'static str, note: String) {
        self.tell(RepairFinding { about: &rival.service, reporter: REPORTER, reason, action: "PortAllocation", note })
            .await;
    }
}

/// The first two Services that want the same packets: the one that keeps the port, and the one that loses it.
fn first_clash(rivals: &[PortContender], port: u16) -> Option<(&PortContender, &PortContender)> {
    let clash = |one: &Value, other: &Value| {
        protocols(one, port).any(|protocol| protocols(other, port).any(|same| same == protocol))
            && families(one).iter().any(|family| families(other).contains(family))
    };
    let mut pairs =
        rivals.iter().enumerate().flat_map(|(at, loser)| rivals[..at].iter().map(move |keeper| (keeper, loser)));
    pairs.find(|(keeper, loser)| clash(&keeper.service, &loser.service))
}

/// The entries of `spec.ports` with this node port.
fn entries(service: &Value, port: u16) -> impl Iterator<Item = &Value> {
    service.array_at("spec/ports").iter().filter(move |entry| entry.i64_at("nodePort") == Some(port.into()))
}

fn protocols(service: &Value, port: u16) -> impl Iterator<Item = &str> {
    let health = (service["spec"][HEALTH_PORT] == port).then_some("TCP");
    entries(service, port).map(|entry| entry.str_at("protocol")).chain(health)
}

fn with_port(mut service: Value, from: u16, to: u16) -> Value {
    for entry in ports_mut(&mut service).iter_mut().filter(|entry| entry["nodePort"] == from) {
        object_mut(entry).insert("nodePort".to_owned(), to.into());
    }
    if service["spec"][HEALTH_PORT] == from {
        spec(&mut service).insert(HEALTH_PORT.to_owned(), to.into());
    }
    service
}
