use serde_json::{Value, json};

use super::*;

type Objects = Vec<(&'static str, Value)>;

fn cluster(all: &Objects) -> ClusterObjects {
    ClusterObjects::of(|_, resource| all.iter().filter(|it| it.0 == resource).map(|it| it.1.clone()).collect())
}

fn gaps(all: &Objects) -> Vec<String> {
    Coverage::of(&cluster(all)).gaps.iter().map(|gap| format!("{:?} {}", gap.kind, gap.subject)).collect()
}

fn metadata(name: &str, owner: Option<(&str, &str)>) -> Value {
    let owners = Vec::from_iter(owner.map(|(kind, name)| json!({"kind": kind, "name": name, "controller": true})));
    json!({"namespace": "shop", "name": name, "ownerReferences": owners, "creationTimestamp": "2030-01-01T12:00:00Z"})
}

const NODE: usize = 0;
const DEPLOYMENT: usize = 1;
const POD: usize = 3;

/// The Deployment shop/web with one ready pod on the node a.
fn running(spec: Value) -> Objects {
    let ready = json!({"conditions": [{"type": "Ready", "status": "True"}]});
    let mut pod =
        json!({"metadata": metadata("web-1-x", Some(("ReplicaSet", "web-1"))), "spec": spec, "status": ready});
    pod["spec"]["nodeName"] = "a".into();
    vec![
        ("nodes", json!({"metadata": {"name": "a", "labels": {"disk": "ssd"}}, "status": ready})),
        (
            "deployments",
            json!({"metadata": metadata("web", None), "spec": {"replicas": 1, "template": {"spec": spec}}}),
        ),
        ("replicasets", json!({"metadata": metadata("web-1", Some(("Deployment", "web")))})),
        ("pods", pod),
    ]
}

fn with_host_path(path: &str, kind: &str, is_read_only: bool) -> Value {
    json!({"volumes": [{"name": "v", "hostPath": {"path": path, "type": kind}}],
           "initContainers": [{"volumeMounts": [{"name": "v", "readOnly": is_read_only}]}]})
}

fn volume(mut spec: Value, phase: &str) -> (&'static str, Value) {
    spec["claimRef"] = json!({"namespace": "shop", "name": "data"});
    ("persistentvolumes", json!({"metadata": {"name": "disk"}, "spec": spec, "status": {"phase": phase}}))
}

#[test]
fn a_claim_of_any_kind_is_covered_or_named() {
    for (source, expected) in [
        (json!({"csi": {"driver": "block.test", "volumeHandle": "1"}}), "CSI driver block.test (deployment shop/web)"),
        (json!({"nfs": {"server": "nas", "path": "/a"}}), "NFS share nas:/a (deployment shop/web)"),
        (json!({"hostPath": {"path": "/srv/disk"}}), "shop/data has no backup (deployment shop/web)"),
    ] {
        let mut all = running(json!({"volumes": [{"persistentVolumeClaim": {"claimName": "data"}}]}));
        all.push(volume(source, "Bound"));
        all.push((
            "persistentvolumeclaims",
            json!({"metadata": metadata("data", None), "spec": {"volumeName": "disk"}}),
        ));
        let mut objects = cluster(&all);
        let text = Coverage::of(&objects).to_string();
        assert!(text.contains(expected), "{text}");

        objects.set_backups(["disk".to_owned()]);
        assert_eq!(Coverage::of(&objects).to_string(), "PVCs with a backup: shop/data.\n");
    }
}

#[test]
fn a_backup_counts_only_in_the_present_bucket_and_while_more_follow() {
    let text = |is_expected, has_old_destination| {
        let (_, mut object) = volume(json!({"local": {"path": "/data/disk"}}), "Bound");
        object["metadata"]["annotations"] =
            json!({"pv.kubernetes.io/provisioned-by": "rancher.io/local-path", volume_api::volume::NODE: "a"});
        let mut local = volume_api::volume::LocalVolume::of(serde_json::from_value(object).unwrap()).unwrap();
        local.record.backup.succeed(jiff::Timestamp::UNIX_EPOCH, Default::default());
        (local.record.backup.is_expected, local.record.backup.has_old_destination) = (is_expected, has_old_destination);
        Coverage::of(&cluster(&vec![("persistentvolumes", json!(local.to_object().unwrap()))])).to_string()
    };
    assert_eq!(text(true, false), "PVCs with a backup: shop/data.\n");
    assert!(text(true, true).contains("shop/data has no backup"));
    assert!(text(false, false).contains("shop/data gets no more backups"));
}

#[test]
fn only_its_own_claim_opts_a_volume_out() {
    for (namespace, count) in [("shop", 0), ("other", 1)] {
        let metadata = json!({"namespace": namespace, "name": "data", "annotations": {"coracle.io/backup": "none"}});
        let claim = ("persistentvolumeclaims", json!({"metadata": metadata, "spec": {"volumeName": "disk"}}));
        assert_eq!(gaps(&vec![volume(json!({}), "Bound"), claim]).len(), count);
    }
}

#[test]
fn a_released_volume_counts_if_it_is_retained() {
    let of = |policy| gaps(&vec![volume(json!({"persistentVolumeReclaimPolicy": policy}), "Released")]);
    assert_eq!(of("Retain"), ["ReleasedVolume disk"]);
    assert!(of("Delete").is_empty());
}

#[test]
fn only_host_paths_with_data_are_named() {
    for (path, kind, is_read_only, is_named) in [
        ("/srv/photos", "", false, true),
        ("/development", "", false, true),
        ("/etc/pihole", "", false, true),
        ("/run/media/disk", "", false, true),
        ("/srv/films", "Directory", true, true),
        ("/srv/films", "", true, false),
        ("/etc/ssl/certs", "Directory", true, false),
        ("/", "Directory", true, false),
        ("/srv/agent.sock", "", false, false),
        ("/var/run/dbus", "", false, false),
        ("/dev/ttyUSB0", "CharDevice", false, false),
    ] {
        assert_eq!(gaps(&running(with_host_path(path, kind, is_read_only))).len(), usize::from(is_named), "{path}");
    }
}

#[test]
fn workloads_count_without_pods_unless_they_are_finished_opted_out_or_of_the_system() {
    let spec = json!({"template": {"spec": with_host_path("/srv", "", false)}});
    let finished = json!({"conditions": [{"type": "Complete", "status": "True"}]});
    for (resource, object, count) in [
        ("cronjobs", json!({"spec": {"jobTemplate": {"spec": spec}}}), 1),
        ("daemonsets", json!({"spec": spec}), 1),
        ("daemonsets", json!({"metadata": {"namespace": "kube-system"}, "spec": spec}), 0),
        ("statefulsets", json!({"metadata": {"annotations": {"coracle.io/backup": "none"}}, "spec": spec}), 0),
        ("jobs", json!({"spec": spec, "status": finished}), 0),
    ] {
        assert_eq!(gaps(&vec![(resource, object)]).len(), count, "{resource}");
    }
}

#[test]
fn an_image_is_named_until_a_node_has_pulled_it() {
    let image = "docker.io/library/web:dev";
    let mut all = running(json!({"containers": [{"image": "web:dev"}]}));
    all[NODE].1["status"]["images"] = json!([{"names": ["web@sha256:1", image, "sha256:2"]}]);
    assert_eq!(gaps(&all), [format!("Image {image}")]);

    all.push(("nodes", json!({"status": {"images": [{"names": ["web@sha256:1", image]}]}})));
    assert!(gaps(&all).is_empty());
}

#[test]
fn labels_names_and_objects_that_a_new_pod_would_lack() {
    let term = |key, operator| json!({"matchExpressions": [{"key": key, "operator": operator, "values": ["a"]}]});
    let affinity = |terms: &[Value]| {
        let required = json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}});
        json!({"affinity": {"nodeAffinity": required}})
    };
    let spread =
        |key| json!({"topologySpreadConstraints": [{"topologyKey": key, "whenUnsatisfiable": "DoNotSchedule"}]});
    let secret = |optional| json!({"containers": [{"envFrom": [{"secretRef": {"name": "s", "optional": optional}}]}]});
    for (spec, expected) in [
        (json!({"nodeSelector": {"disk": "ssd", "kubernetes.io/os": "linux"}}), "Node disk=ssd"),
        (json!({"nodeName": "a"}), "Node a"),
        (affinity(&[term("kubernetes.io/hostname", "In")]), "Node a"),
        (affinity(&[term("disk", "In"), term("zone", "NotIn")]), ""),
        (spread("zone"), "Node zone=VALUE"),
        (spread("kubernetes.io/hostname"), ""),
        (secret(false), "MissingObject secret shop/s"),
        (secret(true), ""),
        (json!({"volumes": [{"name": "v", "ephemeral": {}}], "imagePullSecrets": [{"name": "s"}]}), ""),
    ] {
        assert_eq!(gaps(&running(spec)).join(", "), expected);
    }
}

#[test]
fn a_lone_pod_and_an_unsaved_workload_are_named() {
    let mut objects = cluster(&vec![("pods", json!({"metadata": metadata("lone", None)}))]);
    objects.saved_until = "2030-01-01T00:00:00Z".parse().ok();
    let kinds = Vec::from_iter(Coverage::of(&objects).gaps.iter().map(|gap| gap.kind));
    assert_eq!(kinds, [GapKind::Unsaved, GapKind::PodWithoutController]);
}

#[test]
fn a_workload_that_has_not_returned_gets_the_remedy_for_its_cause() {
    let before = running(json!({"nodeSelector": {"disk": "ssd"}}));
    let ran = cluster(&before).running();
    let remedy = |all: &Objects| String::from_iter(stranded(&ran, &cluster(all)).into_iter().map(|it| it.remedy));
    assert_eq!(remedy(&before), "");

    let mut now = before.clone();
    now[NODE].1["status"] = json!({});
    assert!(remedy(&now).contains("machine remove a"), "the status of a pod on a lost node is stale");

    let mut now = before;
    now[POD].1["status"] = json!({"containerStatuses": [{"state": {"waiting": {"reason": "ErrImagePull"}}}]});
    assert!(remedy(&now).contains("image import"));

    now[POD].1["spec"]["nodeName"] = Value::Null;
    now[POD].1["status"] = json!({"conditions": [{"type": "PodScheduled", "reason": "Unschedulable"}]});
    assert!(remedy(&now).contains("Add a machine"));

    now[NODE].1["metadata"]["labels"] = json!({});
    assert!(remedy(&now).contains("label node NODE disk=ssd"));

    now[DEPLOYMENT].1["spec"]["replicas"] = 0.into();
    assert_eq!(remedy(&now), "");
    assert_eq!(stranded(&ran, &ClusterObjects::default())[0].outlook, Outlook::Gone);
}

#[test]
fn a_journal_counts_only_for_the_cluster_that_it_has_restored() {
    let command = |journal: Value| unfinished::command_in_journal(journal.to_string().as_bytes(), 2);
    assert_eq!(command(json!({"goal": "", "replaced": null})).as_deref(), Some("coracle recover"));
    assert_eq!(command(json!({"goal": "", "replaced": 2})), None);
    assert_eq!(command(json!({"goal": "", "restored": 1})), None);
}
