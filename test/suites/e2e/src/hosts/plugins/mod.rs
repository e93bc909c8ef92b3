//! Other people's CNI plugins, instead of the built-in network and beside it.

pub mod beside;
pub mod calico;
mod filter;
pub mod instead;

use std::path::Path;

use anyhow::Context as _;

use super::Host;
use crate::kubectl::Kubectl;

/// Debian's package `containernetworking-plugins`.
const STANDARD_PLUGINS: &str = "/usr/lib/cni";
const LOOKUP: &str = "exec client -- nslookup -type=a -timeout=2 kubernetes.default.svc.cluster.local.";

fn are_installed() -> bool {
    let is_there = Path::new(STANDARD_PLUGINS).join("ptp").exists();
    if !is_there {
        testkit::skip("all, since the package containernetworking-plugins is missing");
    }
    is_there
}

/// Finds the pod that runs `sleep 7353`.
fn sleeping_process(host: &Host) -> anyhow::Result<u32> {
    let is_it = |pid: &u32| {
        std::fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.ends_with("\x007353\0"))
    };
    host.processes().into_iter().find(is_it).context("the pod does not run")
}

/// Starts a pod whose label `run` is its name. `more` are further arguments of `kubectl run`.
fn start_pod(k: &Kubectl, name: &str, host: &Host, more: &str) -> anyhow::Result<()> {
    let spec = serde_json::json!({"spec": {"nodeName": host.name, "terminationGracePeriodSeconds": 0}});
    k.until_ok("get serviceaccount default")?;
    k.run(&format!("run {name} '--overrides={spec}' {more}"))?;
    k.run(&format!("wait pod/{name} --for=condition=Ready")).map(drop)
}
