//! Workloads are resized, rolled out, robbed of pods, deleted and created again. The StatefulSet's pods have permits.

use anyhow::{Context as _, Result, ensure};
use apimachinery::meta::ObjectExt as _;
use serde_json::{Value, json};

use super::objects::{describe, ensure_status, ensure_working, pod_spec, workload};
use super::user::{Checked, NODES, User};

/// Each workload is named after its kind.
const KINDS: [&str; 3] = ["daemonsets", "deployments", "statefulsets"];
/// The nodes with this label do not run the DaemonSet.
const NO_DAEMON: &str = "no-daemon";

pub async fn begin(user: &User<'_>) -> Result<()> {
    create(user, "deployments", 2).await?;
    create(user, "statefulsets", 3).await
}

async fn create(user: &User<'_>, plural: &str, size: usize) -> Result<()> {
    let mut object = workload(plural, size);
    let spec = &mut object["spec"];
    match plural {
        "daemonsets" => {
            let terms = json!([{ "matchExpressions": [{ "key": NO_DAEMON, "operator": "DoesNotExist" }] }]);
            let required = json!({ "requiredDuringSchedulingIgnoredDuringExecution": { "nodeSelectorTerms": terms } });
            spec["template"]["spec"]["affinity"] = json!({ "nodeAffinity": required });
            spec.as_object_mut().and_then(|spec| spec.remove("replicas"));
        }
        "deployments" => spec["strategy"]["type"] = user.one_of(&["RollingUpdate", "Recreate"]).into(),
        _ => {
            spec["podManagementPolicy"] = user.one_of(&["OrderedReady", "Parallel", "Parallel"]).into();
            spec["template"]["metadata"]["annotations"] = json!({ failover::choice::ANNOTATION: "permit" });
        }
    }
    user.add(plural, &object).await
}

pub async fn step(user: &User<'_>) -> Result<()> {
    let plural = user.one_of(&KINDS);
    let (path, size) = (format!("{plural}/{plural}"), user.below(4).max(usize::from(plural == "statefulsets")));
    if user.find(&path).await?.is_none() {
        return create(user, plural, size).await;
    }

    let template = json!({ "spec": pod_spec(user.one_of(&["v0", "v1", "v2"])) });
    match user.below(7) {
        0 | 1 if plural == "daemonsets" => relabel_node(user).await,
        0 | 1 => user.merge(&path, &json!({ "spec": { "replicas": size } })).await,
        2 | 3 => user.merge(&path, &json!({ "spec": { "template": template } })).await,
        4 | 5 => user.delete_any("pods").await,
        _ => user.delete_with(&path, user.one_of(&["Background", "Foreground"])).await,
    }
}

async fn relabel_node(user: &User<'_>) -> Result<()> {
    let node = crate::host::name_of(user.one_of(&crate::host::NODES));
    let labels = json!({ NO_DAEMON: user.one_of(&[Some("yes"), None]) });
    user.merge(&format!("{NODES}/{node}"), &json!({ "metadata": { "labels": labels } })).await
}

pub async fn check(user: &User<'_>) -> Result<Checked> {
    let mut has_one = false;
    for plural in KINDS {
        if let Some(object) = user.list_settled(plural).await?.pop() {
            check_workload(user, plural, &object).await.context(plural)?;
            has_one = true;
            continue;
        }
        for dependents in ["replicasets", "controllerrevisions", "pods"] {
            user.ensure_none(&format!("{dependents}?labelSelector=app%3D{plural}")).await?;
        }
    }
    Ok(Checked::something_if(has_one))
}

async fn check_workload(user: &User<'_>, plural: &str, object: &Value) -> Result<()> {
    let (size, counts) = if plural == "daemonsets" {
        let nodes = user.list(&format!("{NODES}?labelSelector=%21{NO_DAEMON}")).await?;
        (nodes.len(), ["desiredNumberScheduled", "updatedNumberScheduled", "numberAvailable"])
    } else {
        let replicas = usize::try_from(object.i64_at("spec/replicas").unwrap_or(0))?;
        (replicas, ["replicas", "updatedReplicas", "availableReplicas"])
    };

    let pods = user.list(&format!("pods?labelSelector=app%3D{plural}")).await?;
    ensure_working(&pods, size)?;
    let image = image_of(&object["spec"]["template"]);
    ensure!(pods.iter().all(|pod| image_of(pod) == image), "the image should be {image}: {}", describe(&pods));

    ensure!(object["status"]["observedGeneration"] == object.generation(), "it is behind: {}", object["status"]);
    ensure_status(object, &counts.map(|member| (member, size)))
}

fn image_of(pod: &Value) -> &Value {
    &pod["spec"]["containers"][0]["image"]
}
