//! Devices of a plugin, before and after a restart of the agent.

use std::ffi::OsStr;
use std::fs::File;
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, ensure};

use super::in_namespace;
use crate::cluster::Cluster;
use crate::host;
use crate::host::built_binary;
use crate::kubectl::Kubectl;

fn pod(name: &str, count: usize) -> String {
    format!(
        "
apiVersion: v1
kind: Pod
metadata: {{name: {name}, namespace: devices}}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - name: main
    image: coracle.invalid/busybox:test
    command: [sleep, '3600']
    resources: {{limits: {{example.com/sample: {count}}}}}
"
    )
}

/// A plugin that ends with the scenario.
pub struct Plugin(Child);

impl Plugin {
    /// Starts a program that was built with the tests. Its output goes to a file of its name.
    pub fn start(program: &str, arguments: &[&OsStr]) -> anyhow::Result<Self> {
        let log = File::create(host::work_dir().join(program).with_extension("log"))?;
        let mut command = Command::new(built_binary().with_file_name(program));
        let child = command.args(arguments).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn();
        Ok(Self(child.with_context(|| format!("{program} starts"))?))
    }
}

impl Drop for Plugin {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn until_amount(k: &Kubectl, expected: &str) -> anyhow::Result<()> {
    let line = "get node node-1 -o 'jsonpath={.status.allocatable.example\\.com/sample}'";
    k.until(line, |text| text == expected).map(drop)
}

fn devices(k: &Kubectl, pod: &str) -> anyhow::Result<String> {
    k.run(&format!(
        "-n devices exec {pod} -- sh -c 'test -r /dev/sample && ls /plugins/sample.sock >/dev/null && echo $DEVICES'"
    ))
}

pub fn of_a_plugin(cluster: &mut Cluster) -> anyhow::Result<()> {
    in_namespace(cluster, "devices", |cluster| {
        let k = cluster.kubectl.clone();
        let directory = host::work_dir().canonicalize()?.join("data/agent/kubelet/device-plugins");
        let plugin = Plugin::start("test-device-plugin", &[directory.as_os_str(), "2".as_ref()])?;
        until_amount(&k, "2")?;
        for name in ["one", "two"] {
            k.apply(&pod(name, 1))?;
            k.run(&format!("-n devices wait --for=condition=Ready pod/{name}"))?;
        }
        let first = devices(&k, "one")?;
        ensure!(first != devices(&k, "two")?, "two pods have the same device: {first}");
        k.apply(&pod("three", 1))?;
        let reason = "-n devices get pod three -o 'jsonpath={.status.conditions[*].message}'";
        k.until(reason, |text| text.contains("Insufficient example.com/sample"))?;

        cluster.kill()?;
        cluster.launch(&[])?;
        cluster.wait_ready()?;
        until_amount(&k, "2")?;
        ensure!(devices(&k, "one")? == first, "the pod has another device after the restart");
        k.run("-n devices delete pod two --now")?;
        k.run("-n devices wait --for=condition=Ready pod/three")?;
        ensure!(devices(&k, "three")? != first, "a device has two users: {first}");

        drop(plugin);
        until_amount(&k, "0")?;
        ensure!(devices(&k, "one")? == first, "the pod lost its device with the plugin");
        Ok(())
    })
}

/// An administrator advertises a resource in the node's status, as Kubernetes' documentation describes.
pub fn of_an_administrator(cluster: &mut Cluster) -> anyhow::Result<()> {
    in_namespace(cluster, "dongles", |cluster| {
        let k = &cluster.kubectl;
        let advertise = |amount: &str| {
            let patch = format!(r#"{{"status":{{"capacity":{{"example.com/dongle":{amount}}}}}}}"#);
            k.run(&format!("patch node node-1 --subresource=status --type=merge -p '{patch}'"))
        };
        k.apply(&pod("one", 1).replace("devices", "dongles").replace("sample", "dongle"))?;
        let verdict = "-n dongles get pod one -o 'jsonpath={.status.conditions[0].reason} {.status.conditions[0].observedGeneration}'";
        k.until(verdict, |text| text == "Unschedulable 1")?;
        advertise("4")?;
        k.run("-n dongles wait --for=condition=Ready pod/one")?;
        advertise("null")?;
        k.until("get node node-1 -o jsonpath={.status.allocatable}", |text| !text.contains("dongle")).map(drop)
    })
}
