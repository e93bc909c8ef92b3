//! Tables of volumes: the known objects, and what upstream's controller (1.34.3) does and reports.

use serde_json::{Value, json};

use super::*;

fn given(metadata: Value, spec: Value) -> (Volume, PersistentVolume) {
    let mut whole = json!({ "name": "v" });
    whole.as_object_mut().unwrap().extend(metadata.as_object().unwrap().clone());
    let volume = json!({ "metadata": whole, "spec": spec });
    (serde_json::from_value(volume.clone()).unwrap(), serde_json::from_value(volume).unwrap())
}

fn made_by(provisioner: &str) -> Value {
    json!({ "annotations": { "pv.kubernetes.io/provisioned-by": provisioner } })
}

#[test]
fn a_volume_follows_its_claim() {
    let owner = |uid: &str| json!({ "claimRef": { "namespace": "ns", "name": "c", "uid": uid } });
    let claim = |uid: &str, spec: Value| -> Option<Claim> {
        let metadata = json!({ "namespace": "ns", "name": "c", "uid": uid });
        Some(serde_json::from_value(json!({ "metadata": metadata, "spec": spec })).unwrap())
    };
    let deleted = |owner: Value| {
        let mut spec = owner;
        spec["persistentVolumeReclaimPolicy"] = "Delete".into();
        spec
    };
    let plain = || json!({});
    for (case, metadata, spec, claim, expected) in [
        ("nobody's", plain(), json!({}), None, VolumeStep::Phase(VolumePhase::Available)),
        ("kept for a claim", plain(), owner(""), claim("1", json!({})), VolumeStep::Phase(VolumePhase::Available)),
        ("bound", plain(), owner("1"), claim("1", json!({ "volumeName": "v" })), VolumeStep::Phase(VolumePhase::Bound)),
        ("half bound", plain(), owner("1"), claim("1", json!({})), VolumeStep::BindClaim),
        ("of another mode", plain(), owner("1"), claim("1", json!({ "volumeMode": "Block" })), VolumeStep::Mismatch),
        ("the claim is gone", plain(), owner("1"), None, VolumeStep::Release),
        ("another claim has its name", plain(), owner("1"), claim("2", json!({})), VolumeStep::Release),
        ("the claim has another", plain(), owner("1"), claim("1", json!({ "volumeName": "w" })), VolumeStep::Unbind),
        (
            "not deleted by its maker",
            made_by("p"),
            owner("1"),
            claim("1", json!({ "volumeName": "w" })),
            VolumeStep::Unbind,
        ),
        (
            "made in vain",
            made_by("p"),
            deleted(owner("1")),
            claim("1", json!({ "volumeName": "w" })),
            VolumeStep::Release,
        ),
    ] {
        assert_eq!(volume(&given(metadata, spec).0, claim.as_ref()), expected, "{case}");
    }
}

#[test]
fn policies() {
    let spec =
        |policy: &str, source: &str, fields: Value| json!({ "persistentVolumeReclaimPolicy": policy, source: fields });
    let nfs = || json!({ "server": "s", "path": "/x" });
    let plain = || json!({});
    for (metadata, spec, expected) in [
        (plain(), spec("Retain", "nfs", nfs()), None),
        (plain(), spec("Delete", "csi", json!({ "driver": "d", "volumeHandle": "h" })), None),
        (made_by("example.com/ext"), spec("Delete", "nfs", nfs()), None),
        (made_by("kubernetes.io/aws-ebs"), spec("Delete", "nfs", nfs()), None),
        (
            made_by("kubernetes.io/foo"),
            spec("Delete", "nfs", nfs()),
            Some("no volume plugin matched name: kubernetes.io/foo"),
        ),
        (
            plain(),
            spec("Delete", "nfs", nfs()),
            Some(r#"error getting deleter volume plugin for volume "v": no deletable volume plugin matched"#),
        ),
        (
            plain(),
            spec("Delete", "local", json!({ "path": "/x" })),
            Some(r#"error getting deleter volume plugin for volume "v": no volume plugin matched"#),
        ),
        (
            plain(),
            spec("Delete", "hostPath", json!({ "path": "/nowhere/x" })),
            Some("host_path deleter only supports /tmp/.+ but received provided /nowhere/x"),
        ),
        (plain(), spec("Recycle", "local", json!({ "path": "/x" })), Some("No recycler plugin found for the volume!")),
        (plain(), spec("Huh", "nfs", nfs()), Some("Volume has unrecognized PersistentVolumeReclaimPolicy")),
    ] {
        let (volume, live) = given(metadata, spec.clone());
        let text = match fate(&volume, &live) {
            ReclaimAction::Left => None,
            ReclaimAction::Failed(note) => Some(note.text),
            ReclaimAction::Recycled => Some("recycled".into()),
        };
        assert_eq!(text.as_deref(), expected, "{spec}");
    }
    let (volume, live) = given(plain(), spec("Recycle", "nfs", nfs()));
    assert_eq!(fate(&volume, &live), ReclaimAction::Recycled);
}

#[test]
fn finalizers_follow_the_policy() {
    let held = BUILT_IN_FINALIZER;
    let outside = OUTSIDE_FINALIZER;
    for (maker, policy, before, after) in [
        ("kubernetes.io/foo", "Delete", ["a"].as_slice(), Some(["a", held].as_slice())),
        ("kubernetes.io/foo", "Delete", &["a", held], None),
        ("kubernetes.io/foo", "Delete", &[outside, held], Some(&[held])),
        ("kubernetes.io/foo", "Retain", &["a", held], Some(&["a"])),
        ("kubernetes.io/aws-ebs", "Delete", &[outside, held], Some(&[outside])),
        ("example.com/ext", "Delete", &[outside], None),
        ("", "Delete", &["a"], None),
    ] {
        let mut metadata = made_by(maker);
        metadata["finalizers"] = json!(before);
        let (volume, _) = given(metadata, json!({ "persistentVolumeReclaimPolicy": policy }));
        let after = after.map(|all| all.iter().map(ToString::to_string).collect::<Vec<_>>());
        assert_eq!(finalizers(&volume), after, "{maker} {policy} {before:?}");
    }
}
