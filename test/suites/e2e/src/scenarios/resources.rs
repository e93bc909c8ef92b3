//! Dynamic resources: devices of a driver, before and after a restart of the agent.

use std::fs;

use anyhow::ensure;

use super::devices::Plugin;
use super::in_namespace;
use crate::cluster::Cluster;
use crate::host;
use crate::kubectl::{Kubectl, eventually};

const DRIVER: &str = "devices.dra.example";

/// A pod with a claim from `source`. Its container ends when it is told to, and starts again.
fn pod(name: &str, source: &str) -> String {
    format!(
        "
apiVersion: v1
kind: Pod
metadata: {{name: {name}, namespace: resources}}
spec:
  terminationGracePeriodSeconds: 0
  resourceClaims: [{{name: sample, {source}}}]
  containers:
  - name: main
    image: coracle.invalid/busybox:test
    command: [sh, -c, 'trap exit TERM; while :; do sleep 1; done']
    resources: {{claims: [{{name: sample}}]}}
"
    )
}

/// Starts a pod with a claim of the same name, and returns its device.
fn start(k: &Kubectl, name: &str) -> anyhow::Result<String> {
    let devices = "devices: {requests: [{name: main, exactly: {deviceClassName: sample}}]}";
    k.apply(&format!(
        "{{apiVersion: resource.k8s.io/v1, kind: ResourceClaim, metadata: {{name: {name}, namespace: resources}}, spec: {{{devices}}}}}"
    ))?;
    k.apply(&pod(name, &format!("resourceClaimName: {name}")))?;
    k.run(&format!("-n resources wait --for=condition=Ready pod/{name}"))?;
    device(k, name)
}

/// Returns the device that the pod's container has.
fn device(k: &Kubectl, pod: &str) -> anyhow::Result<String> {
    k.run(&format!("-n resources exec {pod} -- sh -c 'test -r /dev/$DEVICE_main && echo $DEVICE_main'"))
}

fn until_status(k: &Kubectl, pod: &str, field: &str, expected: &str) -> anyhow::Result<()> {
    let line = format!("-n resources get pod {pod} -o 'jsonpath={{.status.containerStatuses[0].{field}}}'");
    k.until(&line, |text| text == expected).map(drop)
}

pub fn of_claims(cluster: &mut Cluster) -> anyhow::Result<()> {
    in_namespace(cluster, "resources", |cluster| {
        let k = cluster.kubectl.clone();
        let state = host::work_dir().join("dra");
        let root = host::work_dir().canonicalize()?.join("data/agent/kubelet");
        let _ = fs::remove_dir_all(&state);
        let arguments =
            [root.as_os_str(), cluster.kubeconfig.as_os_str(), "node-1".as_ref(), "2".as_ref(), state.as_os_str()];
        let _driver = Plugin::start("test-dra-driver", &arguments)?;
        k.apply(&format!(
            "
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata: {{name: sample}}
spec: {{selectors: [{{cel: {{expression: device.driver == '{DRIVER}'}}}}]}}
"
        ))?;
        k.until("get resourceslices -o 'jsonpath={.items[*].spec.driver}'", |text| text == DRIVER)?;
        let first = start(&k, "one")?;
        ensure!(first != start(&k, "two")?, "two pods have the same device: {first}");
        until_status(&k, "one", "allocatedResourcesStatus[0].resources[0].health", "Healthy")?;

        cluster.kill()?;
        cluster.launch(&[])?;
        cluster.wait_ready()?;
        k.run("-n resources exec one -- kill 1")?;
        until_status(&k, "one", "restartCount", "1")?;
        k.run("-n resources wait --for=condition=Ready pod/one")?;
        ensure!(device(&k, "one")? == first, "the pod has another device after the restart");
        fs::write(state.join("sick"), &first)?;
        until_status(&k, "one", "allocatedResourcesStatus[0].resources[0].health", "Unhealthy")?;

        // Both devices are in use, so the next pod waits.
        k.apply(&format!(
            "
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {{name: sample, namespace: resources}}
spec: {{spec: {{devices: {{requests: [{{name: main, exactly: {{deviceClassName: sample}}}}]}}}}}}
---{}",
            pod("three", "resourceClaimTemplateName: sample")
        ))?;
        let why = "-n resources get pod three -o 'jsonpath={.status.conditions[?(@.type==\"PodScheduled\")].message}'";
        k.until(why, |text| text.contains("cannot allocate all claims"))?;
        k.run("-n resources delete pod two --now")?;
        let calls = || fs::read_to_string(state.join("calls")).unwrap_or_default();
        eventually(|| {
            ensure!(calls().lines().any(|call| call == "unprepare two"), "the device was not given back: {}", calls());
            Ok(())
        })?;
        k.run("-n resources wait --for=condition=Ready pod/three")?;
        ensure!(device(&k, "three")? != first, "a device has two users: {first}");
        k.run("delete deviceclass sample").map(drop)
    })
}
