//! Devices, pods and captures for these scenarios.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use anyhow::{Context as _, ensure};

use crate::families::at;
use crate::hosts::{GATEWAY, GATEWAY_V6, Host, traffic};
use crate::kubectl::{Kubectl, eventually};

pub const WIREGUARD: &str = "flannel-backend=wireguard-native";
const SECRET: &str = "a-secret-of-the-pod";

/// The program ends with its device or its host.
pub fn start_device(host: &Host) -> anyhow::Result<()> {
    let mut command = host.command("wireguard-go".as_ref());
    let status = command.arg("coracle-wg").stdout(Stdio::null()).stderr(Stdio::null()).status()?;
    ensure!(status.success(), "wireguard-go on {} ended with {status}", host.name);
    Ok(())
}

/// Starts a pod with the name of its node, and returns its addresses.
pub fn start_pod(k: &Kubectl, host: &Host) -> anyhow::Result<Vec<String>> {
    let name = &host.name;
    // Without a token, it also starts on an agent that boots without a server.
    let spec = format!(r#"{{"spec":{{"nodeName":"{name}","automountServiceAccountToken":false}}}}"#);
    k.run(&format!("run {name} --image=coracle.invalid/web:v1 --overrides='{spec}'"))?;
    k.run(&format!("wait --for=condition=Ready pod/{name} --timeout=180s"))?;
    let addresses = k.run(&format!("get pod {name} -o 'jsonpath={{.status.podIPs[*].ip}}'"))?;
    Ok(addresses.split_whitespace().map(str::to_owned).collect())
}

pub fn fetch(host: &Host, pod: &str) -> anyhow::Result<()> {
    host.run(&format!("curl -gsSf -m 3 -o /dev/null -A {SECRET} http://{}/bytes/20000", at(pod, 8080))).map(drop)
}

/// Whether the host's cable shows the text of a request to a pod of another node.
pub fn shows_clear_text(host: &Host, pod: &str) -> anyhow::Result<bool> {
    const END: &str = "the-end-of-the-capture";
    let mut command = host.command("tcpdump".as_ref());
    command.args("-i eth0 -Z root -s 512 -U --immediate-mode -w /run/capture".split(' '));
    let mut capture = command.stderr(Stdio::piped()).spawn()?;
    let mut said = BufReader::new(capture.stderr.take().context("no pipe")?).lines();
    ensure!(said.any(|line| line.is_ok_and(|line| line.contains("listening"))), "tcpdump does not start");

    eventually(|| fetch(host, pod))?;
    let gateway = if host.address.contains(':') { GATEWAY_V6 } else { GATEWAY };
    traffic::from(&host.proc_dir(), || {
        Ok(std::net::UdpSocket::bind(at(&host.address, 0))?.send_to(END.as_bytes(), (gateway, 9))?)
    })?;
    eventually(|| host.run(&format!("grep -qa {END} /run/capture")))?;
    capture.kill()?;
    capture.wait()?;
    Ok(String::from_utf8_lossy(&std::fs::read(host.path("/run/capture"))?).contains(SECRET))
}

/// Waits until the node's device has the fault `cause`, or none.
pub fn until_fault(k: &Kubectl, host: &Host, cause: Option<&str>) -> anyhow::Result<()> {
    let condition = r#".status.conditions[?(@.type=="PodNetworkUnavailable")]"#;
    let line = format!("get node {} -o 'jsonpath={{{condition}.message}}'", host.name);
    k.until(&line, |text| cause.map_or(text.is_empty(), |cause| text.contains(cause))).map(drop)
}
