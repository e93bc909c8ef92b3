//! Pods with special requirements, and pods that use too much.

use std::time::Duration;

use anyhow::ensure;

use super::in_namespace;
use crate::cluster::Cluster;

pub fn users(cluster: &mut Cluster) -> anyhow::Result<()> {
    in_namespace(cluster, "users", |cluster| {
        let k = &cluster.kubectl;
        k.apply(
            "
apiVersion: v1
kind: Pod
metadata: {name: group, namespace: users}
spec:
  terminationGracePeriodSeconds: 0
  securityContext: {runAsGroup: 2000}
  containers: [{name: main, image: 'coracle.invalid/busybox:test', command: [sh, -c, 'id; exec sleep 3600']}]
---
apiVersion: v1
kind: Pod
metadata: {name: own, namespace: users}
spec:
  terminationGracePeriodSeconds: 0
  hostUsers: false
  volumes: [{name: scratch, emptyDir: {}}]
  containers:
  - name: main
    image: coracle.invalid/busybox:test
    command: [sh, -c, 'cat /proc/self/uid_map; touch /scratch/file; stat -c owner=%u /scratch/file /etc/hosts; echo end; exec sleep 3600']
    volumeMounts: [{name: scratch, mountPath: /scratch}]
",
        )?;
        let id = k.until("-n users logs group", |text| text.ends_with('\n'))?;
        ensure!(id.contains("uid=0") && id.contains("gid=2000"), "it ran as {id}");

        let able = "get node node-1 -o 'jsonpath={.status.runtimeHandlers[*].features.userNamespaces}'";
        if k.run(able)?.contains("true") {
            let told = k.until("-n users logs own", |text| text.contains("end\n"))?;
            let first = told.split_whitespace().nth(1).and_then(|id| id.parse::<u32>().ok());
            ensure!(first.is_some_and(|id| id >= 65536), "its root is the node's: {told}");
            ensure!(told.matches("owner=0\n").count() == 2, "its files are not its own: {told}");
            return Ok(());
        }
        testkit::skip("user namespaces, which this runtime lacks");
        let refusal = "can't set `spec.hostUsers: false`, runtime does not support user namespaces";
        k.until("-n users get events --field-selector reason=FailedCreatePodSandBox", |e| e.contains(refusal))?;
        let state = k.run("-n users get pod own -o 'jsonpath={.status.phase} {.status.podIP}'")?;
        ensure!(state.trim() == "Pending", "it is {state}");
        let log = k.refused("-n users logs own")?;
        let why = "(BadRequest): container \"main\" in pod \"own\" is waiting to start: ContainerCreating";
        ensure!(log.contains(why), "its log is {log}");
        Ok(())
    })
}

pub fn disk(cluster: &mut Cluster) -> anyhow::Result<()> {
    in_namespace(cluster, "disk", |cluster| {
        let k = &cluster.kubectl;
        k.apply(
            "
apiVersion: v1
kind: Pod
metadata: {name: volume, namespace: disk}
spec:
  volumes: [{name: scratch, emptyDir: {sizeLimit: 1Mi}}]
  containers:
  - name: main
    image: coracle.invalid/busybox:test
    command: [sh, -c, 'dd if=/dev/zero of=/scratch/file bs=1M count=3; exec sleep 3600']
    volumeMounts: [{name: scratch, mountPath: /scratch}]
---
apiVersion: v1
kind: Pod
metadata: {name: layer, namespace: disk}
spec:
  containers:
  - name: main
    image: coracle.invalid/busybox:test
    command: [sh, -c, 'dd if=/dev/zero of=/file bs=1M count=3; exec sleep 3600']
    resources: {limits: {ephemeral-storage: 1Mi}}
---
apiVersion: v1
kind: Pod
metadata: {name: modest, namespace: disk}
spec:
  volumes: [{name: scratch, emptyDir: {sizeLimit: 9Mi}}]
  containers:
  - name: main
    image: coracle.invalid/busybox:test
    command: [sh, -c, 'dd if=/dev/zero of=/scratch/file bs=1M count=3; exec sleep 3600']
    resources: {limits: {ephemeral-storage: 9Mi}}
    volumeMounts: [{name: scratch, mountPath: /scratch}]
",
        )?;
        for (pod, message) in [
            ("volume", "Usage of EmptyDir volume \"scratch\" exceeds the limit \"1Mi\"."),
            ("layer", "Pod ephemeral local storage usage exceeds the total limit of containers 1Mi."),
        ] {
            let status =
                format!("-n disk get pod {pod} -o 'jsonpath={{.status.phase}} {{.status.reason}} {{.status.message}}'");
            k.until(&status, |text| text.trim() == format!("Failed Evicted {message}"))?;
        }
        let phase = k.run("-n disk get pod modest -o 'jsonpath={.status.phase}'")?;
        ensure!(phase == "Running", "the modest one is {phase}");
        Ok(())
    })
}

pub fn exits_after_a_restart(cluster: &mut Cluster) -> anyhow::Result<()> {
    in_namespace(cluster, "exits", |cluster| {
        cluster.kubectl.apply(
            "
apiVersion: v1
kind: Pod
metadata: {name: ending, namespace: exits}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - name: main
    image: coracle.invalid/busybox:test
    command: [sh, -c, 'until [ -e /tmp/end ]; do sleep 0.1; done']
",
        )?;
        cluster.kubectl.run("-n exits wait --for=condition=Ready pod/ending")?;
        cluster.kill()?;
        cluster.launch(&[])?;
        cluster.wait_ready()?;
        let k = &cluster.kubectl;
        // The node counts as ready before its kubelet listens again.
        k.until_ok("-n exits exec ending -- touch /tmp/end")?;
        let restarts = "-n exits get pod ending -o 'jsonpath={.status.containerStatuses[0].restartCount}'";
        k.within(Duration::from_secs(20), restarts, |text| text == "1")?;
        Ok(())
    })
}
