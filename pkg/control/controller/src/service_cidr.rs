//! Protects a ServiceCIDR while a Service has an address that no other range covers, and reports whether it is ready
//! (KEP-1880). Follows `k8s.io/kubernetes/pkg/controller/servicecidrs`.
//!
//! Whether a range may be deleted is checked with repeated live requests, because that is rarer than a cache of all
//! addresses would be worth.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::stored_time::credible;
use client::{Api, ObjectKey, Store, WatchScope, WorkQueue};
use ipnet::IpNet;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::networking::v1::{IPAddress, ServiceCIDR, ServiceCIDRStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::api::{ListParams, PostParams};

use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult, enqueue, ignore_not_found};

const NAME: &str = "service-cidrs-controller";
const FINALIZER: &str = "networking.k8s.io/service-cidr-finalizer";
const READY: &str = "Ready";
/// Selects the addresses of Services, not those created manually.
const MANAGED: &str = "ipaddress.kubernetes.io/managed-by=ipallocator.k8s.io";
/// How long servers that allocate addresses may take to notice that a range is being deleted.
const GRACE: SignedDuration = SignedDuration::from_secs(10);
/// Delay before a range that has to stay is checked again.
const BLOCKED: Duration = Duration::from_secs(5);

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let ranges = context.informers.get::<ServiceCIDR>(WatchScope::all());
    ranges.synced().await;
    let queue: WorkQueue<ObjectKey> = WorkQueue::new(NAME);
    let mut tasks = ControllerTasks::new();
    tasks.feed(&ranges, enqueue(&queue));
    let shared = Arc::new((context.clone(), ranges.store()));
    tasks.work_with(NAME, &queue, 1, &shared, |shared, key: ObjectKey| async move {
        sync(&shared.0, &shared.1, &key.name).await
    });
    tasks.run(&context).await
}

/// What to do with a range.
#[derive(Debug, PartialEq)]
enum ServiceCidrStep {
    Nothing,
    AddFinalizer,
    /// Sets the Ready condition: status, reason and message.
    Report(&'static str, &'static str, &'static str),
    /// Checks again after this time.
    Wait(Duration),
    RemoveFinalizer,
}

async fn sync(context: &ControllerContext, ranges: &Store<ServiceCIDR>, name: &str) -> SyncResult {
    let Some(range) = ranges.get("", name) else { return Ok(None) };
    let api: Api<ServiceCIDR> = Api::all(context.client.clone());
    let step = if range.metadata.deletion_timestamp.is_some() && is_protected(&range) {
        // Read live, because the cache may not know the newest objects.
        let all = api.list(&ListParams::default()).await?.items;
        let addresses: Api<IPAddress> = Api::all(context.client.clone());
        let addresses = addresses.list(&ListParams::default().labels(MANAGED)).await?.items;
        let names = addresses.iter().filter_map(|address| address.metadata.name.as_deref());
        let addresses: Vec<IpAddr> = names.filter_map(|name| name.parse().ok()).collect();
        step_of_deleted(&range, may_go(&range, &all, &addresses), context.now())
    } else {
        step_of_kept(&range)
    };
    let mut wanted = (*range).clone();
    match step {
        ServiceCidrStep::Nothing => return Ok(None),
        ServiceCidrStep::Wait(time) => return Ok(Some(time)),
        ServiceCidrStep::AddFinalizer => wanted.metadata.finalizers.get_or_insert_default().push(FINALIZER.to_owned()),
        ServiceCidrStep::RemoveFinalizer => {
            wanted.metadata.finalizers.get_or_insert_default().retain(|one| one != FINALIZER)
        }
        ServiceCidrStep::Report(status, reason, message) => {
            wanted.status = Some(with_condition(wanted.status, status, reason, message));
            ignore_not_found(api.replace_status(name, &PostParams::default(), &wanted).unread().await)?;
            return Ok((status == "False").then_some(BLOCKED));
        }
    }
    ignore_not_found(api.replace(name, &PostParams::default(), &wanted).unread().await)?;
    Ok(None)
}

fn is_protected(range: &ServiceCIDR) -> bool {
    range.metadata.finalizers.iter().flatten().any(|finalizer| finalizer == FINALIZER)
}

/// The step for a range that is not being deleted, or not held by this controller.
fn step_of_kept(range: &ServiceCIDR) -> ServiceCidrStep {
    if range.metadata.deletion_timestamp.is_some() {
        ServiceCidrStep::Nothing
    } else if !is_protected(range) {
        ServiceCidrStep::AddFinalizer
    } else if ready(range).is_some_and(|condition| condition.status == "True") {
        ServiceCidrStep::Nothing
    } else {
        ServiceCidrStep::Report("True", "", "Kubernetes Service CIDR is ready")
    }
}

fn step_of_deleted(range: &ServiceCIDR, may_go: bool, now: Timestamp) -> ServiceCidrStep {
    if !may_go {
        let told = ready(range).is_some_and(|condition| condition.status == "False");
        let why =
            "There are still IPAddresses referencing the ServiceCIDR, please remove them or create a new ServiceCIDR";
        return if told {
            ServiceCidrStep::Wait(BLOCKED)
        } else {
            ServiceCidrStep::Report("False", "Terminating", why)
        };
    }
    let deleted = range.metadata.deletion_timestamp.as_ref().map_or(now, |time| time.0);
    match Duration::try_from(GRACE - now.duration_since(credible(deleted, now))) {
        Ok(left) if !left.is_zero() => ServiceCidrStep::Wait(left),
        _ => ServiceCidrStep::RemoveFinalizer,
    }
}

fn ready(range: &ServiceCIDR) -> Option<&Condition> {
    range.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == READY)
}

fn with_condition(status: Option<ServiceCIDRStatus>, value: &str, reason: &str, message: &str) -> ServiceCIDRStatus {
    let mut status = status.unwrap_or_default();
    let conditions = status.conditions.get_or_insert_default();
    conditions.retain(|condition| condition.type_ != READY);
    conditions.push(Condition {
        type_: READY.to_owned(),
        status: value.to_owned(),
        reason: reason.to_owned(),
        message: message.to_owned(),
        last_transition_time: Time(Timestamp::now()),
        observed_generation: None,
    });
    status
}

/// Whether every address in `range` is also covered by another range.
fn may_go(range: &ServiceCIDR, all: &[ServiceCIDR], addresses: &[IpAddr]) -> bool {
    let others: Vec<IpNet> =
        all.iter().filter(|other| other.metadata.name != range.metadata.name).flat_map(networks).collect();
    let is_within_others = networks(range).all(|mine| others.iter().any(|other| other.contains(&mine)));
    is_within_others
        || !networks(range).any(|mine| {
            let is_orphan = |address: &&IpAddr| !others.iter().any(|other| has_host(*other, **address));
            addresses.iter().filter(|address| has_host(mine, **address)).any(|address| is_orphan(&address))
        })
}

fn networks(range: &ServiceCIDR) -> impl Iterator<Item = IpNet> + '_ {
    let texts = range.spec.iter().flat_map(|spec| spec.cidrs.iter().flatten());
    texts.filter_map(|text| text.parse().ok())
}

/// Whether the range can provide this address: neither the network address nor, for IPv4, the broadcast address.
fn has_host(range: IpNet, address: IpAddr) -> bool {
    let is_last = address.is_ipv4() && range.broadcast() == address;
    range.contains(&address) && range.network() != address && !is_last
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn range(name: &str, cidrs: &[&str]) -> ServiceCIDR {
        serde_json::from_value(json!({ "metadata": { "name": name }, "spec": { "cidrs": cidrs } })).unwrap()
    }

    #[test]
    fn a_range_may_go_when_every_address_in_it_has_another() {
        type Texts = &'static [&'static str];
        let cases: [(Texts, &[Texts], Texts, bool); 10] = [
            (&["10.0.0.0/24"], &[], &[], true),
            (&["10.0.0.0/24"], &[], &["10.0.0.7"], false),
            (&["10.0.0.0/24"], &[], &["10.1.0.7", "fd00::7"], true),
            (&["10.0.0.0/24"], &[&["10.0.0.0/16"]], &["10.0.0.7"], true),
            (&["10.0.0.0/24"], &[&["10.0.0.0/24"]], &["10.0.0.7"], true),
            (&["10.0.0.0/24"], &[&["10.0.0.0/28"]], &["10.0.0.7"], true),
            (&["10.0.0.0/24"], &[&["10.0.0.0/28"]], &["10.0.0.7", "10.0.0.70"], false),
            // The other range does not provide its last address.
            (&["10.0.0.0/24"], &[&["10.0.0.0/28"]], &["10.0.0.15"], false),
            (&["10.0.0.0/24", "fd00::/112"], &[&["10.0.0.0/16"]], &["10.0.0.7"], true),
            (&["10.0.0.0/24", "fd00::/112"], &[&["10.0.0.0/16"]], &["fd00::7"], false),
        ];
        for (mine, others, addresses, goes) in cases {
            let mine = range("mine", mine);
            let mut all = vec![mine.clone()];
            all.extend(others.iter().enumerate().map(|(n, cidrs)| range(&format!("other-{n}"), cidrs)));
            let parsed: Vec<IpAddr> = addresses.iter().map(|text| text.parse().unwrap()).collect();
            assert_eq!(may_go(&mine, &all, &parsed), goes, "{mine:?} {others:?} {addresses:?}");
        }
    }

    #[test]
    fn a_range_is_protected_then_ready_and_goes_after_a_while_when_it_may() {
        let now: Timestamp = "2026-01-01T00:00:30Z".parse().unwrap();
        let ready = |status: &str| {
            json!({ "conditions": [{
                "type": "Ready", "status": status, "reason": "", "message": "",
                "lastTransitionTime": "2026-01-01T00:00:00Z",
            }] })
        };
        let told =
            "There are still IPAddresses referencing the ServiceCIDR, please remove them or create a new ServiceCIDR";
        for (deleted, finalizers, status, may_go, step) in [
            (None, json!([]), json!({}), true, ServiceCidrStep::AddFinalizer),
            (
                None,
                json!([FINALIZER]),
                json!({}),
                true,
                ServiceCidrStep::Report("True", "", "Kubernetes Service CIDR is ready"),
            ),
            (
                None,
                json!([FINALIZER]),
                ready("False"),
                true,
                ServiceCidrStep::Report("True", "", "Kubernetes Service CIDR is ready"),
            ),
            (None, json!([FINALIZER]), ready("True"), true, ServiceCidrStep::Nothing),
            (Some("2026-01-01T00:00:00Z"), json!(["x"]), ready("True"), true, ServiceCidrStep::Nothing),
            (
                Some("2026-01-01T00:00:00Z"),
                json!([FINALIZER]),
                ready("True"),
                false,
                ServiceCidrStep::Report("False", "Terminating", told),
            ),
            (Some("2026-01-01T00:00:00Z"), json!([FINALIZER]), ready("False"), false, ServiceCidrStep::Wait(BLOCKED)),
            (
                Some("2026-01-01T00:00:26Z"),
                json!([FINALIZER]),
                ready("True"),
                true,
                ServiceCidrStep::Wait(Duration::from_secs(6)),
            ),
            (Some("2026-01-01T00:00:20Z"), json!([FINALIZER]), ready("True"), true, ServiceCidrStep::RemoveFinalizer),
            (Some("2026-01-01T00:00:00Z"), json!([FINALIZER]), ready("False"), true, ServiceCidrStep::RemoveFinalizer),
        ] {
            let mut object = json!({
                "metadata": { "name": "r", "finalizers": finalizers }, "spec": { "cidrs": [] }, "status": status,
            });
            if let Some(deleted) = deleted {
                object["metadata"]["deletionTimestamp"] = Value::from(deleted);
            }
            let range: ServiceCIDR = serde_json::from_value(object.clone()).unwrap();
            let taken = if deleted.is_some() && is_protected(&range) {
                step_of_deleted(&range, may_go, now)
            } else {
                step_of_kept(&range)
            };
            assert_eq!(taken, step, "{object}");
        }
    }

    #[test]
    fn the_condition_takes_the_place_of_the_one_before() {
        let before = with_condition(None, "True", "", "a");
        let after = with_condition(Some(before), "False", "Terminating", "b");
        let all: Vec<_> = after.conditions.iter().flatten().map(|c| (&*c.status, &*c.reason, &*c.message)).collect();
        assert_eq!(all, [("False", "Terminating", "b")]);
    }
}
