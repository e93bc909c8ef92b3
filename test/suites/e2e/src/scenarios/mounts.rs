//! Volumes in the shapes that charts use, and the end of their claims.

use anyhow::ensure;

use super::in_namespace;
use crate::cluster::Cluster;
use crate::kubectl::Kubectl;

const POD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: chart, namespace: mounts}
spec:
  restartPolicy: Never
  securityContext: {runAsUser: 1000, runAsGroup: 1000, fsGroup: 1000}
  volumes:
  - {name: data, persistentVolumeClaim: {claimName: first}}
  - {name: scratch, emptyDir: {}}
  - {name: settings, configMap: {name: settings}}
  - {name: authority, configMap: {name: kube-root-ca.crt}}
  containers:
  - name: main
    image: coracle.invalid/busybox:test
    command: [sh, -ec, 'until grep -q red /app/colour; do sleep 0.1; done; touch /data/x /app/cache/x; test -s /app/ca']
    volumeMounts:
    - {name: data, mountPath: /data, subPath: db}
    - {name: settings, mountPath: /app}
    - {name: scratch, mountPath: /app/cache, subPath: a/b}
    - {name: authority, mountPath: /app/ca, subPath: ca.crt}
";

fn claim(name: &str, volume: &str) -> String {
    format!(
        "
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: {name}, namespace: mounts}}
spec: {{accessModes: [ReadWriteOnce], volumeName: '{volume}', resources: {{requests: {{storage: 1Mi}}}}}}
"
    )
}

pub fn of_charts(cluster: &mut Cluster) -> anyhow::Result<()> {
    in_namespace(cluster, "mounts", |cluster| {
        let k = &cluster.kubectl;
        k.run("-n mounts create configmap settings --from-literal=colour=blue")?;
        k.apply(&claim("first", ""))?;
        k.apply(POD)?;
        k.run("-n mounts wait --for=condition=Ready pod/chart")?;
        k.run(r#"-n mounts patch configmap settings -p '{"data":{"colour":"red"}}'"#)?;
        k.until("-n mounts get pod chart -o 'jsonpath={.status.phase}'", |phase| phase == "Succeeded")?;
        let volume = k.run("-n mounts get pvc first -o 'jsonpath={.spec.volumeName}'")?;
        k.run(&format!(r#"patch pv {volume} -p '{{"spec":{{"persistentVolumeReclaimPolicy":"Retain"}}}}'"#))?;
        // The claim stays as long as the finished pod.
        let stays = k.refused("-n mounts delete pvc first --timeout=1s")?;
        ensure!(stays.contains("timed out waiting"), "the deletion of the claim ends with: {stays}");
        k.run("-n mounts delete pod chart")?;
        k.until("-n mounts get pvc -o name", str::is_empty)?;
        taken_over(k, &volume)
    })
}

/// Another claim takes a retained volume, and the volume is deleted with that claim.
fn taken_over(k: &Kubectl, volume: &str) -> anyhow::Result<()> {
    let directory = k.run(&format!("get pv {volume} -o 'jsonpath={{.spec.hostPath.path}}{{.spec.local.path}}'"))?;
    k.run(&format!(r#"patch pv {volume} -p '{{"spec":{{"claimRef":null}}}}'"#))?;
    k.apply(&claim("second", volume))?;
    k.until("-n mounts get pvc second -o 'jsonpath={.status.phase}'", |phase| phase == "Bound")?;
    k.run(&format!(r#"patch pv {volume} -p '{{"spec":{{"persistentVolumeReclaimPolicy":"Delete"}}}}'"#))?;
    k.run("-n mounts delete pvc second")?;
    k.until(&format!("get pv {volume} --ignore-not-found -o name"), str::is_empty)?;
    ensure!(!std::path::Path::new(&directory).exists(), "{directory} is left behind");
    Ok(())
}
