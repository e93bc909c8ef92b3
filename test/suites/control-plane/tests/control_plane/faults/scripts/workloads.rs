//! Workloads and the loops around them.

use serde_json::json;

use super::{CORE, NODES, PODS, Script, named, pod_spec, ready, template, workload};

const APPS: &str = "/apis/apps/v1/namespaces/CASE";
const BATCH: &str = "/apis/batch/v1/namespaces/CASE";

pub fn all() -> Vec<Script> {
    vec![
        replica_set(),
        replication_controller(),
        deployment(),
        stateful_set(),
        daemon_set(),
        job(),
        cron_job(),
        finished_job(),
        autoscaler(),
        budget(),
    ]
}

fn replica_set() -> Script {
    let sets = format!("{APPS}/replicasets");
    let set = format!("{sets}/web");
    Script::new("replicaset-controller")
        .create(&sets, named("web", workload(2)))
        .until(&set, json!({ "status": { "readyReplicas": 2 } }))
        .merge(&set, json!({ "spec": { "replicas": 1 } }))
        .until(&set, json!({ "status": { "replicas": 1, "readyReplicas": 1 } }))
        .until_count(PODS, 1, json!({ "status": { "phase": "Running" } }))
}

fn replication_controller() -> Script {
    let controllers = format!("{CORE}/replicationcontrollers");
    let spec = json!({ "replicas": 2, "selector": { "app": "web" }, "template": template() });
    Script::new("replication-controller")
        .create(&controllers, named("web", spec))
        .until(&format!("{controllers}/web"), json!({ "status": { "replicas": 2, "readyReplicas": 2 } }))
        .until_count(PODS, 2, json!({ "status": { "phase": "Running" } }))
}

fn deployment() -> Script {
    let deployments = format!("{APPS}/deployments");
    let deployment = format!("{deployments}/web");
    let image = json!({ "spec": { "template": { "spec": { "containers": [{ "name": "c", "image": "new" }] } } } });
    let done = json!({ "status": { "replicas": 2, "updatedReplicas": 2, "availableReplicas": 2 } });
    Script::new("deployment-controller")
        .create(&deployments, named("web", workload(2)))
        .until(&deployment, done.clone())
        .merge(&deployment, image)
        .until(&deployment, done)
        .until_count(PODS, 2, json!({ "spec": { "containers": [{ "image": "new" }] } }))
}

fn stateful_set() -> Script {
    let sets = format!("{APPS}/statefulsets");
    let set = format!("{sets}/web");
    let mut spec = workload(2);
    spec["serviceName"] = "web".into();
    let claim = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } });
    spec["volumeClaimTemplates"] = json!([named("data", claim)]);
    Script::new("statefulset-controller")
        .create(&sets, named("web", spec))
        .until(&set, json!({ "status": { "replicas": 2, "readyReplicas": 2 } }))
        .merge(&set, json!({ "spec": { "replicas": 1 } }))
        .until(&set, json!({ "status": { "replicas": 1, "currentReplicas": 1 } }))
        .until_count(PODS, 1, json!({ "metadata": { "name": "web-0" } }))
        .until_count(&format!("{CORE}/persistentvolumeclaims"), 2, json!({}))
}

fn daemon_set() -> Script {
    let sets = format!("{APPS}/daemonsets");
    let mut spec = workload(0);
    spec.as_object_mut().unwrap().remove("replicas");
    spec["template"]["spec"]["nodeSelector"] = json!({ "case": "CASE" });
    Script::new("daemonset-controller")
        .create(&sets, named("web", spec))
        .create(NODES, json!({ "metadata": { "name": "CASE", "labels": { "case": "CASE" } } }))
        .merge(&format!("{NODES}/CASE/status"), ready())
        .until(
            &format!("{sets}/web"),
            json!({ "status": { "desiredNumberScheduled": 1, "currentNumberScheduled": 1 } }),
        )
        .until_count(PODS, 1, json!({}))
        .delete(&format!("{NODES}/CASE"))
        .until(
            &format!("{sets}/web"),
            json!({ "status": { "desiredNumberScheduled": 0, "currentNumberScheduled": 0 } }),
        )
        .until_count(PODS, 0, json!({}))
}

fn job() -> Script {
    let jobs = format!("{BATCH}/jobs");
    let mut spec = pod_spec();
    spec["restartPolicy"] = "Never".into();
    let spec = json!({ "completions": 2, "parallelism": 1, "template": { "spec": spec } });
    Script::new("job-controller")
        .create(&jobs, named("sum", spec))
        .until(&format!("{jobs}/sum"), json!({ "status": { "succeeded": 2 } }))
        // Finalizers that were left would keep the pods.
        .delete(&format!("{jobs}/sum?propagationPolicy=Background"))
        .until_count(PODS, 0, json!({}))
}

/// The time of the last run has passed long ago.
fn cron_job() -> Script {
    let jobs = format!("{BATCH}/cronjobs");
    let mut spec = pod_spec();
    spec["restartPolicy"] = "Never".into();
    let job = json!({ "spec": { "template": { "spec": spec } } });
    let spec = json!({ "schedule": "0 0 1 1 *", "jobTemplate": job });
    Script::new("cronjob-controller")
        .create(&jobs, named("new-year", spec))
        .merge(&format!("{jobs}/new-year/status"), json!({ "status": { "lastScheduleTime": "2024-12-31T00:00:00Z" } }))
        .until_count(&format!("{BATCH}/jobs"), 1, json!({ "status": { "succeeded": 1 } }))
        .until(&format!("{jobs}/new-year"), json!({ "status": { "active": null } }))
}

fn finished_job() -> Script {
    let jobs = format!("{BATCH}/jobs");
    let mut spec = pod_spec();
    spec["restartPolicy"] = "Never".into();
    let spec = json!({ "ttlSecondsAfterFinished": 0, "template": { "spec": spec } });
    Script::new("ttl-after-finished-controller")
        .create(&jobs, named("sum", spec))
        .until_gone(&format!("{jobs}/sum"))
        .until_count(PODS, 0, json!({}))
}

/// Fewer pods than the minimum need no metrics.
fn autoscaler() -> Script {
    let scalers = "/apis/autoscaling/v2/namespaces/CASE/horizontalpodautoscalers";
    let set = format!("{APPS}/replicasets/web");
    let target = json!({ "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web" });
    Script::new("horizontal-pod-autoscaler")
        .create(scalers, named("web", json!({ "minReplicas": 3, "maxReplicas": 4, "scaleTargetRef": target })))
        .create(&format!("{APPS}/replicasets"), named("web", workload(1)))
        .until(&set, json!({ "status": { "readyReplicas": 3 } }))
        .until(&format!("{scalers}/web"), json!({ "status": { "observedGeneration": 1 } }))
}

fn budget() -> Script {
    let budgets = "/apis/policy/v1/namespaces/CASE/poddisruptionbudgets";
    let spec = json!({ "minAvailable": 1, "selector": { "matchLabels": { "app": "web" } } });
    Script::new("controllermanager")
        .create(budgets, named("web", spec))
        .create(&format!("{APPS}/replicasets"), named("web", workload(3)))
        .until(&format!("{budgets}/web"), json!({ "status": { "currentHealthy": 3, "disruptionsAllowed": 2 } }))
}
