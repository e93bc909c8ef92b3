//! Checks whether the servers behind APIServices respond: when the APIService, its Service or its endpoints change, and
//! otherwise at upstream's interval.
//!
//! Every API server checks for itself, because they may reach different servers, and writes the result into the
//! APIService's status.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::ApiResult;
use apimachinery::meta::ObjectExt as _;
use component_base::backoff::Backoff;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use registry::{ObjectChange, Watch, WatchEvent, WriteCall, set_condition};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::api_services::{self, GROUP, PLURAL};
use super::availability_check::{AvailabilityVerdict, RemoteDiscovery, check};
use super::writer::LoopbackWriter;
use crate::catalogue::aggregation::RemoteApi;
use crate::state::{ServerState, metrics};

/// The interval for servers that respond, and the maximum for those that do not. Both are upstream's.
const INTERVAL: Duration = Duration::from_secs(30);
const FIRST_RETRY: Duration = Duration::from_millis(100);

/// A server, with the time of its next check.
struct ApiServiceSchedule {
    remote: RemoteApi,
    next: Instant,
    retry: Backoff,
    /// A check is running. Changes during the check cause another one.
    busy: bool,
}

type Running = FuturesUnordered<BoxFuture<'static, (RemoteApi, AvailabilityVerdict)>>;

/// Runs the checks until shutdown.
pub async fn run(server: Arc<ServerState>) -> ApiResult<()> {
    api_services::write(&server).await?;
    let writer = LoopbackWriter::of(&server);
    let mut registrations = writer.watch(GROUP, PLURAL)?;
    let mut known = BTreeMap::new();
    let mut running = Running::new();
    read(&server, &mut known);
    loop {
        // Services and endpoints change constantly, so they are only watched if there are aggregated servers.
        let mut backends = if known.is_empty() {
            None
        } else {
            Some((writer.watch("", "services")?, writer.watch("discovery.k8s.io", "endpointslices")?))
        };
        let had_any = !known.is_empty();
        while had_any != known.is_empty() {
            ask_due(&server, &mut known, &mut running);
            let next = known.values().filter(|one| !one.busy).map(|one| one.next).min();
            tokio::select! {
                event = registrations.next() => {
                    let Some(event) = event else { return Ok(()) };
                    if let WatchEvent::Change { object, .. } = event? {
                        note_change(&server, &mut known, &object.decode());
                    }
                }
                Some((remote, verdict)) = running.next() => settle(&server, &mut known, remote, verdict).await?,
                event = changed(&mut backends) => {
                    let Some((namespace, name)) = event? else { return Ok(()) };
                    for one in known.values_mut().filter(|one| is_behind(&one.remote, &namespace, &name)) {
                        one.next = Instant::now();
                    }
                }
                () = sleep_until(next) => {}
            }
        }
    }
}

fn is_behind(remote: &RemoteApi, namespace: &str, name: &str) -> bool {
    remote.service.str_at("name") == name && remote.service.str_at("namespace") == namespace
}

async fn sleep_until(next: Option<Instant>) {
    match next {
        Some(next) => tokio::time::sleep_until(next).await,
        None => std::future::pending().await,
    }
}

/// The next Service that changed, or whose endpoints did; `None` at the end of a watch.
async fn changed(backends: &mut Option<(Watch, Watch)>) -> ApiResult<Option<(String, String)>> {
    let Some((services, slices)) = backends else { return std::future::pending().await };
    loop {
        let (event, is_service) = tokio::select! {
            event = services.next() => (event, true),
            event = slices.next() => (event, false),
        };
        let Some(event) = event else { return Ok(None) };
        let WatchEvent::Change { object, .. } = event? else { continue };
        // Keys end with namespace and name.
        let mut parts = object.key().rsplit('/');
        let name = parts.next().unwrap_or_default();
        let namespace = parts.next().unwrap_or_default();
        let name = if is_service { Some(name) } else { object.attributes().label("kubernetes.io/service-name") };
        if let Some(name) = name {
            return Ok(Some((namespace.to_owned(), name.to_owned())));
        }
    }
}

fn note_change(server: &ServerState, known: &mut BTreeMap<String, ApiServiceSchedule>, object: &Value) {
    // Most events are about APIServices of this server.
    if !known.contains_key(object.name()) && RemoteApi::of(object).is_none() {
        return;
    }
    read(server, known);
    // Clients trust the status, so this server must not wait for its next retry if another one has succeeded.
    if let Some(one) = known.get_mut(object.name()).filter(|one| !one.remote.available)
        && RemoteApi::is_reached_by_any(object)
    {
        one.next = Instant::now();
    }
}

/// Updates `known` from the stored APIServices.
fn read(server: &ServerState, known: &mut BTreeMap<String, ApiServiceSchedule>) {
    let stored = server.config.registry.read_all(GROUP, PLURAL, "");
    let remotes: Vec<RemoteApi> = stored.iter().filter_map(|stored| RemoteApi::of(&stored.decode())).collect();
    for (name, _) in known.extract_if(.., |name, _| remotes.iter().all(|remote| remote.name != *name)) {
        metrics::set_available(&name, None);
    }
    for remote in remotes {
        match known.get_mut(&remote.name) {
            Some(one) if is_same(&one.remote, &remote) => {}
            Some(one) => {
                // As upstream, the last results hold until the next check ends.
                let RemoteApi { available, resources, document, foreign, .. } = one.remote.clone();
                one.remote = RemoteApi { available, resources, document, foreign, ..remote };
                one.next = Instant::now();
            }
            None => {
                let one = ApiServiceSchedule {
                    next: Instant::now(),
                    retry: Backoff::new(FIRST_RETRY, INTERVAL),
                    busy: false,
                    remote,
                };
                known.insert(one.remote.name.clone(), one);
            }
        }
    }
    publish(server, known);
}

/// Returns true if two versions of an APIService refer to the same server, ignoring results of checks.
fn is_same(one: &RemoteApi, other: &RemoteApi) -> bool {
    let bare = |remote: &RemoteApi| RemoteApi {
        available: false,
        resources: Value::Null,
        document: String::new(),
        foreign: None,
        ..remote.clone()
    };
    bare(one) == bare(other)
}

fn publish(server: &ServerState, known: &BTreeMap<String, ApiServiceSchedule>) {
    let remotes = known.values().map(|one| Arc::new(one.remote.clone())).collect();
    server.aggregation.publish(remotes);
}

fn ask_due(server: &Arc<ServerState>, known: &mut BTreeMap<String, ApiServiceSchedule>, running: &mut Running) {
    let now = Instant::now();
    for one in known.values_mut().filter(|one| !one.busy && one.next <= now) {
        one.busy = true;
        // Unless a change requires an earlier check.
        one.next = now + INTERVAL;
        let server = server.clone();
        let remote = one.remote.clone();
        let asked = async move {
            let verdict = check(&server, &remote).await;
            (remote, verdict)
        };
        running.push(asked.boxed());
    }
}

async fn settle(
    server: &ServerState,
    known: &mut BTreeMap<String, ApiServiceSchedule>,
    asked: RemoteApi,
    verdict: AvailabilityVerdict,
) -> ApiResult<()> {
    let Some(one) = known.get_mut(&asked.name) else { return Ok(()) };
    one.busy = false;
    if !is_same(&one.remote, &asked) {
        return Ok(());
    }
    let available = verdict.condition.str_at("status") == "True";
    if available {
        one.retry.reset();
    } else {
        one.next = one.next.min(Instant::now() + one.retry.next_delay());
    }
    one.remote.available = available;
    metrics::set_available(&asked.name, Some(available));
    if let Some(RemoteDiscovery { resources, document, foreign }) = verdict.served {
        (one.remote.resources, one.remote.document, one.remote.foreign) = (resources, document, foreign);
    }
    publish(server, known);
    write_condition(server, &asked.name, verdict.condition).await
}

/// Writes the result into the status if it has changed.
async fn write_condition(server: &ServerState, name: &str, condition: Value) -> ApiResult<()> {
    let writer = LoopbackWriter::of(server);
    let object = json!({ "metadata": { "name": name } });
    let call = WriteCall { subresource: "status", ..writer.call(writer.found(GROUP, PLURAL)?, &object) };
    let put = |mut current: Value| {
        set_condition(&mut current, condition.clone());
        Ok(current)
    };
    match writer.registry.update(&call, ObjectChange::Patch(&put)).await {
        // Deleted in the meantime.
        Err(error) if error.reason() == "NotFound" => Ok(()),
        other => other.map(drop),
    }
}
