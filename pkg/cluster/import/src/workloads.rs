//! Stops and starts the workloads of a cluster.

use std::collections::HashSet;
use std::time::Duration;

use addons::manifests::IMPORT_STARTED;
use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::{items, text};
use client::ObjectKey;
use export::controller_of;
use futures::future::LocalBoxFuture;
use serde_json::Value;
use workload_needs::{claims_of, pod_spec};

use crate::cluster::{Awaited, ClusterApi, describe, wait_for};
use crate::error::{ImportError, ImportProgress, Reporter};
use crate::inventory::{Inventory, ResourceType};
use crate::selection::{ObjectSelection, SYSTEM_PATH, annotation};
use crate::volumes::{self, has_labels, is_ready, pod_labels};
use crate::{managers, switch};

/// Databases may take minutes to stop, and the webhooks that judge other workloads to start.
const LIMIT: Duration = Duration::from_secs(600);
const WORKLOADS: [(&str, &str); 7] = [
    ("apps/v1", "deployments"),
    ("apps/v1", "statefulsets"),
    ("apps/v1", "daemonsets"),
    ("apps/v1", "replicasets"),
    ("v1", "replicationcontrollers"),
    ("batch/v1", "cronjobs"),
    ("batch/v1", "jobs"),
];
const BUILT_IN_CONTROLLERS: [&str; 5] = ["DaemonSet", "Job", "ReplicaSet", "ReplicationController", "StatefulSet"];
const CRDS: &str = "customresourcedefinitions";
const WEBHOOKS: [&str; 2] = ["mutatingwebhookconfigurations", "validatingwebhookconfigurations"];

async fn read(cluster: &ClusterApi, others: &[(&str, &str)]) -> Result<Inventory, ImportError> {
    let types = WORKLOADS.iter().chain(others).map(|(version, plural)| ResourceType::built_in(version, plural));
    let charts = ResourceType { is_custom: true, ..ResourceType::built_in("helm.cattle.io/v1", "helmcharts") };
    Inventory::of_types(cluster, types.chain([charts]).collect()).await
}

/// A Deployment copies its annotations to its ReplicaSets.
fn is_switched_by_owner(object: &Value) -> bool {
    object.kind() == "ReplicaSet" && controller_of(object).is_some_and(|owner| owner["kind"] == "Deployment")
}

fn judges_workloads(webhook: &Value) -> bool {
    let is_workload = |name: &str| {
        name.starts_with('*') || name.starts_with("pods") || WORKLOADS.iter().any(|(_, plural)| *plural == name)
    };
    let is_for_workloads = |rule: &Value| {
        items(&rule["apiGroups"]).iter().any(|group| ["", "*", "apps", "batch"].contains(&text(group)))
            && items(&rule["resources"]).iter().any(|name| is_workload(text(name)))
    };
    webhook["failurePolicy"] != "Ignore" && items(&webhook["rules"]).iter().any(is_for_workloads)
}

/// What must stop before the volumes can be copied, and before the same workloads can run elsewhere.
pub(crate) struct StopTargets<'a> {
    inventory: &'a Inventory,
    claims: HashSet<ObjectKey>,
}

impl<'a> StopTargets<'a> {
    pub fn new(inventory: &'a Inventory) -> Self {
        Self { inventory, claims: inventory.of("persistentvolumes").iter().filter_map(volumes::claim_of).collect() }
    }

    fn uses_claim(&self, object: &Value) -> bool {
        claims_of(pod_spec(object)).any(|name| self.claims.contains(&ObjectKey::new(object.namespace(), name)))
            || !object.array_at("spec/volumeClaimTemplates").is_empty()
    }

    /// Without such a webhook, nobody could stop or start the other workloads, or read the objects of some kinds.
    fn serves_needed_webhook(&self, workload: &Value) -> bool {
        let configurations = WEBHOOKS.iter().flat_map(|plural| self.inventory.of(plural));
        let admitting = configurations
            .flat_map(|configuration| items(&configuration["webhooks"]))
            .filter(|hook| judges_workloads(hook));
        let converting = self.inventory.of(CRDS).iter().map(|crd| &crd["spec"]["conversion"]["webhook"]);
        let references = admitting.chain(converting).map(|webhook| &webhook["clientConfig"]["service"]);
        let mut own = references.filter(|service| service["namespace"] == workload.namespace());
        own.any(|service| {
            let service = self.inventory.get("services", workload.namespace(), text(&service["name"]));
            service.is_some_and(|service| has_labels(pod_labels(workload), &service["spec"]["selector"]))
        })
    }

    /// DaemonSets keep the network and the address of the API, so they stop only if they use a volume.
    pub fn workloads(&self) -> Vec<(&'a ResourceType, &'a Value)> {
        let selection = ObjectSelection::new(self.inventory);
        let is_workload = |resource: &ResourceType| WORKLOADS.contains(&(&resource.api_version, &resource.plural));
        let all = self.inventory.all().filter(|(resource, object)| {
            is_workload(resource)
                && !is_switched_by_owner(object)
                && !export::is_finished(object)
                && !object.is_deleting()
        });
        let may_run = |object: &Value| {
            object.kind() == "DaemonSet" || selection.is_packaged(object) || self.serves_needed_webhook(object)
        };
        all.filter(|(_, object)| self.uses_claim(object) || !may_run(object)).collect()
    }

    /// Nobody can tell whether the pods of a lost node have ended, and its volumes cannot be read anyway.
    fn running_pods(&self) -> impl Iterator<Item = &'a Value> {
        let inventory = self.inventory;
        inventory.of("pods").iter().filter(move |pod| {
            !export::is_finished(pod) && inventory.get("nodes", "", pod.str_at("spec/nodeName")).is_some_and(is_ready)
        })
    }

    /// Nothing would bring them back, so the import does not delete them.
    pub fn bare_pods(&self) -> impl Iterator<Item = &'a Value> {
        self.running_pods().filter(|pod| controller_of(pod).is_none() && !pod.is_deleting() && self.uses_claim(pod))
    }
}

/// Applies a patch of [`switch`](mod@switch), and leaves the fields with their managers.
pub async fn switch(
    cluster: &ClusterApi,
    resource: &ResourceType,
    object: &Value,
    mut patch: Value,
) -> Result<(), ImportError> {
    let path = resource.path(object);
    patch["metadata"]["resourceVersion"] = object.resource_version().into();
    let switched = cluster.send("PATCH", &path, &patch).await?;
    managers::restore(cluster, &path, object, switched).await
}

/// Returns when no pod of a stopped workload is left, and none uses a claim. An operator may restart a workload
/// until its own pod is gone, so this looks again and again.
pub fn stop<'a>(cluster: &'a ClusterApi, report: Reporter<'a>) -> LocalBoxFuture<'a, Result<(), ImportError>> {
    Box::pin(async move {
        let webhooks = WEBHOOKS.map(|plural| ("admissionregistration.k8s.io/v1", plural));
        let others = ["pods", "nodes", "services", "persistentvolumes"].map(|plural| ("v1", plural));
        let crd_type = ResourceType::built_in("apiextensions.k8s.io/v1", CRDS);
        let mut crds = cluster.list(&crd_type.collection("")).await?;
        crds.iter_mut().for_each(|crd| crd["spec"]["versions"] = Value::Null);
        let mut stopped = HashSet::new();
        wait_for(LIMIT, async || {
            let mut inventory = read(cluster, &[&webhooks[..], &others].concat()).await?;
            inventory.resources.push((crd_type.clone(), crds.clone()));
            let missing = stop_more(cluster, &StopTargets::new(&inventory), &mut stopped).await?;
            missing
                .iter()
                .for_each(|missing| report(ImportProgress::Activity(format!("Stopping workloads: {missing}"))));
            Ok(missing.map_or(Awaited::Ready(()), Awaited::Pending))
        })
        .await?;
        report(ImportProgress::Done(format!("Stopped {} workloads.", stopped.len())));
        Ok(())
    })
}

/// Returns one thing that is still missing.
async fn stop_more(
    cluster: &ClusterApi,
    targets: &StopTargets<'_>,
    stopped: &mut HashSet<String>,
) -> Result<Option<String>, ImportError> {
    if let Some(pod) = targets.bare_pods().next() {
        return Err(ImportError::Blocked(format!(
            "the {} uses a volume and has no controller; delete it",
            describe(pod)
        )));
    }
    // While Argo CD or an operator runs, it could put the policy back that deletes the claims of a stopped StatefulSet.
    let (late, early): (Vec<_>, Vec<_>) =
        targets.workloads().into_iter().partition(|(_, workload)| switch::deletes_claims(workload));
    for workloads in [early, late] {
        let is_of_stopped = |pod: &&Value| workloads.iter().any(|(_, workload)| is_pod_of(pod, workload));
        let missing = stop_each(cluster, &workloads, stopped).await?;
        if let Some(missing) = missing.or_else(|| targets.running_pods().find(is_of_stopped).map(still_runs)) {
            return Ok(Some(missing));
        }
    }
    // All operators are gone now. Each makes its pods again when it starts.
    let users: Vec<_> = targets.running_pods().filter(|pod| targets.uses_claim(pod)).collect();
    for pod in users.iter().filter(|pod| is_of_operator(pod) && !pod.is_deleting()) {
        let options = serde_json::json!({"preconditions": {"uid": pod.uid()}});
        match cluster.send("DELETE", &ResourceType::built_in("v1", "pods").path(pod), &options).await {
            Err(error) if !matches!(error.code(), Some(404 | 409)) => return Err(error),
            _ => {}
        }
    }
    Ok(users.into_iter().next().map(still_runs))
}

fn still_runs(pod: &Value) -> String {
    format!("the {} still runs", describe(pod))
}

fn is_of_operator(pod: &Value) -> bool {
    controller_of(pod).is_some_and(|owner| !BUILT_IN_CONTROLLERS.contains(&text(&owner["kind"])))
}

/// A controller names its pods, ReplicaSets and Jobs after itself.
pub fn is_pod_of(pod: &Value, workload: &Value) -> bool {
    let is_named = controller_of(pod).is_some_and(|owner| text(&owner["name"]).starts_with(workload.name()));
    is_named
        && pod.namespace() == workload.namespace()
        && !is_of_operator(pod)
        && has_labels(&pod["metadata"]["labels"], pod_labels(workload))
}

/// Returns one that was still running.
async fn stop_each(
    cluster: &ClusterApi,
    workloads: &[(&ResourceType, &Value)],
    stopped: &mut HashSet<String>,
) -> Result<Option<String>, ImportError> {
    let mut missing = None;
    for (resource, workload) in workloads {
        let Some(patch) = switch::stop_patch(workload) else { continue };
        let cause = match switch(cluster, resource, workload, patch).await {
            Ok(()) => {
                stopped.insert(describe(workload));
                "is stopping".to_owned()
            }
            Err(error) if matches!(error.code(), Some(401 | 403) | None) => return Err(error),
            Err(error) => format!("cannot be stopped: {}", error.cause()),
        };
        missing = Some(format!("the {} {cause}", describe(workload)));
    }
    Ok(missing)
}

/// Undoes [`stop`] in the old cluster, and starts the imported workloads in the new one.
pub fn start<'a>(cluster: &'a ClusterApi, report: Reporter<'a>) -> LocalBoxFuture<'a, Result<(), ImportError>> {
    Box::pin(async move {
        let mut marked = cluster.list("/api/v1/persistentvolumeclaims").await?;
        marked.push(cluster.get(SYSTEM_PATH).await?);
        if let Some(object) = marked.iter().find(|object| volumes::is_incomplete(object)) {
            return Err(ImportError::Blocked(format!(
                "the import is incomplete; repeat it. To start anyway, remove the annotation {} from the {}",
                volumes::STATE,
                describe(object)
            )));
        }
        let mut count = 0;
        wait_for(LIMIT, async || {
            let mut missing = None;
            let inventory = read(cluster, &[("v1", "pods")]).await?;
            for (resource, object) in inventory.all().filter(|(_, object)| !is_switched_by_owner(object)) {
                let Some(patch) = switch::start_patch(object) else { continue };
                match switch(cluster, resource, object, patch).await {
                    Ok(()) => count += 1,
                    Err(error) if matches!(error.code(), Some(401) | None) => return Err(error),
                    // A webhook that judges it may be among the workloads that are just starting.
                    Err(error) => missing = Some(format!("the {} cannot start: {}", describe(object), error.cause())),
                }
            }
            missing
                .iter()
                .for_each(|missing| report(ImportProgress::Activity(format!("Starting workloads: {missing}"))));
            Ok(missing.map_or(Awaited::Ready(()), Awaited::Pending))
        })
        .await?;
        if marked.last().is_some_and(|system| annotation(system, volumes::STATE) == volumes::COMPLETE) {
            // A webhook that judges Namespaces may still be starting.
            wait_for(LIMIT, async || match volumes::set_state(cluster, SYSTEM_PATH, Some(IMPORT_STARTED)).await {
                Err(error) if error.code() == Some(500) => Ok(Awaited::Pending(error.cause())),
                outcome => outcome.map(Awaited::Ready),
            })
            .await?;
        }
        report(ImportProgress::Done(match count {
            0 => format!("No import has stopped a workload in {}.", cluster.name),
            count => format!("Started {count} workloads. `kubectl get pods -A` shows whether their pods become ready."),
        }));
        Ok(())
    })
}
