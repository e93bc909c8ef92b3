//! The APIServices of this server's own group versions, so that clients find all group versions in one place.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use apimachinery::ApiResult;
use futures::{FutureExt as _, StreamExt as _};
use model::Resource;
use registry::{ObjectChange, StoredObject};
use serde_json::{Value, json};

use super::writer::{LoopbackWriter, Pending, all, unless_gone};
use crate::catalogue::aggregation::{CUSTOM_GROUP_PRIORITY, group_priority, version_priority};
use crate::state::ServerState;

pub const GROUP: &str = "apiregistration.k8s.io";
pub const PLURAL: &str = "apiservices";

/// Marks APIServices that the server maintains, at startup only or continuously. Others belong to users.
const LABEL: &str = "kube-aggregator.kubernetes.io/automanaged";
const AT_START: &str = "onstart";
const ALWAYS: &str = "true";

/// The priorities of each group and version: the least of the group, and that of the version.
type Wanted = BTreeMap<(&'static str, &'static str), (i64, i64)>;
/// The revisions of correct APIServices, which need not be decoded again.
type Right = HashSet<u64>;

fn want(wanted: &mut Wanted, resource: &Resource, priority: impl Fn(&str) -> (i64, i64)) {
    for version in &resource.versions {
        wanted.entry((resource.group, version.name)).or_insert_with(|| priority(version.name));
    }
}

fn spec_of((group, version): (&str, &str), (minimum, own): (i64, i64)) -> Value {
    json!({ "group": group, "version": version, "groupPriorityMinimum": minimum, "versionPriority": own })
}

/// Writes those of the built-in groups.
pub async fn write(server: &ServerState) -> ApiResult<()> {
    let mut wanted = Wanted::new();
    for resource in server.config.registry.built_in().all().iter().filter(|resource| resource.group != GROUP) {
        let group = resource.group;
        want(&mut wanted, resource, |version| (group_priority(group), version_priority(group, version)));
    }
    let stored = server.config.registry.read_all(GROUP, PLURAL, "");
    settle(server, AT_START, &stored, wanted, &mut Right::new()).await
}

/// Maintains those of custom groups until shutdown.
pub async fn run(server: Arc<ServerState>) -> ApiResult<()> {
    let registry = &server.config.registry;
    let mut registrations = LoopbackWriter::of(&server).watch(GROUP, PLURAL)?;
    let mut kinds = registry.kinds();
    let mut right = Right::new();
    loop {
        // Read before the catalogue: if an APIService is gone, its definition is then known to be gone too.
        let stored = registry.read_all(GROUP, PLURAL, "");
        let mut wanted = Wanted::new();
        let catalogue = server.definitions.catalogue(registry);
        for resource in catalogue.all().iter().filter(|resource| resource.form.is_some()) {
            want(&mut wanted, resource, |_| (CUSTOM_GROUP_PRIORITY, 100));
        }
        settle(&server, ALWAYS, &stored, wanted, &mut right).await?;
        tokio::select! {
            event = registrations.next() => match event {
                Some(event) => drop(event?),
                None => return Ok(()),
            },
            _ = kinds.changed() => {}
        }
        // One pass handles all pending changes.
        while let Some(Some(event)) = registrations.next().now_or_never() {
            event?;
        }
    }
}

/// Creates, updates and removes APIServices to match what is served. Those without the label belong to users, even if
/// they name another server for a group version of this one.
async fn settle(
    server: &ServerState,
    label: &str,
    stored: &[StoredObject],
    wanted: Wanted,
    right: &mut Right,
) -> ApiResult<()> {
    let before = std::mem::take(right);
    let mut wanted: BTreeMap<(&str, &str), _> = wanted;
    let is_ours = |kept: &str| kept == AT_START || kept == ALWAYS;
    let writer = LoopbackWriter::of(server);
    let mut writes: Vec<Pending<'_>> = Vec::new();
    for one in stored {
        let name = one.key().rsplit('/').next().unwrap_or_default();
        let kept = one.attributes().label(LABEL);
        let (version, group) = name.split_once('.').unwrap_or_default();
        let spec = wanted.remove(&(group, version)).map(|priorities| move || spec_of((group, version), priorities));
        let revision = one.revision().get();
        match spec {
            Some(spec)
                if !before.contains(&revision) && kept.is_some_and(is_ours) && one.decode()["spec"] != spec() =>
            {
                writes.push(Box::pin(mend(&writer, name, spec())));
            }
            Some(_) => _ = right.insert(revision),
            None if kept == Some(label) => writes.push(Box::pin(writer.remove(writer.found(GROUP, PLURAL)?, one))),
            _ => {}
        }
    }
    for ((group, version), priorities) in wanted {
        let (name, spec) = (format!("{version}.{group}"), spec_of((group, version), priorities));
        let object = json!({
            "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService",
            "metadata": { "name": name, "labels": { LABEL: label } }, "spec": spec,
        });
        writes.push(Box::pin(writer.ensure(GROUP, PLURAL, object)));
    }
    all(writes).await
}

async fn mend(writer: &LoopbackWriter<'_>, name: &str, spec: Value) -> ApiResult<()> {
    let object = json!({ "metadata": { "name": name } });
    let call = writer.call(writer.found(GROUP, PLURAL)?, &object);
    let put = |mut current: Value| {
        current["spec"] = spec.clone();
        Ok(current)
    };
    unless_gone(writer.registry.update(&call, ObjectChange::Patch(&put)).await.map(drop))
}
