//! Odd inputs for which `test/suites/upstream/api-twin` showed the answer of kube-apiserver.

use serde_json::{Value, json};

use crate::testing::{check_create, check_defaults, create_errors, created, defaulted, row};

#[test]
fn an_empty_text_is_not_a_missing_field() {
    let class = json!({"metadata": {"name": "a"}, "preemptionPolicy": ""});
    let priorities = row("scheduling.k8s.io", "priorityclasses");
    check_create(priorities, &class, &[("", &["preemptionPolicy: Required value"])]);
    check_defaults(priorities, &class, &[("", "value = 0")]);
    let policy = json!({"metadata": {"name": "a"}, "spec": {"ingress": [{"ports": [{"protocol": ""}]}]}});
    assert_eq!(create_errors(row("networking.k8s.io", "networkpolicies"), policy).len(), 1);
    let storage = json!({"metadata": {"name": "a"}, "provisioner": "a.io/b", "reclaimPolicy": ""});
    check_create(row("storage.k8s.io", "storageclasses"), &storage, &[("", &[])]);
}

#[test]
fn a_job_without_labels_gets_the_generated_ones() {
    let labels = |own: Value| {
        let template = json!({"metadata": {"labels": {"app": "a"}}});
        let job = json!({"metadata": {"name": "j", "labels": own}, "spec": {"template": template}});
        created(row("batch", "jobs"), job)["metadata"]["labels"].take()
    };
    let generated = labels(json!({}));
    assert_eq!((&generated["app"], &generated["job-name"]), (&json!("a"), &json!("j")));
    assert_eq!(labels(json!({"app": "a"})), json!({"app": "a"}));
}

#[test]
fn the_old_field_for_a_source_knows_two_kinds() {
    let spec = |spec: Value| created(row("", "persistentvolumeclaims"), json!({"spec": spec}))["spec"].take();
    let book = json!({"apiGroup": "a.io", "kind": "Book", "name": "b"});
    assert_eq!(spec(json!({"dataSource": book})), json!({"volumeMode": "Filesystem"}));
    assert_eq!(spec(json!({"dataSourceRef": book}))["dataSource"], book);
    let claim = json!({"kind": "PersistentVolumeClaim", "name": "b"});
    assert_eq!(spec(json!({"dataSource": claim}))["dataSourceRef"], claim);
}

#[test]
fn annotations_for_init_containers_are_dropped() {
    let pod = json!({"metadata": {"annotations": {"pod.beta.kubernetes.io/init-containers": "[]"}}});
    assert_eq!(defaulted(row("", "pods"), pod)["metadata"], json!({}));
}

#[test]
fn the_beta_version_of_certificates_is_served_on_request() {
    let versions = |wanted: &[String]| -> Vec<&str> {
        let resources = crate::resources_with(wanted);
        let bundles = resources.iter().filter(|resource| resource.plural == "clustertrustbundles");
        bundles.flat_map(|resource| &resource.versions).map(|version| version.name).collect()
    };
    assert_eq!(versions(&[]), ["v1"]);
    assert_eq!(versions(&["certificates.k8s.io/v1beta1".to_owned()]), ["v1", "v1beta1"]);
}
