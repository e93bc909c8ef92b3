//! Tables of claims: the known objects, and what upstream's controller (1.34.3) does and reports.

use client::EventType;
use serde_json::{Value, json};

use super::*;

fn class(name: &str, provisioner: &str, mode: &str, default: bool) -> Arc<StorageClass> {
    let annotations = json!({ "storageclass.kubernetes.io/is-default-class": default.to_string() });
    let class = json!({
        "metadata": { "name": name, "annotations": annotations }, "provisioner": provisioner, "volumeBindingMode": mode,
    });
    Arc::new(serde_json::from_value(class).unwrap())
}

fn classes() -> Vec<Arc<StorageClass>> {
    let now = "Immediate";
    let later = "WaitForFirstConsumer";
    vec![
        class("ext", "example.com/ext", now, false),
        class("noprov", "kubernetes.io/no-provisioner", now, false),
        class("intree", "kubernetes.io/foo", now, false),
        class("ebs", "kubernetes.io/aws-ebs", now, false),
        class("wait", "example.com/ext", later, false),
    ]
}

fn volumes() -> VolumeIndex {
    let mut volumes = VolumeIndex::default();
    let spec = |size: &str, more: Value| {
        let mut spec = json!({ "capacity": { "storage": size }, "accessModes": ["ReadWriteOnce"] });
        spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        spec
    };
    let owner = |name: &str, uid: &str| json!({ "claimRef": { "namespace": "ns", "name": name, "uid": uid } });
    for (name, spec) in [
        ("free", spec("5Gi", json!({ "storageClassName": "static" }))),
        ("small", spec("1Mi", json!({}))),
        ("other-class", spec("5Gi", json!({ "storageClassName": "x" }))),
        ("block", spec("5Gi", json!({ "volumeMode": "Block" }))),
        ("read-only", spec("5Gi", json!({ "accessModes": ["ReadOnlyMany"] }))),
        ("reserved", spec("5Gi", owner("somebody", ""))),
        ("mine", spec("5Gi", owner("c", "1"))),
        ("another's", spec("5Gi", owner("c", "0"))),
    ] {
        let volume = json!({ "metadata": { "name": name }, "spec": spec, "status": { "phase": "Available" } });
        volumes.set(serde_json::from_value(volume).unwrap());
    }
    volumes
}

/// Step and Event, one line each.
fn decide(
    annotations: Value,
    spec: Value,
    phase: &str,
    classes: &[Arc<StorageClass>],
    pods: &[&str],
) -> (String, String) {
    let mut whole = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } });
    whole.as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
    let metadata = json!({ "namespace": "ns", "name": "c", "uid": "1", "annotations": annotations });
    let asked = json!({ "metadata": metadata, "spec": whole, "status": { "phase": phase } });
    let asked: Claim = serde_json::from_value(asked).unwrap();
    let mut known = volumes();
    if asked.class_name() != "kept" {
        // It would be preferred to all others.
        known.remove("mine");
    }
    let plan = claim(&asked, &known, classes, || pods.iter().map(ToString::to_string).collect());
    let step = match plan.step {
        ClaimStep::Bind(volume) => format!("bind {}", volume.name),
        ClaimStep::SetClass(class) => format!("class {class}"),
        ClaimStep::Provision(name) => format!("ask {name}"),
        ClaimStep::Phase(phase) => phase.as_str().to_owned(),
        ClaimStep::Nothing => String::new(),
    };
    let note = plan.note.map(|note| {
        let kind = if note.kind == EventType::Normal { "Normal" } else { "Warning" };
        format!("{kind} {} {}", note.reason, note.text)
    });
    (step, note.unwrap_or_default())
}

#[test]
fn claims_without_a_volume() {
    let none = "Normal FailedBinding no persistent volumes available for this claim and no storage class is set";
    let external = |name: &str| {
        format!(
            "Normal ExternalProvisioning Waiting for a volume to be created either by the external provisioner '{name}' or \
             manually by the system administrator. If volume creation is delayed, please verify that the provisioner is \
             running and correctly registered."
        )
    };
    let ext = external("example.com/ext");
    let ebs = external("ebs.csi.aws.com");
    let first = "Normal WaitForFirstConsumer waiting for first consumer to be created before binding";
    let one = "Normal WaitForPodScheduled waiting for pod a to be scheduled";
    let two = "Normal WaitForPodScheduled waiting for pods a,b to be scheduled";
    let chosen = json!({ "volume.kubernetes.io/selected-node": "n" });
    let plain = json!({});
    for (class, annotations, pods, step, note) in [
        (None, &plain, [].as_slice(), "Pending", none),
        (Some(""), &plain, &[], "Pending", none),
        (Some("static"), &plain, &[], "bind free", ""),
        (Some("kept"), &plain, &[], "bind mine", ""),
        (
            Some("gone"),
            &plain,
            &[],
            "Pending",
            r#"Warning ProvisioningFailed storageclass.storage.k8s.io "gone" not found"#,
        ),
        (
            Some("noprov"),
            &plain,
            &[],
            "Pending",
            "Warning ProvisioningFailed no volume plugin matched name: kubernetes.io/no-provisioner",
        ),
        (
            Some("intree"),
            &plain,
            &[],
            "Pending",
            "Warning ProvisioningFailed no volume plugin matched name: kubernetes.io/foo",
        ),
        (Some("ext"), &plain, &[], "ask example.com/ext", &ext),
        (Some("ebs"), &plain, &[], "ask ebs.csi.aws.com", &ebs),
        (Some("wait"), &plain, &[], "Pending", first),
        (Some("wait"), &plain, &["a"], "Pending", one),
        (Some("wait"), &plain, &["a", "b"], "Pending", two),
        (Some("wait"), &chosen, &["a"], "ask example.com/ext", &ext),
    ] {
        let spec = class.map_or_else(|| json!({}), |class| json!({ "storageClassName": class }));
        let outcome = decide(annotations.clone(), spec, "Pending", &classes(), pods);
        assert_eq!(outcome, (step.to_owned(), note.to_owned()), "{class:?}");
    }
}

#[test]
fn a_default_class_counts_for_claims_that_leave_it_open() {
    let mut classes = classes();
    classes.push(class("standard", "example.com/ext", "Immediate", true));
    let step = |spec: Value| decide(json!({}), spec, "Pending", &classes, &[]).0;
    assert_eq!(step(json!({})), "class standard");
    assert_eq!(step(json!({ "storageClassName": "" })), "Pending");
}

#[test]
fn claims_that_name_their_volume() {
    for (volume, step, note) in [
        ("not-there", "Pending", ""),
        (
            "small",
            "Pending",
            r#"Warning VolumeMismatch Cannot bind to requested volume "small": requested PV is too small"#,
        ),
        (
            "other-class",
            "Pending",
            r#"Warning VolumeMismatch Cannot bind to requested volume "other-class": storageClassName does not match"#,
        ),
        (
            "block",
            "Pending",
            r#"Warning VolumeMismatch Cannot bind to requested volume "block": incompatible volumeMode"#,
        ),
        (
            "read-only",
            "Pending",
            r#"Warning VolumeMismatch Cannot bind to requested volume "read-only": incompatible accessMode"#,
        ),
        ("reserved", "Pending", r#"Warning FailedBinding volume "reserved" already bound to a different claim."#),
        ("another's", "Pending", r#"Warning FailedBinding volume "another's" already bound to a different claim."#),
    ] {
        let spec = json!({ "storageClassName": "", "volumeName": volume });
        assert_eq!(decide(json!({}), spec, "Pending", &[], &[]), (step.to_owned(), note.to_owned()), "{volume}");
    }
    let spec = json!({ "storageClassName": "kept", "volumeName": "mine" });
    assert_eq!(decide(json!({}), spec, "Pending", &[], &[]).0, "bind mine");
}

#[test]
fn claims_that_were_bound_once() {
    let lost = "Warning ClaimLost Bound claim has lost its PersistentVolume. Data on the volume is lost!";
    let unnamed = "Warning ClaimLost Bound claim has lost reference to PersistentVolume. Data on the volume is lost!";
    let twice = "Warning ClaimMisbound Two claims are bound to the same volume, this one is bound incorrectly";
    for (volume, phase, step, note) in [
        ("", "Bound", "Lost", unnamed),
        ("not-there", "Bound", "Lost", lost),
        ("not-there", "Lost", "Lost", ""),
        ("another's", "Bound", "Lost", twice),
        ("free", "Bound", "bind free", ""),
        ("mine", "Bound", "bind mine", ""),
    ] {
        let spec = json!({ "storageClassName": "kept", "volumeName": volume });
        let outcome = decide(json!({ "pv.kubernetes.io/bind-completed": "yes" }), spec, phase, &[], &[]);
        assert_eq!(outcome, (step.to_owned(), note.to_owned()), "{volume} {phase}");
    }
}
