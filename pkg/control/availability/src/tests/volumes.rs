//! The nodes to which the local volume of the claim `data` may go from the node `a`.

use serde_json::{Value, json};

use super::{Cluster, merge};
use crate::volume_placement::ClaimSurroundings;

fn on_hosts(names: &[&str]) -> Value {
    let term = json!({"matchExpressions": [{"key": "host", "operator": "In", "values": names}]});
    json!({"required": {"nodeSelectorTerms": [term]}})
}

fn container(more: Value) -> Value {
    let mut container = json!({"name": "main"});
    merge(&mut container, &more);
    json!({"containers": [container]})
}

fn cpu(amount: &str) -> Value {
    container(json!({"resources": {"requests": {"cpu": amount}}}))
}

/// The StatefulSet `db` has pods on `nodes`. Its volume has a fresh copy on `b`, which is promoted without a person.
fn database(nodes: &[&str], more: Value) -> Cluster {
    let mut pod = json!({"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]});
    merge(&mut pod, &more);
    let annotations = json!({
        "pv.kubernetes.io/provisioned-by": "rancher.io/local-path",
        "local.path.provisioner/selected-node": "a",
        "coracle.io/standby": r#"{"standbyInterval": "1m", "promoteAfter": "1m", "maxLoss": "1h"}"#,
        "coracle.io/copies": json!({"standby": {"last": {"node": "b", "time": jiff::Timestamp::now()}}}).to_string(),
    });

    let mut cluster = Cluster::of(&["a", "b", "c"]);
    cluster.claim(json!({"local": {"path": "/a"}, "storageClassName": "own", "nodeAffinity": on_hosts(&["a"])}));
    cluster.patch("persistentvolumes", "pv", json!({"metadata": {"annotations": annotations}}));
    cluster.workload("StatefulSet", "db", nodes, pod);
    cluster
}

/// The nodes that do not suit a claim. Those that its class forbids have a `!`.
fn misfits(cluster: &Cluster, claim: &str) -> String {
    let mut found = ClaimSurroundings::new(claim);
    for (resource, object) in &cluster.objects {
        found.add(resource, object).unwrap();
    }
    found.misfits("own").into_iter().map(|(node, it)| node + if it.is_forbidden { "!" } else { "" }).collect()
}

#[test]
fn the_rules_of_the_pod_or_of_its_template_count() {
    let port = container(json!({"ports": [{"containerPort": 80, "hostPort": 80}]}));
    let term = json!({"topologyKey": "host", "labelSelector": {"matchLabels": {"app": "other"}}});
    let apart = json!({"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}});
    for (own, other, expected) in [
        (json!({}), json!({}), ""),
        (json!({"nodeSelector": {"host": "a"}}), json!({}), "bc"),
        (json!({"nodeName": "a"}), json!({}), "bc"),
        (cpu("2"), cpu("1"), "b"),
        (port.clone(), port, "b"),
        (apart, json!({}), "b"),
    ] {
        for nodes in [&["a"][..], &[]] {
            let mut cluster = database(nodes, own.clone());
            cluster.workload("Deployment", "other", &["b"], other.clone());
            assert_eq!(misfits(&cluster, "data"), expected, "{own} on {nodes:?}");
        }
    }
}

#[test]
fn cordons_and_taints_stop_pods_and_a_class_stops_the_data() {
    let mut cluster = database(&["a"], json!({}));
    cluster.patch("nodes", "b", json!({"spec": {"unschedulable": true}}));
    cluster.patch("nodes", "c", json!({"spec": {"taints": [{"key": "gpu", "effect": "NoSchedule"}]}}));
    assert_eq!(misfits(&cluster, "data"), "bc");

    cluster.patch("pods", "db-0", json!({"spec": {"tolerations": [{"key": "gpu", "operator": "Exists"}]}}));
    assert_eq!(misfits(&cluster, "data"), "b");

    let allowed = json!([{"matchLabelExpressions": [{"key": "host", "values": ["a", "b"]}]}]);
    cluster.add("storageclasses", "own", json!({"allowedTopologies": allowed}));
    assert_eq!([misfits(&cluster, "data"), misfits(&cluster, "unused")], ["bc!", "c!"]);
}

#[test]
fn all_pods_need_room_together_and_may_preempt() {
    let mut cluster = database(&["a", "a"], cpu("1"));
    cluster.workload("Deployment", "other", &["b"], cpu("1"));
    assert_eq!(misfits(&cluster, "data"), "b");

    cluster.patch("pods", "other-0", json!({"spec": {"priority": -1}}));
    assert_eq!(misfits(&cluster, "data"), "");
}

#[test]
fn a_volume_of_another_driver_keeps_its_affinity() {
    let volumes = ["data", "disk"].map(|name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}}));
    let mut cluster = database(&["a"], json!({"volumes": volumes}));
    let bound = json!({"annotations": {"pv.kubernetes.io/bind-completed": "yes"}});
    cluster.add("persistentvolumeclaims", "disk", json!({"metadata": bound, "spec": {"volumeName": "zonal"}}));
    cluster.add("persistentvolumes", "zonal", json!({"spec": {"nodeAffinity": on_hosts(&["a", "b"])}}));
    assert_eq!(misfits(&cluster, "data"), "c");
}

#[test]
fn a_stateful_set_without_pods_speaks_for_the_claims_of_its_templates() {
    let mut cluster = database(&[], container(json!({"resources": {"limits": {"cpu": "3"}}})));
    cluster.patch("statefulsets", "db", json!({"spec": {"volumeClaimTemplates": [{"metadata": {"name": "log"}}]}}));
    assert_eq!([misfits(&cluster, "log-db-7"), misfits(&cluster, "log-db-old")], ["abc", ""]);
}

#[test]
fn a_drained_pod_is_listed_and_returns_only_where_it_fits() {
    let mut cluster = database(&[""], json!({}));
    cluster.patch("pods", "db-0", json!({"status": {"phase": "Pending", "conditions": []}}));
    cluster.patch("nodes", "a", json!({"spec": {"unschedulable": true}}));
    assert!(cluster.fate("db").starts_with("Returns Standby"), "{}", cluster.fate("db"));

    cluster.patch("nodes", "b", json!({"spec": {"unschedulable": true}}));
    assert_eq!(cluster.fate("db"), "StaysDown NoMatchingNode");

    cluster.patch("persistentvolumes", "pv", json!({"metadata": {"annotations": {"coracle.io/copies": "{}"}}}));
    assert_eq!(cluster.fate("db"), "StaysDown LocalVolume");
}
