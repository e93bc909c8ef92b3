//! Pods with claims as tables: the storage objects, and the chosen node or the message of upstream's scheduler
//! (1.34.3).

use serde_json::{Value, json};

use super::*;
use crate::cluster::ClusterState;
use crate::configuration::ProfileSettings;
use crate::cycle::Scheduler;
use crate::plugins::PluginState;
use crate::profile::Profile;
use crate::types::{Node, Pod};

fn read<T: serde::de::DeserializeOwned>(value: Value) -> Arc<T> {
    Arc::new(serde_json::from_value(value).expect("an object"))
}

fn node(name: &str, zone: &str) -> Arc<Node> {
    read(json!({
        "metadata": { "name": name, "labels": { "kubernetes.io/hostname": name, "topology.kubernetes.io/zone": zone } },
        "status": { "allocatable": { "cpu": "4", "memory": "8Gi", "pods": "10" } },
    }))
}

fn pod(name: &str, claims: &[&str]) -> Arc<Pod> {
    let volumes: Vec<_> =
        claims.iter().map(|claim| json!({ "name": claim, "persistentVolumeClaim": { "claimName": claim } })).collect();
    let metadata = json!({ "name": name, "namespace": "default", "uid": name });
    read(json!({ "metadata": metadata, "spec": { "containers": [{}], "volumes": volumes } }))
}

fn claim(volumes: &ClusterVolumes, name: &str, more: Value) -> Arc<Claim> {
    let mut claim = json!({
        "metadata": { "name": name, "namespace": "default", "uid": name, "resourceVersion": "5", "annotations": {} },
        "spec": { "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } },
    });
    for (part, fields) in more.as_object().expect("parts") {
        let into = claim[part].as_object_mut();
        let fields = fields.as_object().expect("fields").clone();
        match into {
            Some(into) => into.extend(fields),
            None => claim[part] = fields.into(),
        }
    }
    let claim: Arc<Claim> = read(claim);
    volumes.set_claim(claim.key(), Some(claim.clone()));
    claim
}

fn bound_to(volume: &str) -> Value {
    json!({ "metadata": { "annotations": { "pv.kubernetes.io/bind-completed": "yes" } }, "spec": { "volumeName": volume } })
}

fn of_class(class: &str) -> Value {
    json!({ "spec": { "storageClassName": class } })
}

fn volume(volumes: &ClusterVolumes, name: &str, labels: Value, more: Value) {
    let mut spec = json!({ "capacity": { "storage": "5Gi" }, "accessModes": ["ReadWriteOnce"] });
    spec.as_object_mut().expect("a spec").extend(more.as_object().expect("fields").clone());
    let metadata = json!({ "name": name, "uid": name, "resourceVersion": "5", "labels": labels });
    let volume = json!({ "metadata": metadata, "spec": spec, "status": { "phase": "Available" } });
    volumes.set_volume(name, Some(read(volume)));
}

fn on(node: &str) -> Value {
    let term = json!({ "matchExpressions": [{ "key": "kubernetes.io/hostname", "operator": "In", "values": [node] }] });
    json!({ "required": { "nodeSelectorTerms": [term] } })
}

fn class(volumes: &ClusterVolumes, name: &str, provisioner: &str, more: Value) {
    let mut class = json!({
        "metadata": { "name": name }, "provisioner": provisioner, "volumeBindingMode": "WaitForFirstConsumer",
    });
    class.as_object_mut().expect("a class").extend(more.as_object().expect("fields").clone());
    volumes.set_class(name, Some(read(class)));
}

/// Nodes a and b in zones 1 and 2, and all kinds of claims, named after what they test.
fn given() -> (ClusterVolumes, ClusterState) {
    let volumes = ClusterVolumes::default();
    let mut cluster = ClusterState::default();
    cluster.set_node(node("a", "1"));
    cluster.set_node(node("b", "2"));
    volume(&volumes, "on-a", json!({}), json!({ "nodeAffinity": on("a") }));
    volume(&volumes, "in-2", json!({ "topology.kubernetes.io/zone": "2__3" }), json!({}));
    volume(&volumes, "in-9", json!({ "failure-domain.beta.kubernetes.io/zone": "9" }), json!({}));
    volume(&volumes, "free-on-b", json!({}), json!({ "storageClassName": "static", "nodeAffinity": on("b") }));
    for name in ["on-a", "in-2", "in-9", "gone"] {
        claim(&volumes, name, bound_to(name));
    }
    claim(&volumes, "immediate", json!({}));
    claim(&volumes, "lost", json!({ "spec": { "volumeName": "v" }, "status": { "phase": "Lost" } }));
    claim(&volumes, "deleted", json!({ "metadata": { "deletionTimestamp": "2026-01-01T00:00:00Z" } }));
    let zone = json!({ "matchLabelExpressions": [{ "key": "topology.kubernetes.io/zone", "values": ["2"] }] });
    class(&volumes, "static", "kubernetes.io/no-provisioner", json!({}));
    class(&volumes, "made", "example.com/ext", json!({}));
    class(&volumes, "made-in-2", "example.com/ext", json!({ "allowedTopologies": [zone] }));
    class(&volumes, "measured", "measured", json!({}));
    volumes.set_driver("measured", Some(read(json!({ "metadata": {}, "spec": { "storageCapacity": true } }))));
    for name in ["static", "made", "made-in-2", "measured"] {
        claim(&volumes, name, of_class(name));
    }
    claim(&volumes, "static-too", of_class("static"));
    (volumes, cluster)
}

fn decide(volumes: &ClusterVolumes, cluster: &mut ClusterState, pod: &Arc<Pod>) -> Result<String, String> {
    let found = Scheduler::new(Profile::new(
        &ProfileSettings::default(),
        &PluginState { volumes: volumes.clone(), ..PluginState::default() },
    ))
    .schedule(pod, cluster);
    let name = |index| cluster.node(index).expect("the node exists").name.clone();
    found.map(name).map_err(|error| error.message().trim_start_matches("0/2 nodes are available: ").to_owned())
}

#[test]
fn where_pods_with_claims_go() {
    let (volumes, mut cluster) = given();
    let no_volume = "2 node(s) didn't find available persistent volumes to bind.";
    for (claims, expected) in [
        (["on-a"].as_slice(), Ok("a")),
        (&["in-2"], Ok("b")),
        (
            &["on-a", "in-2"],
            Err("1 node(s) didn't match PersistentVolume's node affinity, 1 node(s) had no available volume zone."),
        ),
        (&["in-9"], Err("2 node(s) had no available volume zone.")),
        (&["gone"], Err("2 node(s) unavailable due to one or more pvc(s) bound to non-existent pv(s).")),
        (&["missing"], Err(r#"persistentvolumeclaim "missing" not found."#)),
        (&["lost"], Err(r#"persistentvolumeclaim "lost" bound to non-existent persistentvolume "v"."#)),
        (&["deleted"], Err(r#"persistentvolumeclaim "deleted" is being deleted."#)),
        (&["immediate"], Err("pod has unbound immediate PersistentVolumeClaims.")),
        (&["static"], Ok("b")),
        (&["static", "static-too"], Err(no_volume)),
        (
            &["static", "on-a"],
            Err(
                "1 node(s) didn't find available persistent volumes to bind, 1 node(s) didn't match PersistentVolume's node affinity.",
            ),
        ),
        (&["made", "on-a"], Ok("a")),
        (&["made-in-2"], Ok("b")),
        (&["measured"], Err("2 node(s) did not have enough free storage.")),
    ] {
        let outcome = decide(&volumes, &mut cluster, &pod("p", claims));
        assert_eq!(outcome.as_deref().map_err(String::as_str), expected, "{claims:?}");
    }
    for (name, size) in [("small", "1Mi"), ("large", "9Gi")] {
        let nodes = json!({ "matchLabels": { "kubernetes.io/hostname": if name == "large" { "a" } else { "b" } } });
        let room = json!({ "metadata": { "name": name }, "storageClassName": "measured", "capacity": size, "nodeTopology": nodes });
        volumes.set_room(ObjectKey::new("default", name), Some(read(room)));
    }
    assert_eq!(decide(&volumes, &mut cluster, &pod("p", &["measured"])), Ok("a".into()));
}

#[test]
fn pods_bring_claims_of_their_own() {
    let (volumes, mut cluster) = given();
    let metadata = json!({ "name": "p", "namespace": "default", "uid": "p" });
    let pod = read(json!({ "metadata": metadata, "spec": { "volumes": [{ "name": "data", "ephemeral": {} }] } }));
    let text = r#"waiting for ephemeral volume controller to create the persistentvolumeclaim "p-data"."#;
    assert_eq!(decide(&volumes, &mut cluster, &pod), Err(text.into()));
    claim(&volumes, "p-data", of_class("made"));
    let text = "PVC default/p-data was not created for pod default/p (pod is not owner).";
    assert_eq!(decide(&volumes, &mut cluster, &pod), Err(text.into()));
    let owned = json!({ "ownerReferences": [{ "apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "p", "controller": true }], "resourceVersion": "6" });
    claim(&volumes, "p-data", json!({ "metadata": owned, "spec": { "storageClassName": "made" } }));
    assert!(decide(&volumes, &mut cluster, &pod).is_ok());
}

#[test]
fn a_claim_may_be_for_one_pod_at_a_time() {
    let (volumes, mut cluster) = given();
    let mut exclusive = bound_to("in-2");
    exclusive["spec"]["accessModes"] = json!(["ReadWriteOncePod"]);
    claim(&volumes, "exclusive", exclusive);
    assert_eq!(decide(&volumes, &mut cluster, &pod("p", &["exclusive"])), Ok("b".into()));
    cluster.place(pod("p", &["exclusive"]), "b");
    let text = "2 node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod.";
    assert_eq!(decide(&volumes, &mut cluster, &pod("q", &["exclusive"])), Err(text.into()));
    cluster.remove("p");
    assert_eq!(decide(&volumes, &mut cluster, &pod("q", &["exclusive"])), Ok("b".into()));
}

/// The limits of both drivers, the claims of running pods, those of the new one, and whether it fits.
type Case<'a> = (usize, usize, &'a [&'a str], &'a [&'a str], bool);

#[test]
fn a_node_takes_so_many_volumes() {
    let (volumes, mut cluster) = given();
    cluster.remove_node("b");
    for (name, driver) in [("d1", "d"), ("d2", "d"), ("d3", "d"), ("e1", "e"), ("e2", "e"), ("free", "unlimited")] {
        let csi = json!({ "csi": { "driver": driver, "volumeHandle": name } });
        volume(&volumes, name, json!({}), csi);
        claim(&volumes, name, bound_to(name));
    }
    claim(&volumes, "shared", bound_to("d1"));
    class(&volumes, "of-d", "d", json!({}));
    claim(&volumes, "new-d", of_class("of-d"));
    let limited = |name: &str, count: usize| json!({ "name": name, "nodeID": "a", "allocatable": { "count": count } });
    let set_limits = |d: usize, e: usize| {
        let drivers = json!([limited("d", d), limited("e", e), { "name": "unlimited", "nodeID": "a" }]);
        volumes.set_node("a", Some(read(json!({ "metadata": { "name": "a" }, "spec": { "drivers": drivers } }))));
    };
    let full = "0/1 nodes are available: 1 node(s) exceed max volume count.";
    let cases: [Case<'_>; 13] = [
        (2, 1, &["d1"], &["d2"], true),
        (2, 1, &["d1", "d2"], &["d3"], false),
        (2, 1, &["d1", "d2"], &["d1"], true),
        (2, 1, &["d1", "d2"], &["shared"], true),
        (2, 1, &["d1", "d2"], &["e1"], true),
        (2, 1, &["d1"], &["d2", "d3"], false),
        (2, 1, &["d1", "e1"], &["d2", "e2"], false),
        (2, 1, &["d1", "d2"], &["free"], true),
        // A limit that was lowered later matters only for new volumes of its driver.
        (1, 1, &["d1", "d2"], &["d1", "e1"], true),
        (0, 1, &[], &["d1"], false),
        // Volumes that will be made count as well.
        (1, 1, &["new-d"], &["d1"], false),
        (1, 1, &["d1"], &["new-d"], false),
        (1, 1, &["new-d"], &["new-d"], true),
    ];
    for (d, e, running, wanted, fits) in cases {
        set_limits(d, e);
        for claim in running {
            cluster.place(pod(&format!("with-{claim}"), &[claim]), "a");
        }
        let expected = if fits { Ok("a".to_owned()) } else { Err(full.to_owned()) };
        assert_eq!(decide(&volumes, &mut cluster, &pod("p", wanted)), expected, "{d} {e} {running:?} {wanted:?}");
        for claim in running {
            cluster.remove(&format!("with-{claim}"));
        }
    }

    // The pod is gone, but its volume is still attached.
    set_limits(1, 1);
    let spec = json!({ "nodeName": "a", "attacher": "d", "source": { "persistentVolumeName": "d1" } });
    volumes.set_attachment("x", Some(read(json!({ "metadata": { "name": "x" }, "spec": spec }))));
    assert_eq!(decide(&volumes, &mut cluster, &pod("p", &["d2"])), Err(full.into()));
    assert_eq!(decide(&volumes, &mut cluster, &pod("p", &["d1"])), Ok("a".into()));
    volumes.set_attachment("x", None);
    assert_eq!(decide(&volumes, &mut cluster, &pod("p", &["d2"])), Ok("a".into()));
}

#[test]
fn some_drivers_must_be_installed() {
    let (volumes, mut cluster) = given();
    volume(&volumes, "v", json!({}), json!({ "csi": { "driver": "d", "volumeHandle": "v" } }));
    claim(&volumes, "v", bound_to("v"));
    let spec = json!({ "drivers": [{ "name": "d", "nodeID": "b" }] });
    volumes.set_node("b", Some(read(json!({ "metadata": { "name": "b" }, "spec": spec }))));
    volumes.set_driver("d", Some(read(json!({ "metadata": {}, "spec": { "preventPodSchedulingIfMissing": true } }))));
    assert_eq!(decide(&volumes, &mut cluster, &pod("p", &["v"])), Ok("b".into()));
    volumes.set_node("b", None);
    let text = "2 d CSI driver is not installed on the node.";
    assert_eq!(decide(&volumes, &mut cluster, &pod("p", &["v"])), Err(text.into()));
}

#[test]
fn what_is_reserved_is_nobody_elses() {
    let (volumes, mut cluster) = given();
    let first = pod("p", &["static"]);
    let second = pod("q", &["static-too"]);
    let node = node("b", "2");
    let reservation = volumes.reserve(&first, &node).expect("there is something to bind");
    assert_eq!(reservation.bindings[0].1.name, "free-on-b");
    let taken = decide(&volumes, &mut cluster, &second);
    assert_eq!(taken, Err("2 node(s) didn't find available persistent volumes to bind.".into()));
    volumes.unreserve(&reservation);
    assert_eq!(decide(&volumes, &mut cluster, &second), Ok("b".into()));

    // Another pod with the claim must go where the volume will be created.
    let reservation = volumes.reserve(&pod("p", &["made"]), &node).expect("there is something to make");
    assert_eq!(reservation.provisions[0].name, "made");
    assert_eq!(decide(&volumes, &mut cluster, &pod("q", &["made"])), Ok("b".into()));
    assert!(volumes.reserve(&pod("p", &["on-a"]), &node).is_none(), "nothing is left to do for what is bound");
}

#[test]
fn the_pod_waits_for_what_was_asked_for() {
    let (volumes, _) = given();
    let node = node("b", "2");
    let reservation = volumes.reserve(&pod("p", &["made"]), &node).expect("there is something to make");
    let key = ObjectKey::new("default", "made");
    let written =
        WrittenVersions { claims: HashMap::from([(key.clone(), "7".to_owned())]), ..WrittenVersions::default() };
    assert_eq!(
        volumes.progress(&reservation, &written),
        VolumeBindingProgress::Waiting,
        "what was written was not seen yet"
    );
    let seen = |version: &str, annotations: Value, volume: &str| {
        let metadata = json!({ "resourceVersion": version, "annotations": annotations });
        claim(
            &volumes,
            "made",
            json!({ "metadata": metadata, "spec": { "storageClassName": "made", "volumeName": volume } }),
        );
        volumes.progress(&reservation, &written)
    };
    let chosen = json!({ "volume.kubernetes.io/selected-node": "b" });
    assert_eq!(seen("7", chosen.clone(), ""), VolumeBindingProgress::Waiting);
    volume(&volumes, "new", json!({}), json!({ "nodeAffinity": on("b") }));
    assert_eq!(seen("8", chosen.clone(), "new"), VolumeBindingProgress::Waiting, "the claim's side is not complete");
    let mut complete = chosen.clone();
    complete["pv.kubernetes.io/bind-completed"] = "yes".into();
    assert_eq!(seen("9", complete.clone(), "new"), VolumeBindingProgress::Bound);
    volume(&volumes, "far", json!({}), json!({ "nodeAffinity": on("a") }));
    let text = r#"pv "far" node affinity doesn't match node "b": no matching NodeSelectorTerms"#;
    assert_eq!(seen("10", complete, "far"), VolumeBindingProgress::Failed(text.into()));
    assert_eq!(
        seen("11", json!({}), ""),
        VolumeBindingProgress::Failed(r#"provisioning failed for PVC "made""#.into())
    );
}
