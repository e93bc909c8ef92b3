//! A mistake in a HelmChart or in `coredns-custom` destroys nothing.

use serde_json::json;

use crate::lab::LabServer;

const CHARTS: &str = "/apis/helm.cattle.io/v1/namespaces/kube-system/helmcharts";

#[tokio::test]
async fn a_job_reinstalls_only_on_request_and_no_release_with_claims() {
    let lab = LabServer::start().await;
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let metadata = json!({"name": "data", "annotations": {"meta.helm.sh/release-name": "elsewhere"}});
    lab.send("POST", "/api/v1/namespaces/default/persistentvolumeclaims", json!({"metadata": metadata, "spec": spec}))
        .await;
    lab.until_shown(CHARTS, "HelmChartList").await;

    for (name, namespace, asked, given) in [
        ("plain", "default", None, "retry"),
        ("stateless", "empty", None, "retry"),
        ("asked", "empty", Some("reinstall"), "reinstall"),
        ("beside", "default", Some("reinstall"), "retry"),
        ("elsewhere", "empty", Some("reinstall"), "retry"),
        ("careful", "default", Some("abort"), "abort"),
    ] {
        let spec = json!({"chart": "web", "targetNamespace": namespace, "failurePolicy": asked});
        let chart =
            json!({"apiVersion": "helm.cattle.io/v1", "kind": "HelmChart", "metadata": {"name": name}, "spec": spec});
        lab.send("POST", CHARTS, chart).await;

        let job = format!("/apis/batch/v1/namespaces/kube-system/jobs/helm-install-{name}");
        lab.until_shown(&job, &json!({"name": "FAILURE_POLICY", "value": given}).to_string()).await;
    }
}

/// The test plays the image, the Job controller and the garbage collector.
#[tokio::test]
async fn a_retry_is_ready_only_when_its_release_is_deployed() {
    const JOB: &str = "/apis/batch/v1/namespaces/kube-system/jobs/helm-install-web";
    const READY: &str = r#""status":"True","type":"Ready""#;
    let lab = LabServer::start().await;
    lab.until_shown(CHARTS, "HelmChartList").await;
    let spec = json!({"chart": "web"});
    let chart =
        json!({"apiVersion": "helm.cattle.io/v1", "kind": "HelmChart", "metadata": {"name": "web"}, "spec": spec});
    lab.send("POST", CHARTS, chart).await;
    let complete = async |version: &str, status: &str| {
        lab.until_shown(JOB, "helm-unconfirmed").await;
        let labels = json!({"owner": "helm", "name": "web", "version": version, "status": status});
        let record = json!({"metadata": {"name": format!("web.v{version}"), "labels": labels}});
        lab.send("POST", "/api/v1/namespaces/kube-system/secrets", record).await;

        let conditions = ["SuccessCriteriaMet", "Complete"].map(|kind| json!({"type": kind, "status": "True"}));
        let time = "2026-01-01T00:00:00Z";
        let status = json!({"conditions": conditions, "startTime": time, "completionTime": time, "succeeded": 1});
        lab.send("PATCH", &format!("{JOB}/status"), json!({"status": status})).await;
    };

    // Version 0.6.0 has left such a Job, which would reinstall.
    lab.until_shown(JOB, "helm-unconfirmed").await;
    lab.send("PATCH", JOB, json!({"metadata": {"annotations": {"coracle.io/helm-unconfirmed": null}}})).await;
    lab.until_shown(JOB, "deletionTimestamp").await;
    lab.send("PATCH", JOB, json!({"metadata": {"finalizers": null}})).await;

    complete("9", "failed").await;
    lab.until_shown(JOB, "deletionTimestamp").await;
    assert!(!lab.find(CHARTS).await.unwrap().to_string().contains(READY));
    lab.send("PATCH", JOB, json!({"metadata": {"finalizers": null}})).await;

    complete("10", "deployed").await;
    lab.until_shown(CHARTS, READY).await;

    // The complete Job stays, because no garbage collector runs.
    lab.send("PATCH", &format!("{CHARTS}/web"), json!({"spec": {"version": "2"}})).await;
    lab.until_shown(CHARTS, "Job not complete").await;
}

#[tokio::test]
async fn the_writer_of_an_unknown_dns_rule_is_warned() {
    const MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";
    let path = format!("{MAPS}/coredns-custom");
    let map = |text: &str| json!({"metadata": {"name": "coredns-custom"}, "data": {"a.override": text}});
    let lab = LabServer::start().await;
    lab.send("POST", MAPS, map("rewrite name a b")).await;

    let request = http::Request::put(&path).header("content-type", "application/json");
    let response = lab.client.send(request.body(map("whoami").to_string().into_bytes().into()).unwrap()).await.unwrap();
    assert!(response.headers()["warning"].to_str().unwrap().contains("a.override keeps its earlier rules"));

    let mended = lab.send("PATCH", &path, map("log")).await;
    assert!(!mended["metadata"]["annotations"].to_string().contains("rewrite"), "{mended}");
}
