//! A running node follows changes of its registries, of the machine's CAs, and of the size of its disk.
//! It reads the machine's files as the C library does.

use anyhow::ensure;
use serde_json::json;

use super::application::pod_processes;
use super::images::{fails, run_on};
use super::registry::{Image, PASSWORD, Registry, USER};
use super::scenarios::explained;
use super::together::{hosts, start, step};
use super::{GATEWAY, Host};
use crate::host::binary;
use crate::kubectl::Kubectl;
use crate::resolver::OutsideResolver;

const NODE: &str = "server-1";
const KUBELET_DIRECTORY: &str = "/var/lib/coracle/agent/kubelet";

pub fn latin_1_spoils_no_file() -> anyhow::Result<()> {
    let _resolver = OutsideResolver::start((GATEWAY, 53))?;
    explained(hosts(1, 0)?, |hosts| {
        let resolvers = format!("nameserver {GATEWAY}\nsearch office.example\n");
        for (name, text) in [("resolv.conf", resolvers.as_str()), ("hosts", "127.0.0.1 localhost\n")] {
            std::fs::write(hosts[0].dir.join("etc").join(name), [b"# B\xfcro\n", text.as_bytes()].concat())?;
            hosts[0].run(&format!("mount --bind /etc/coracle/{name} /etc/{name}"))?;
        }
        start(hosts, 1, "")?;

        let k = hosts[0].kubectl()?;
        for (name, host_network) in [("plain", false), ("on-host", true)] {
            let containers =
                [json!({"name": "main", "image": "coracle.invalid/busybox:test", "command": ["sleep", "3600"]})];
            let spec = json!({"hostNetwork": host_network, "containers": containers});
            k.apply(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}).to_string())?;
        }
        k.until("exec plain -- nslookup -type=a outside.example.", |answer| answer.contains(GATEWAY))?;
        k.run("exec plain -- grep office.example /etc/resolv.conf")?;
        k.until_ok("exec on-host -- grep localhost /etc/hosts").map(drop)
    })
}

pub fn need_no_restart() -> anyhow::Result<()> {
    explained(hosts(1, 0)?, |hosts| {
        let authority = pki::CertificateAuthority::generate("office")?;
        let registry = Registry::start(5001, Some(&authority))?;
        for name in ["first:1", "second:1"] {
            registry.push(&Image::build(name, 1024)?, name)?;
        }
        let image = |name: &str| format!("{}/{name}:1", registry.address);

        hosts[0].write("etc/machine.crt", &pki::CertificateAuthority::generate("public")?.cert_pem())?;
        hosts[0].environment.push(("SSL_CERT_FILE", "/etc/coracle/machine.crt".into()));
        hosts[0].run(&format!("mount --mkdir -t tmpfs -o size=1g disk {KUBELET_DIRECTORY}"))?;
        start(hosts, 1, "")?;
        let host = &hosts[0];
        let k = host.kubectl()?;
        runs(&k, "old", "coracle.invalid/web:v1")?;
        let before = pod_processes(host);

        step("a new CA and a new login count", || {
            fails(&k, "untrusted", NODE, &image("untrusted"), "unknown authority")?;
            let file = json!({"configs": {&registry.address: {"auth": {"username": USER, "password": PASSWORD}}}});
            host.write("etc/registries.yaml", &file.to_string())?;
            host.write("etc/machine.crt", &authority.cert_pem())?;
            runs(&k, "first", &image("first"))
        })?;
        step("a mistake is named, and the earlier login stays", || {
            host.write("etc/registries.yaml", "mirors: {}")?;
            runs(&k, "second", &image("second"))?;
            fails(&k, "absent", NODE, &image("absent"), "mirors")?;
            ["settings", "check-config"].iter().try_for_each(|command| finds_the_mistake(host, command))
        })?;
        step("the disk grows", || {
            host.run(&format!("mount -o remount,size=2g {KUBELET_DIRECTORY}"))?;
            k.until("get nodes -o jsonpath={..capacity.ephemeral-storage}", |size| size == "2Gi").map(drop)
        })?;

        let after = pod_processes(host);
        ensure!(before.iter().all(|process| after.contains(process)), "a pod has restarted");
        Ok(())
    })
}

fn runs(k: &Kubectl, name: &str, image: &str) -> anyhow::Result<()> {
    run_on(k, name, NODE, image)?;
    k.run(&format!("wait --for=condition=Ready pod/{name}")).map(drop)
}

fn finds_the_mistake(host: &Host, command: &str) -> anyhow::Result<()> {
    let output = host.command(&binary()).arg(command).output()?;
    let said = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(!output.status.success() && said.contains("mirors"), "{command} says {said}");
    Ok(())
}
