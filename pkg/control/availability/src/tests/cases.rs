use std::time::Duration;

use serde_json::{Value, json};

use super::{Cluster, owned_by};
use crate::events::waiting_pods;
use crate::settings::StoreMember;
use crate::snapshot::NodeFocus;

const SPARE: &str = "Returns Spare 10";

fn cpu(amount: &str) -> Value {
    json!({"containers": [{"name": "main", "resources": {"requests": {"cpu": amount}}}]})
}

fn mounting(mut volume: Value) -> Value {
    volume["name"] = json!("data");
    json!({"containers": [{"name": "main", "volumeMounts": [{"name": "data", "mountPath": "/d"}]}], "volumes": [volume]})
}

fn with_claim() -> Value {
    mounting(json!({"persistentVolumeClaim": {"claimName": "data"}}))
}

#[test]
fn a_replica_does_not_stand_in_for_a_primary() {
    for (kind, chosen, expected) in [
        ("StatefulSet", &["db-0"][..], "StaysDown NoPermit"),
        ("Cluster", &["db-0"], "Unknown OtherController"),
        ("Deployment", &["db-0"], SPARE),
        ("StatefulSet", &["db-1"], "StaysUp Replicas"),
        ("StatefulSet", &["db-0", "db-1"], "StaysUp Replicas"),
    ] {
        let endpoints: Vec<_> = chosen.iter().map(|pod| json!({"targetRef": {"uid": format!("pods/{pod}")}})).collect();
        let slice = json!({"metadata": {"labels": {"kubernetes.io/service-name": "db-rw"}}, "endpoints": endpoints});
        let mut cluster = Cluster::of(&["a", "b", "c"]);
        cluster.workload(kind, "db", &["a", "b"], json!({})).add("endpointslices", "db-rw-1", slice);

        assert_eq!(cluster.fate("db"), expected, "{kind} {chosen:?}");
        assert_eq!(cluster.verdict("db").message.contains("the Service db-rw"), chosen == ["db-0"]);
    }
}

#[test]
fn a_replica_that_clients_cannot_reach_does_not_count() {
    let conditions = ["Ready", "PodNetworkUnreachable"].map(|kind| json!({"type": kind, "status": "True"}));
    let mut cluster = Cluster::of(&["a", "b", "c"]);
    cluster.workload("StatefulSet", "db", &["a", "b"], json!({}));
    cluster.patch("nodes", "b", json!({"status": {"conditions": conditions}}));
    assert_eq!(cluster.fate("db"), "StaysDown NoPermit");
}

#[test]
fn each_kind_of_workload_has_its_fate() {
    for (kind, nodes, expected) in [
        ("Deployment", &["a", "b"][..], "StaysUp Replicas"),
        ("Deployment", &["a", "a"], SPARE),
        ("StatefulSet", &["a", "b"], "StaysUp Replicas"),
        ("StatefulSet", &["a"], "StaysDown NoPermit"),
        ("DaemonSet", &["a", "b"], "EndsWithNode PartOfNode"),
        ("Job", &["a"], "Returns NoSpare 350"),
        ("Database", &["a"], "Unknown OtherController"),
    ] {
        assert_eq!(Cluster::of(&["a", "b"]).workload(kind, "w", nodes, json!({})).fate("w"), expected, "{kind}");
    }
    assert_eq!(Cluster::of(&["a", "b"]).pod("w", "a", &json!([]), &json!({})).fate("w"), "StaysDown BarePod");
}

#[test]
fn only_a_ready_replica_on_a_live_node_keeps_a_workload_up() {
    let mut cluster = Cluster::of(&["a", "b", "c", "d"]);
    cluster.workload("StatefulSet", "w", &["a", "b", "c"], json!({})).lose("b");
    assert_eq!(cluster.verdict("w").message, "1 pod is ready on another node");
    cluster.patch("pods", "w-2", json!({"status": {"conditions": []}}));
    assert_eq!(cluster.fate("w"), "StaysDown NoPermit");
}

#[test]
fn a_pod_template_decides_how_a_deployment_returns() {
    let tolerating = |seconds: Value| {
        let key = "node.kubernetes.io/unreachable";
        json!({"tolerations": [{"key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds}]})
    };
    for (pod, expected) in [
        (tolerating(json!(600)), "Returns NoSpare 650"),
        (tolerating(Value::Null), "StaysDown Toleration"),
        (json!({"nodeName": "a"}), "StaysDown NodeName"),
        (json!({"nodeSelector": {"host": "a"}}), "StaysDown NoMatchingNode"),
        (mounting(json!({"hostPath": {"path": "/d"}})), "Returns HostPath 350"),
        (mounting(json!({"nfs": {"server": "nas", "path": "/d"}})), "Returns NoSpare 350"),
        (mounting(json!({"ephemeral": {}})), SPARE),
    ] {
        assert_eq!(Cluster::of(&["a", "b"]).single("w", pod.clone()).fate("w"), expected, "{pod}");
    }
}

#[test]
fn the_flags_of_the_servers_count() {
    let mut cluster = Cluster::of(&["a", "b"]);
    cluster.settings.node_grace_seconds = 20;
    cluster.settings.checks_peers = false;
    assert_eq!(cluster.single("w", json!({})).fate("w"), "Returns Spare 25");
    cluster.settings.makes_spares = false;
    cluster.settings.has_scheduler_config = true;
    assert_eq!(cluster.fate("w"), "Returns NoSpare 320");
    assert!(cluster.report().notes[0].contains("--scheduler-config"));
}

/// A StatefulSet on `node` that asks for a permit, and the part of the node's record that answers.
fn asking(node: &str, answer: Value) -> Cluster {
    let mut record = json!({"id": "1", "boot": "first", "seconds": 15, "state": "Granted"});
    super::merge(&mut record, &answer);
    let metadata = json!({"annotations": {failover::permit::RECORD: record.to_string()}});
    let mut cluster = Cluster::of(&["a", "b", "c"]);
    cluster.patch("nodes", node, json!({"metadata": metadata, "status": {"nodeInfo": {"bootID": "first"}}}));
    cluster.workload("StatefulSet", "w", &[node], json!({}));
    cluster.patch("pods", "w-0", json!({"metadata": {"annotations": {"coracle.io/failover": "permit"}}}));
    cluster
}

#[test]
fn only_a_permit_that_the_node_has_confirmed_moves_a_pod() {
    let covered = json!({"pods/w-0": "Network"});
    assert_eq!(asking("a", json!({"pods": covered})).fate("w"), "Returns Permit 40");
    assert_eq!(asking("a", json!({"pods": covered, "seconds": 60})).fate("w"), "Returns Permit 85");
    assert_eq!(asking("a", json!({})).fate("w"), "StaysDown PermitRefused");
    let refused = asking("a", json!({"refused": {"pods/w-0": {"FewVoters": 1}}})).verdict("w");
    assert!(refused.message.ends_with("the cluster has 1"), "{refused:?}");
    assert!(refused.remedy.is_some_and(|remedy| remedy.starts_with("add servers; or, once")));
}

#[test]
fn the_end_of_the_quorum_stops_pods_with_permits_on_other_nodes() {
    let mut cluster = asking("b", json!({"pods": {"pods/w-0": "Network"}}));
    cluster.servers =
        ["a", "b", "c"].map(|name| StoreMember { name: name.into(), voter: true, reachable: name != "c" }).into();
    assert_eq!(cluster.verdict("w").message, "no quorum of the servers is left to renew its permit");
}

#[test]
fn a_job_may_wait_or_fail() {
    for (spec, expected) in [
        (json!({"podReplacementPolicy": "Failed"}), "StaysDown JobWaits"),
        (json!({"backoffLimit": 0}), "StaysDown JobFails"),
    ] {
        let mut cluster = Cluster::of(&["a", "b"]);
        cluster.workload("Job", "w", &["a"], json!({})).patch("jobs", "w", json!({"spec": spec}));
        assert_eq!(cluster.fate("w"), expected);
    }
}

#[test]
fn volumes_hold_a_pod_back() {
    let on_a = json!({"matchExpressions": [{"key": "host", "operator": "In", "values": ["a"]}]});
    let on_a = json!({"required": {"nodeSelectorTerms": [on_a]}});
    let csi = json!({"driver": "d", "volumeHandle": "h"});
    for (volume, expected) in [
        (json!({"local": {"path": "/d"}, "nodeAffinity": on_a}), "StaysDown LocalVolume"),
        (json!({"csi": csi, "nodeAffinity": on_a}), "StaysDown LocalVolume"),
        (json!({"csi": csi, "accessModes": ["ReadWriteOnce"]}), "StaysDown AttachedVolume"),
        (json!({"csi": csi, "accessModes": ["ReadWriteMany"]}), "Returns NoSpare 350"),
    ] {
        let mut cluster = Cluster::of(&["a", "b"]);
        let attachment = json!({"spec": {"nodeName": "a", "source": {"persistentVolumeName": "pv"}}});
        cluster.claim(volume.clone()).add("volumeattachments", "it", attachment).single("w", with_claim());
        assert_eq!(cluster.fate("w"), expected, "{volume}");
    }
}

#[test]
fn spares_take_the_room_first_and_each_loss_starts_afresh() {
    let mut cluster = Cluster::of(&["a", "b", "c"]);
    cluster.workload("Job", "early", &["a"], cpu("1")).single("late", cpu("1"));
    cluster.workload("Deployment", "full", &["b"], cpu("2")).workload("Deployment", "half", &["c"], cpu("1"));
    assert_eq!(cluster.fate("late"), SPARE);
    assert_eq!(cluster.verdict("early").message, "no other node has room for it (2 Insufficient cpu)");
    for (place, node) in ["a", "b", "c"].into_iter().enumerate() {
        let alone = cluster.report_on(NodeFocus::Nodes([node.to_owned()].into()));
        assert_eq!(json!(alone.nodes), json!([cluster.report().nodes[place]]));
    }
}

#[test]
fn an_important_pod_takes_the_room_of_another_only_after_its_eviction() {
    let mut important = cpu("2");
    important["priority"] = json!(10);
    let mut cluster = Cluster::of(&["a", "b"]);
    cluster.single("w", important).workload("Deployment", "other", &["b"], cpu("1"));
    let message = cluster.verdict("w").message;
    assert!(message.contains("(a spare preempts no pod)"), "{message}");
    assert!(message.ends_with("; it takes the room of ns/other-0"), "{message}");
}

#[test]
fn an_old_pod_may_keep_its_spare_out_of_a_zone() {
    let apart = json!([{"topologyKey": "zone", "labelSelector": {"matchLabels": {"app": "w"}}}]);
    let pod = json!({"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": apart}}});
    let mut cluster = Cluster::of(&["a", "b"]);
    cluster.single("w", pod).patch("nodes", "a", json!({"metadata": {"labels": {"zone": "1"}}}));
    assert_eq!(cluster.patch("nodes", "b", json!({"metadata": {"labels": {"zone": "2"}}})).fate("w"), SPARE);
    cluster.patch("nodes", "b", json!({"metadata": {"labels": {"zone": "1"}}}));
    assert_eq!(cluster.fate("w"), "StaysDown NoMatchingNode");
}

#[test]
fn a_quota_delays_or_forbids_a_replacement() {
    for (resource, hard, first, second) in [
        ("pods", "4", SPARE, SPARE),
        ("pods", "3", SPARE, "Returns Quota 380"),
        ("count/pods", "2", "StaysDown Quota", "StaysDown Quota"),
        ("services", "2", SPARE, SPARE),
    ] {
        let mut cluster = Cluster::of(&["a", "b"]);
        let status = json!({"hard": {resource: hard}, "used": {resource: "2"}});
        cluster.add("resourcequotas", "q", json!({"spec": {"hard": {resource: hard}}, "status": status}));
        cluster.single("first", json!({})).single("second", json!({}));
        assert_eq!([cluster.fate("first"), cluster.fate("second")], [first, second], "{resource}={hard}");
    }
}

#[test]
fn an_image_must_reach_every_node_that_may_get_the_pod() {
    let imported = "sha256:1";
    let pulled = "docker.io/library/web@sha256:1";
    for (policy, id, holders, is_shared, expected) in [
        ("IfNotPresent", pulled, &[][..], false, SPARE),
        ("IfNotPresent", imported, &["a"], true, "StaysDown Image"),
        ("IfNotPresent", imported, &["b"], false, "StaysDown Image"),
        ("IfNotPresent", imported, &["b"], true, SPARE),
        ("Never", pulled, &["b"], true, "StaysDown Image"),
        ("Never", imported, &["b", "c"], false, SPARE),
    ] {
        let mut cluster = Cluster::of(&["a", "b", "c"]);
        cluster.settings.shares_images = is_shared;
        cluster.single("w", json!({"containers": [{"name": "main", "image": "web:1", "imagePullPolicy": policy}]}));
        cluster.patch("pods", "w-0", json!({"status": {"containerStatuses": [{"name": "main", "imageID": id}]}}));
        for node in holders {
            cluster.patch("nodes", node, json!({"status": {"images": [{"names": ["docker.io/library/web:1"]}]}}));
        }
        assert_eq!(cluster.fate("w"), expected, "{policy} {id} {holders:?} {is_shared}");
    }
}

#[test]
fn an_import_with_a_digest_is_known_by_the_id_among_its_names() {
    let by_digest = "docker.io/library/web@sha256:1";
    for (names, expected) in [(json!([by_digest]), SPARE), (json!([by_digest, "sha256:2"]), "StaysDown Image")] {
        let mut cluster = Cluster::of(&["a", "b", "c"]);
        cluster.single("w", json!({"containers": [{"name": "main", "image": "web:1"}]}));
        cluster.patch(
            "pods",
            "w-0",
            json!({"status": {"containerStatuses": [{"name": "main", "imageID": by_digest}]}}),
        );
        cluster.patch("nodes", "a", json!({"status": {"images": [{"names": names}]}}));
        assert_eq!(cluster.fate("w"), expected, "{names}");
    }
}

#[test]
fn nothing_moves_without_a_quorum() {
    for (voters, down, expected) in [
        (&["a"][..], "", "StaysDown NoMajority"),
        (&["b"], "", SPARE),
        (&["a", "b"], "", "StaysDown NoMajority"),
        (&["a", "b", "c"], "", SPARE),
        (&["a", "b", "c"], "c", "StaysDown NoMajority"),
    ] {
        let mut cluster = Cluster::of(&["a", "b"]);
        let server = |name: &&str| StoreMember { name: (*name).to_owned(), voter: true, reachable: *name != down };
        cluster.servers = voters.iter().map(server).collect();
        cluster.servers.push(StoreMember { name: "without-vote".into(), voter: false, reachable: true });
        cluster.single("w", json!({})).workload("Deployment", "two", &["a", "b"], json!({}));
        assert_eq!([cluster.fate("w"), cluster.fate("two")], [expected, "StaysUp Replicas"], "{voters:?} {down}");
    }
}

#[test]
fn spares_and_then_evictions_stop_when_most_nodes_are_lost() {
    assert_eq!(Cluster::of(&["a", "b", "c"]).single("w", json!({})).lose("b").fate("w"), "Returns MassFailure 350");
    let mut cluster = Cluster::of(&["a", "b", "c", "d"]);
    assert_eq!(cluster.single("w", json!({})).lose("b").lose("c").fate("w"), "StaysDown MassFailure");
}

#[test]
fn a_pod_does_not_compete_with_its_own_spare() {
    let mut cluster = Cluster::of(&["a", "b"]);
    cluster.add("resourcequotas", "q", json!({"status": {"hard": {"pods": "2"}, "used": {"pods": "2"}}}));
    cluster.single("w", cpu("2")).lose("a").pod("w-spare", "b", &owned_by("ReplicaSet", "w"), &cpu("2"));
    assert!(cluster.report().nodes[0].workloads.is_empty(), "the spare is ready");
    assert_eq!(cluster.patch("pods", "w-spare", json!({"status": {"conditions": []}})).fate("w"), SPARE);
}

#[test]
fn waiting_pods_get_the_words_of_the_report() {
    let mut cluster = Cluster::of(&["a", "b"]);
    cluster.workload("StatefulSet", "db", &["a", "b"], json!({})).single("quick", json!({}));
    cluster.workload("DaemonSet", "daemon", &["a"], json!({}));
    assert!(waiting_pods(&cluster.report()).is_empty());
    // An evicted pod of a StatefulSet still waits.
    cluster.lose("a").patch("pods", "db-0", json!({"metadata": {"deletionTimestamp": "2020-01-01T00:00:00Z"}}));
    let waiting = waiting_pods(&cluster.report());
    assert_eq!(waiting.iter().map(|it| it.pod.uid.as_deref()).collect::<Vec<_>>(), [Some("pods/db-0")]);
    assert_eq!(
        waiting[0].message,
        "The node a is lost, and this pod stays down (NoPermit): a StatefulSet's pod without a permit is not replaced \
         while it may still run. Remedy: annotate the workload with coracle.io/failover=permit while its node runs; or, once the machine is \
         surely off, run `kubectl taint node a node.kubernetes.io/out-of-service=nodeshutdown:NoExecute`"
    );
}

#[test]
fn a_report_is_printed_and_judged() {
    let mut cluster = Cluster::of(&["a", "b"]);
    cluster.single("web", json!({})).workload("Job", "sum", &["a"], json!({}));
    let report = cluster.report();
    assert!(report.passes(None) && report.passes(Some(Duration::from_secs(350))));
    assert!(!report.passes(Some(Duration::from_secs(349))));
    let spare = json!({"outcome": "returns", "afterSeconds": 10, "reason": "Spare", "message": "a spare starts on another node"});
    let mut pod = spare.clone();
    let mut workload = spare;
    pod["name"] = json!("web-0");
    super::merge(&mut workload, &json!({"namespace": "ns", "kind": "Deployment", "name": "web", "pods": [pod]}));
    assert_eq!(json!(report)["nodes"][0]["workloads"][1], workload);

    let mut cluster = Cluster::of(&["a", "b"]);
    let mut report = cluster.single("web", json!({})).pod("bare", "a", &json!([]), &json!({})).report();
    let table = "\
If a is lost:
  NAMESPACE  WORKLOAD        OUTCOME                WHY
  ns         pod/bare        stays down             no controller replaces it
                                                    Remedy: run it in a Deployment or a StatefulSet
  ns         deployment/web  returns in about 10 s  a spare starts on another node

If b is lost:
  No workload is affected.
";
    assert_eq!(report.to_string(), table);
    assert!(!report.passes(None));
    report.keep_namespace("other");
    assert!(report.passes(None));
}
