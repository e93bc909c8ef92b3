//! The view of a cluster follows every change.

use apimachinery::labels::LabelSelector;
use serde_json::json;

use super::*;

fn pod(name: &str, app: &str) -> Arc<Pod> {
    let pod = json!({
        "metadata": {"name": name, "namespace": "default", "uid": name, "labels": {"app": app}},
        "spec": {"containers": [{"resources": {"requests": {"cpu": "1"}}, "ports": [{"hostPort": 80}]}]},
    });
    Arc::new(serde_json::from_value(pod).expect("a pod"))
}

fn node(name: &str) -> Arc<Node> {
    Arc::new(serde_json::from_value(json!({"metadata": {"name": name}})).expect("a node"))
}

#[test]
fn counts_follow_every_change() {
    let mut cluster = ClusterState::default();
    cluster.set_node(node("a"));
    cluster.set_node(node("b"));
    let web = LabelSelector::parse("app=web").expect("a selector");
    let [web, other] = ["default", "other"].map(|namespace| [PodSelection::within(namespace, &web)]);
    cluster.place(pod("p1", "web"), "a");
    assert_eq!(cluster.count(&web, false), [1, 0]);
    cluster.place(pod("p2", "web"), "b");
    cluster.place(pod("p3", "db"), "b");
    assert_eq!(cluster.count(&web, false), [1, 1]);
    cluster.place(pod("p1", "web"), "b");
    assert_eq!(cluster.count(&web, false), [0, 2], "a pod that is placed again moves");
    assert!(cluster.remove("p2"));
    assert_eq!(cluster.count(&web, false), [0, 1]);
    assert_eq!(cluster.count(&other, false), [0, 0]);
}

#[test]
fn a_pod_takes_and_gives_back() {
    let mut cluster = ClusterState::default();
    cluster.set_node(node("a"));
    cluster.place(pod("p1", "web"), "a");
    let info = cluster.node_named("a").expect("the node").1;
    assert_eq!((info.requested.cpu_milli, info.ports.len()), (1000, 1));
    assert!(cluster.remove("p1") && !cluster.remove("p1"));
    let info = cluster.node_named("a").expect("the node").1;
    assert_eq!((info.requested.cpu_milli, info.ports.len()), (0, 0));
}

#[test]
fn pods_leave_in_any_order() {
    let mut cluster = ClusterState::default();
    cluster.set_node(node("a"));
    for name in ["p1", "p2", "p3", "p4"] {
        cluster.place(pod(name, "web"), "a");
    }
    let mut left = vec!["p1", "p2", "p3", "p4"];
    for gone in ["p2", "p4", "p1", "p3"] {
        assert!(cluster.remove(gone));
        left.retain(|name| *name != gone);
        let info = cluster.node_named("a").expect("the node").1;
        let mut names: Vec<&str> = info.pods.iter().map(|pod| pod.metadata.name.as_str()).collect();
        names.sort_unstable();
        assert_eq!(names, left);
        assert_eq!(info.requested.cpu_milli, 1000 * i64::try_from(left.len()).expect("a few"));
    }
}

#[test]
fn a_node_that_is_gone_keeps_its_pods_until_they_go() {
    let mut cluster = ClusterState::default();
    cluster.place(pod("early", "web"), "a");
    assert_eq!(cluster.nodes().count(), 0);
    cluster.set_node(node("a"));
    assert_eq!(cluster.nodes().next().expect("one").1.pods.len(), 1);
    cluster.remove_node("a");
    assert_eq!(cluster.nodes().count(), 0);
    cluster.remove("early");
    cluster.set_node(node("b"));
    assert_eq!(cluster.slots(), 1, "the number of a node without pods is used again");
}
