//! Local volumes that outlive their pods.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::ensure;

use super::in_namespace;
use crate::cluster::Cluster;
use crate::host;
use crate::kubectl::Kubectl;

/// Returns an empty directory on the node for the volumes of a scenario.
pub(super) fn fresh_directory(name: &str) -> anyhow::Result<PathBuf> {
    let directory = host::work_dir().join("volumes").join(name);
    let _ = fs::remove_dir_all(&directory);
    fs::create_dir_all(&directory)?;
    Ok(directory.canonicalize()?)
}

/// A claim and a matching volume. `source` is the volume's source and any further fields.
pub(super) fn claim(namespace: &str, name: &str, source: &str) -> String {
    format!(
        "
---
apiVersion: v1
kind: PersistentVolume
metadata: {{name: {namespace}-{name}}}
spec:
  accessModes: [ReadWriteOnce]
  capacity: {{storage: 1Mi}}
  persistentVolumeReclaimPolicy: Retain
  claimRef: {{namespace: {namespace}, name: {name}}}
  {source}
{}",
        bare_claim(namespace, name)
    )
}

fn bare_claim(namespace: &str, name: &str) -> String {
    format!(
        "
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: {name}, namespace: {namespace}}}
spec: {{accessModes: [ReadWriteOnce], storageClassName: '', resources: {{requests: {{storage: 1Mi}}}}}}
"
    )
}

/// A pod that runs `script` and then sleeps, with `volume` mounted at `/data`.
pub(super) fn pod(namespace: &str, name: &str, volume: &str, script: &str) -> String {
    format!(
        "
---
apiVersion: v1
kind: Pod
metadata: {{name: {name}, namespace: {namespace}}}
spec:
  nodeName: node-1
  terminationGracePeriodSeconds: 0
  volumes: [{{name: data, {volume}}}]
  containers:
  - name: main
    image: coracle.invalid/busybox:test
    command: [sh, -c, '{script}; exec sleep 3600']
    volumeMounts: [{{name: data, mountPath: /data}}]
"
    )
}

fn mounted_below(directory: &Path) -> anyhow::Result<usize> {
    let directory = directory.display().to_string();
    Ok(fs::read_to_string("/proc/mounts")?.lines().filter(|line| line.contains(&directory)).count())
}

pub(super) const AFFINITY: &str = "nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [\
                        {key: kubernetes.io/hostname, operator: In, values: [HOST]}]}]}}";

pub fn keep_data(cluster: &mut Cluster) -> anyhow::Result<()> {
    in_namespace(cluster, "kept", |cluster| {
        let k = cluster.kubectl.clone();
        let directory = fresh_directory("kept")?;
        let host_path = directory.join("host-path");
        let local = directory.join("local");
        fs::create_dir(&local)?;
        k.apply(&claim(
            "kept",
            "host",
            &format!("hostPath: {{path: {}, type: DirectoryOrCreate}}", host_path.display()),
        ))?;
        let source = format!("local: {{path: {}}}\n  {}", local.display(), AFFINITY.replace("HOST", "node-1"));
        k.apply(&claim("kept", "local", &source))?;
        let run = |round: usize| -> anyhow::Result<()> {
            for name in ["host", "local"] {
                let volume = format!("persistentVolumeClaim: {{claimName: {name}}}");
                k.apply(&pod("kept", name, &volume, &format!("echo {round} >> /data/rounds")))?;
                k.run(&format!("-n kept wait --for=condition=Ready pod/{name}"))?;
            }
            let expected: String = (1..=round).map(|round| format!("{round}\n")).collect();
            for name in ["host", "local"] {
                let read = format!("-n kept exec {name} -- cat /data/rounds");
                k.until(&read, |text| text.trim() == expected.trim())?;
            }
            Ok(())
        };
        let delete = || k.run("-n kept delete pod host local");
        run(1)?;
        delete()?;
        run(2)?;
        let identity = "-n kept get pods -o 'jsonpath={.items[*].status.containerStatuses[0].containerID}'";
        let before = k.run(identity)?;
        cluster.terminate()?;
        cluster.launch(&[])?;
        cluster.wait_ready()?;
        let read = "-n kept exec local -- cat /data/rounds";
        k.until(read, |text| text.trim() == "1\n2")?;
        ensure!(k.run(identity)? == before, "the restart of the server restarted containers");
        delete()?;
        ensure!(mounted_below(&local)? == 0, "the volume is still mounted");
        run(3)?;
        delete()?;
        for path in [&host_path, &local] {
            ensure!(fs::read_to_string(path.join("rounds"))? == "1\n2\n3\n", "{} has lost data", path.display());
        }
        remove(&k, "kept", &["host", "local"])
    })
}

pub(super) fn remove(k: &Kubectl, namespace: &str, claims: &[&str]) -> anyhow::Result<()> {
    for claim in claims {
        k.run(&format!("-n {namespace} delete pvc {claim} --wait=false"))?;
        k.run(&format!("delete pv {namespace}-{claim} --wait=false"))?;
    }
    Ok(())
}

pub fn wrong_volumes_are_told(cluster: &mut Cluster) -> anyhow::Result<()> {
    in_namespace(cluster, "wrong-volumes", |cluster| {
        let k = &cluster.kubectl;
        let directory = fresh_directory("wrong")?;
        let missing = directory.join("missing").display().to_string();
        let here = |path: &str, host: &str| format!("local: {{path: {path}}}\n  {}", AFFINITY.replace("HOST", host));
        k.apply(&claim("wrong-volumes", "missing", &here(&missing, "node-1")))?;
        k.apply(&claim("wrong-volumes", "elsewhere", &here("/tmp", "other")))?;
        k.apply(&bare_claim("wrong-volumes", "late"))?;
        let of_claim = |name: &str| format!("persistentVolumeClaim: {{claimName: {name}}}");
        let unprocessed = |why: &str| {
            format!(
                "Unable to attach or mount volumes: unmounted volumes=[data], unattached volumes=[], failed to process volumes=[data]: {why}"
            )
        };
        let cases = [
            (
                "missing",
                of_claim("missing"),
                format!("MountVolume.NewMounter initialization failed for volume \"wrong-volumes-missing\" : path \"{missing}\" does not exist"),
            ),
            (
                "elsewhere",
                of_claim("elsewhere"),
                "MountVolume.NodeAffinity check failed for volume \"wrong-volumes-elsewhere\" : no matching NodeSelectorTerms".to_owned(),
            ),
            ("late", of_claim("late"), unprocessed("error processing PVC wrong-volumes/late: PVC is not bound")),
            (
                "none",
                of_claim("none"),
                unprocessed("error processing PVC wrong-volumes/none: failed to fetch PVC from API server: persistentvolumeclaims \"none\" not found"),
            ),
            (
                "unknown",
                "cephfs: {monitors: ['127.0.0.1:6789']}".to_owned(),
                unprocessed("failed to get Plugin from volumeSpec for volume \"data\" err=no volume plugin matched: this node cannot mount volumes of the type cephfs"),
            ),
        ];
        for (name, volume, _) in &cases {
            k.apply(&pod("wrong-volumes", name, volume, "true"))?;
        }
        for (name, _, message) in &cases {
            let events = format!(
                "-n wrong-volumes get events --field-selector reason=FailedMount,involvedObject.name={name} -o 'jsonpath={{.items[*].message}}'"
            );
            k.until(&events, |text| text.contains(message.as_str()))?;
        }
        // The pods wait for this directory.
        fs::create_dir(&missing)?;
        k.apply(&claim("wrong-volumes", "late", &format!("hostPath: {{path: {}}}", directory.join("late").display())))?;
        k.run("-n wrong-volumes wait --for=condition=Ready pod/late pod/missing")?;
        k.run("-n wrong-volumes delete pods --all")?;
        remove(k, "wrong-volumes", &["missing", "elsewhere", "late"])
    })
}
