//! Claims, volumes and what protects them.

use serde_json::{Value, json};

use super::{CORE, NODES, Script, named, pod_spec, ready};

const VOLUMES: &str = "/api/v1/persistentvolumes";
const CLAIMS: &str = "/api/v1/namespaces/CASE/persistentvolumeclaims";

pub fn all() -> Vec<Script> {
    vec![
        binder(),
        attacher(),
        ephemeral_claim(),
        claim_in_use(),
        volume_in_use(),
        class_in_use(),
        claim_that_grows(),
        local_directory(),
    ]
}

fn claim(volume: &str) -> Value {
    let resources = json!({ "requests": { "storage": "1Gi" } });
    let spec = json!({ "accessModes": ["ReadWriteOnce"], "resources": resources, "storageClassName": "", "volumeName": volume });
    named("data", spec)
}

/// A volume for the claim `data`.
fn volume(more: &Value) -> Value {
    let mut spec = json!({
        "capacity": { "storage": "1Gi" }, "accessModes": ["ReadWriteOnce"],
        "claimRef": { "namespace": "CASE", "name": "data" }, "persistentVolumeReclaimPolicy": "Retain",
    });
    spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    named("CASE", spec)
}

/// A released volume is not used again. So there is one for each claim, and another one for a claim that is replaced.
fn binder() -> Script {
    let mut claim = claim("");
    claim["spec"]["storageClassName"] = "CASE".into();
    let mut next = claim.clone();
    let path = format!("{CLAIMS}/data");
    next["metadata"]["name"] = "next".into();
    let nfs = json!({ "nfs": { "server": "s", "path": "/x" }, "storageClassName": "CASE", "claimRef": null });
    let mut script = Script::new("persistentvolume-controller").create(CLAIMS, claim);
    for name in ["CASE-a", "CASE-b", "CASE-c"] {
        let mut volume = volume(&nfs);
        volume["metadata"]["name"] = name.into();
        script = script.create(VOLUMES, volume);
    }
    script
        .until(&path, json!({ "spec": { "volumeName": "*" }, "status": { "phase": "Bound" } }))
        .delete(&path)
        .until_gone(&path)
        .create(CLAIMS, next)
        .until(&format!("{CLAIMS}/next"), json!({ "spec": { "volumeName": "*" }, "status": { "phase": "Bound" } }))
}

fn attacher() -> Script {
    let mut spec = pod_spec();
    spec["nodeName"] = "CASE".into();
    spec["volumes"] = json!([{ "name": "v", "persistentVolumeClaim": { "claimName": "data" } }]);
    let disk = json!({ "csi": { "driver": "disk.example", "volumeHandle": "CASE" } });
    Script::new("attachdetach-controller")
        .create(&format!("{CORE}/pods"), named("web", spec))
        .create(NODES, json!({ "metadata": { "name": "CASE" } }))
        .merge(&format!("{NODES}/CASE/status"), ready())
        .create(VOLUMES, volume(&disk))
        .create(CLAIMS, claim("CASE"))
        .until(&format!("{NODES}/CASE"), json!({ "status": { "volumesAttached": [{ "devicePath": "" }] } }))
        .delete(&format!("{CORE}/pods/web?gracePeriodSeconds=0"))
        .until(&format!("{NODES}/CASE"), json!({ "status": { "volumesAttached": null } }))
}

fn ephemeral_claim() -> Script {
    let spec = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } });
    let mut pod = pod_spec();
    pod["volumes"] = json!([{ "name": "scratch", "ephemeral": { "volumeClaimTemplate": { "spec": spec } } }]);
    Script::new("ephemeral_volume")
        .create(&format!("{CORE}/pods"), named("web", pod))
        .until(&format!("{CLAIMS}/web-scratch"), json!({ "metadata": { "ownerReferences": [{ "name": "web" }] } }))
}

/// The claim stays until its pod is gone.
fn claim_in_use() -> Script {
    let mut pod = pod_spec();
    pod["volumes"] = json!([{ "name": "v", "persistentVolumeClaim": { "claimName": "data" } }]);
    Script::new("pvc-protection-controller")
        .create(CLAIMS, claim(""))
        .create(&format!("{CORE}/pods"), named("web", pod))
        .delete(&format!("{CLAIMS}/data"))
        .delete(&format!("{CORE}/pods/web"))
        .until_gone(&format!("{CLAIMS}/data"))
}

fn volume_in_use() -> Script {
    let nfs = json!({ "nfs": { "server": "s", "path": "/x" } });
    Script::new("pv-protection-controller")
        .create(VOLUMES, volume(&nfs))
        .create(CLAIMS, claim("CASE"))
        .until(&format!("{VOLUMES}/CASE"), json!({ "status": { "phase": "Bound" } }))
        .delete(&format!("{VOLUMES}/CASE"))
        .delete(&format!("{CLAIMS}/data"))
        .until_gone(&format!("{VOLUMES}/CASE"))
}

fn class_in_use() -> Script {
    let classes = "/apis/storage.k8s.io/v1/volumeattributesclasses";
    let class = format!("{classes}/CASE");
    let protected = json!({ "metadata": { "finalizers": ["kubernetes.io/vac-protection"] } });
    let mut claim = claim("");
    claim["spec"]["volumeAttributesClassName"] = "CASE".into();
    Script::new("volumeattributesclass-protection-controller")
        .create(
            classes,
            json!({ "metadata": { "name": "CASE" }, "driverName": "disk.example", "parameters": { "a": "b" } }),
        )
        .give(CLAIMS, claim)
        .until(&class, protected.clone())
        .delete(&class)
        .until(&class, protected)
        .delete(&format!("{CLAIMS}/data"))
        .until_gone(&class)
}

/// The driver expands the volume; the user is told to wait for it.
fn claim_that_grows() -> Script {
    let class = json!({ "metadata": { "name": "CASE" }, "provisioner": "disk.example", "allowVolumeExpansion": true });
    let disk = json!({ "csi": { "driver": "disk.example", "volumeHandle": "CASE" }, "storageClassName": "CASE" });
    let mut claim = claim("CASE");
    claim["spec"]["storageClassName"] = "CASE".into();
    let path = format!("{CLAIMS}/data");
    Script::new("volume_expand")
        .only_tells()
        .give("/apis/storage.k8s.io/v1/storageclasses", class)
        .create(CLAIMS, claim)
        .create(VOLUMES, volume(&disk))
        .until(&path, json!({ "status": { "phase": "Bound", "capacity": { "storage": "1Gi" } } }))
        .merge(&path, json!({ "spec": { "resources": { "requests": { "storage": "2Gi" } } } }))
        .until_count(&format!("{CORE}/events?fieldSelector=reason=ExternalExpanding"), 1, json!({ "count": 1 }))
}

fn local_directory() -> Script {
    let mut claim = claim("");
    claim["spec"]["storageClassName"] = "local-path".into();
    claim["metadata"]["annotations"] = json!({ "volume.kubernetes.io/selected-node": "CASE" });
    let node = json!({ "metadata": { "name": "CASE", "labels": { "kubernetes.io/hostname": "CASE" } } });
    let path = format!("{CLAIMS}/data");
    Script::new("rancher.io/local-path")
        .give(NODES, node)
        .merge(&format!("{NODES}/CASE/status"), ready())
        .create(CLAIMS, claim)
        .until(&path, json!({ "status": { "phase": "Bound" } }))
        .delete(&path)
        .until_gone(&path)
}
