//! The older Endpoints objects of services with a selector: one per service, for its first address family.
//! Follows `k8s.io/kubernetes/pkg/controller/endpoint`.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use client::{Api, Cached as _, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use families::Family;
use k8s_openapi::api::core::v1::{
    EndpointAddress, EndpointPort, EndpointSubset, Endpoints, Namespace, ObjectReference, Service,
};
use kube::api::{ObjectMeta, PostParams};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{HEADLESS, ResolvedPort, enqueue_services, is_headless, publishes_not_ready, selector};
use crate::pod::SlimPod;
use crate::selecting::ByLabel;
use crate::skeleton::{
    ControllerContext, ControllerTasks, Error, SyncResult, delete_uid, enqueue, ignore_not_found, is_already_exists,
    is_terminating,
};
use crate::template;

const NAME: &str = "endpoint";
const WORKERS: usize = 5;
const MANAGED_BY: &str = "endpoints.kubernetes.io/managed-by";
const MANAGER: &str = "endpoint-controller";
const OVER_CAPACITY: &str = "endpoints.kubernetes.io/over-capacity";
/// Maximum number of addresses in one object; it is marked if more were cut off.
const ADDRESSES_MAX: usize = 1000;
/// A write costs as much as the object is large. So the changes of a large Service share one: after a write, it pauses this
/// long for each pod. Proxies and DNS do not wait for it, as they read EndpointSlices.
const PAUSE_PER_POD: Duration = Duration::from_millis(1);
const PODS_WITHOUT_PAUSE: usize = 50;

struct EndpointsController {
    services: Store<Service>,
    pods: ByLabel,
    endpoints: Store<Endpoints>,
    /// For each deleted service, the UID of its Endpoints until those are gone too.
    abandoned: Mutex<HashMap<ObjectKey, String>>,
    namespaces: Store<Namespace>,
    pauses: Mutex<HashMap<ObjectKey, Instant>>,
    queue: WorkQueue<ObjectKey>,
    context: ControllerContext,
}

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let services = context.informers.get::<Service>(WatchScope::all());
    let pods = context.informers.get::<SlimPod>(WatchScope::all());
    let endpoints = context.informers.get::<Endpoints>(WatchScope::all());
    services.synced().await;
    pods.synced().await;
    endpoints.synced().await;
    let queue: WorkQueue<ObjectKey> = WorkQueue::new(NAME);
    let mut tasks = ControllerTasks::new();
    // They have the name of their service.
    tasks.feed(&endpoints, enqueue(&queue));
    tasks.feed(&pods, enqueue_services(&services.store(), &queue));
    let controller = Arc::new(EndpointsController {
        services: services.store(),
        pods: ByLabel::new(pods.store()),
        endpoints: endpoints.store(),
        abandoned: Mutex::default(),
        namespaces: context.informers.get(WatchScope::all()).store(),
        pauses: Mutex::default(),
        queue: queue.clone(),
        context: context.clone(),
    });
    tasks.feed_with(&services, &controller, |c, change| c.on_service(change));
    tasks.work_with(NAME, &queue, WORKERS, &controller, |c, key| async move { c.sync(key).await });
    tasks.run(&context).await
}

impl EndpointsController {
    fn on_service(&self, change: &ObjectChange<Service>) {
        if change.new.is_some() {
            self.abandoned.lock().remove(&change.key);
        } else if let Some(uid) = self.endpoints.get_key(&change.key).and_then(|it| it.metadata.uid.clone()) {
            self.abandoned.lock().insert(change.key.clone(), uid);
        }
        self.queue.add(change.key.clone());
    }

    /// What is left of the pause after the last write. The event of that write brings the sync that forgets it.
    fn pause(&self, key: &ObjectKey) -> Option<Duration> {
        let mut pauses = self.pauses.lock();
        let left = pauses.get(key)?.saturating_duration_since(Instant::now());
        if left.is_zero() {
            pauses.remove(key);
        }
        (!left.is_zero()).then_some(left)
    }

    async fn sync(&self, key: ObjectKey) -> SyncResult {
        if let Some(left) = self.pause(&key) {
            return Ok(Some(left));
        }
        let api: Api<Endpoints> = Api::namespaced(self.context.client.clone(), &key.namespace);
        let existing = self.endpoints.get_key(&key);
        let Some(service) = self.services.get_key(&key) else {
            // Endpoints that somebody else maintains go with their service, but may also come before it.
            let abandoned = self.abandoned.lock().get(&key).cloned();
            if let Some(existing) = existing.filter(|existing| is_ours(existing) || existing.metadata.uid == abandoned)
            {
                let uid = existing.metadata.uid.as_deref().unwrap_or("");
                ignore_not_found(api.delete(&key.name, &delete_uid(uid)).await)?;
            }
            if abandoned.is_some() {
                self.abandoned.lock().remove(&key);
            }
            return Ok(None);
        };
        if selector(&service).is_none() || super::is_ending(&service, &self.namespaces) {
            return Ok(None);
        }
        let pods = super::selected(&service, &self.pods);
        let (subsets, cut) = subsets(&service, &pods);
        let first = || ObjectMeta {
            name: Some(key.name.to_string()),
            namespace: Some(key.namespace.to_string()),
            ..ObjectMeta::default()
        };
        let metadata = existing.as_ref().map_or_else(first, |existing| existing.metadata.clone());
        let mut wanted = Endpoints { metadata, subsets: (!subsets.is_empty()).then_some(subsets) };
        wanted.metadata.labels = Some(labels(&service));
        let annotations = wanted.metadata.annotations.get_or_insert_default();
        if cut {
            annotations.insert(OVER_CAPACITY.into(), "truncated".into());
        } else {
            annotations.remove(OVER_CAPACITY);
        }
        if existing
            .as_ref()
            .is_some_and(|it| it.subsets == wanted.subsets && template::equal(&it.metadata, &wanted.metadata))
        {
            return Ok(None);
        }
        let outcome = match existing {
            Some(_) => api.replace(&key.name, &PostParams::default(), &wanted).unread().await,
            None => api.create(&PostParams::default(), &wanted).unread().await,
        };
        if outcome.is_ok() && pods.len() > PODS_WITHOUT_PAUSE {
            let pause = PAUSE_PER_POD * u32::try_from(pods.len().min(ADDRESSES_MAX)).unwrap_or(u32::MAX);
            self.pauses.lock().insert(key, Instant::now() + pause);
        }
        match outcome {
            Err(error) if is_terminating(&error) => Ok(None),
            Err(error) if is_already_exists(&error) => Err(Error::Wait("the cache does not show the object yet")),
            outcome => Ok(outcome.map(|()| None)?),
        }
    }
}

fn is_ours(endpoints: &Endpoints) -> bool {
    let labels = endpoints.metadata.labels.as_ref();
    labels.and_then(|labels| labels.get(MANAGED_BY)).is_some_and(|by| by == MANAGER)
}

fn labels(service: &Service) -> BTreeMap<String, String> {
    let mut labels = service.metadata.labels.clone().unwrap_or_default();
    labels.remove(HEADLESS);
    labels.insert(MANAGED_BY.into(), MANAGER.into());
    if is_headless(service) {
        labels.insert(HEADLESS.into(), String::new());
    }
    labels
}

/// Ready and unready addresses that serve the same ports, by address and UID. That keeps their order stable.
type Addresses<'a> = [BTreeMap<(&'a str, &'a str), &'a SlimPod>; 2];

/// The subsets, and whether addresses were cut off. Ports that are served by exactly the same addresses share a subset.
fn subsets(service: &Service, pods: &[Arc<SlimPod>]) -> (Vec<EndpointSubset>, bool) {
    let primary = super::families(service).first().copied();
    let has_no_ports = service.spec.as_ref().is_none_or(|spec| spec.ports.as_ref().is_none_or(Vec::is_empty));
    let mut by_port: BTreeMap<Option<ResolvedPort>, Addresses<'_>> = BTreeMap::new();
    for pod in pods.iter().filter(|pod| !pod.is_finished() && (!pod.is_deleting() || publishes_not_ready(service))) {
        let Some(ip) = pod.ips.iter().find(|ip| Some(Family::of_text(ip)) == primary) else { continue };
        let is_ready = pod.is_ready() || publishes_not_ready(service);
        let ports = super::ports(service, pod).into_iter().map(Some);
        for port in ports.chain((has_no_ports && is_headless(service)).then_some(None)) {
            by_port.entry(port).or_default()[usize::from(!is_ready)].insert((ip, &pod.uid), pod);
        }
    }
    let mut groups: Vec<(Vec<ResolvedPort>, Addresses<'_>)> = Vec::new();
    for (port, addresses) in by_port {
        let is_same = |other: &Addresses<'_>| other.iter().zip(&addresses).all(|(a, b)| a.keys().eq(b.keys()));
        match groups.iter_mut().find(|(_, other)| is_same(other)) {
            Some((ports, _)) => ports.extend(port),
            None => groups.push((port.into_iter().collect(), addresses)),
        }
    }
    let mut left = ADDRESSES_MAX;
    let mut cut = false;
    let subsets = groups.into_iter().map(|(ports, addresses)| {
        let [ready, not_ready] = addresses.map(|pods| {
            cut |= pods.len() > left;
            let kept = Vec::from_iter(pods.into_iter().take(left).map(|((ip, _), pod)| address(service, ip, pod)));
            left -= kept.len();
            kept
        });
        let port = |port: ResolvedPort| EndpointPort {
            name: (!port.name.is_empty()).then_some(port.name),
            port: port.port,
            protocol: Some(port.protocol),
            app_protocol: port.app_protocol,
        };
        let some = |list: Vec<EndpointAddress>| (!list.is_empty()).then_some(list);
        let ports: Vec<_> = ports.into_iter().map(port).collect();
        let ports = (!ports.is_empty()).then_some(ports);
        EndpointSubset { addresses: some(ready), not_ready_addresses: some(not_ready), ports }
    });
    // The server refuses a subset that has lost all its addresses.
    (subsets.filter(|subset| subset.addresses.is_some() || subset.not_ready_addresses.is_some()).collect(), cut)
}

fn address(service: &Service, ip: &str, pod: &SlimPod) -> EndpointAddress {
    let named = !pod.hostname.is_empty() && pod.subdomain == service.name();
    EndpointAddress {
        ip: ip.to_owned(),
        hostname: named.then(|| pod.hostname.to_string()),
        node_name: (!pod.node_name.is_empty()).then(|| pod.node_name.to_string()),
        target_ref: Some(ObjectReference {
            kind: Some("Pod".into()),
            namespace: Some(pod.namespace.to_string()),
            name: Some(pod.name.to_string()),
            uid: Some(pod.uid.to_string()),
            ..ObjectReference::default()
        }),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio::time::timeout;

    use super::*;
    use crate::fake::Fake;

    fn pod(name: &str, ready: bool, ports: &[(&str, i32)]) -> Arc<SlimPod> {
        let ports: Vec<_> =
            ports.iter().map(|(n, p)| json!({ "name": n, "containerPort": p, "protocol": "TCP" })).collect();
        let pod = json!({
            "metadata": { "name": name, "uid": name }, "spec": { "containers": [{ "ports": ports }] },
            "status": { "phase": "Running", "podIP": format!("10.0.0.{}", name.len()),
                "conditions": [{ "type": "Ready", "status": if ready { "True" } else { "False" } }] }
        });
        Arc::new(serde_json::from_value(pod).unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn changes_of_a_large_service_share_a_write_and_an_ending_namespace_gets_none() {
        let fake = Fake::new();
        for (plural, kind) in
            [("pods", "Pod"), ("services", "Service"), ("endpoints", "Endpoints"), ("namespaces", "Namespace")]
        {
            fake.serve("", "v1", plural, kind);
        }
        let add_pod = |number: u32| {
            let metadata = json!({ "namespace": "shop", "name": format!("web-{number}"), "labels": { "app": "web" } });
            let address = std::net::Ipv4Addr::from_bits(0x0a00_0000 + number);
            fake.put("/api/v1/pods", json!({ "metadata": metadata, "status": { "podIP": address } }));
        };
        (0..500).for_each(add_pod);
        let spec = json!({ "selector": { "app": "web" }, "ports": [{ "port": 80 }] });
        fake.put("/api/v1/services", json!({ "metadata": { "namespace": "shop", "name": "web" }, "spec": spec }));
        let mut running = std::pin::pin!(run(fake.context()));
        let mut pass = async |millis| assert!(timeout(Duration::from_millis(millis), &mut running).await.is_err());
        let writes = || {
            fake.requests().iter().filter(|request| request.starts_with("POST") || request.starts_with("PUT")).count()
        };

        for number in 500..520 {
            pass(10).await;
            add_pod(number);
        }
        pass(5000).await;
        let written = fake.get("/api/v1/endpoints", "shop/web").unwrap();
        assert_eq!((writes(), written["subsets"][0]["notReadyAddresses"].as_array().unwrap().len()), (2, 520));

        fake.put(
            "/api/v1/namespaces",
            json!({ "metadata": { "name": "shop", "deletionTimestamp": "2026-01-01T00:00:00Z" } }),
        );
        pass(10).await;
        fake.remove("/api/v1/pods", "shop/web-0");
        pass(5000).await;
        assert_eq!(writes(), 0, "since the last count");
    }

    #[test]
    fn ports_with_the_same_addresses_share_a_subset() {
        let service: Service = serde_json::from_value(json!({ "metadata": { "name": "s" }, "spec": { "ports": [
            { "name": "http", "port": 80, "targetPort": "http" }, { "name": "x", "port": 90, "targetPort": "x" },
            { "name": "y", "port": 91, "targetPort": 9 }] } }))
        .unwrap();
        let pods = [pod("a", true, &[("http", 8080), ("x", 1)]), pod("bb", false, &[("http", 8080), ("x", 2)])];
        let (subsets, cut) = subsets(&service, &pods);
        assert!(!cut);
        let shape: Vec<_> = subsets
            .iter()
            .map(|s| {
                let ips =
                    |l: &Option<Vec<EndpointAddress>>| l.iter().flatten().map(|a| a.ip.clone()).collect::<Vec<_>>();
                let ports: Vec<_> = s.ports.iter().flatten().map(|p| p.port).collect();
                (ports, ips(&s.addresses), ips(&s.not_ready_addresses))
            })
            .collect();
        let a = "10.0.0.1".to_owned();
        let b = "10.0.0.2".to_owned();
        assert_eq!(
            shape,
            [(vec![8080, 9], vec![a.clone()], vec![b.clone()]), (vec![1], vec![a], vec![]), (vec![2], vec![], vec![b]),]
        );
    }
}
