//! Three servers whose manifests and key files differ, and add-ons that break or go away.

use std::fs;

use anyhow::ensure;

use super::Host;
use super::joining::wait_members;
use super::scenarios::explained;
use super::terminal::converse;
use super::together::{hosts, start, step};
use crate::host::binary;
use crate::kubectl::{Kubectl, eventually};

const TRAEFIK: &str = "
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: traefik}
spec: {controller: traefik.io/ingress-controller}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec: {ingressClassName: traefik, defaultBackend: {service: {name: web, port: {number: 80}}}}
";
const CHART: &str = "
apiVersion: helm.cattle.io/v1
kind: HelmChart
metadata: {name: web}
spec: {chart: web, jobImage: 'coracle.invalid/busybox:test'}
";

pub fn need_no_hand_work() -> anyhow::Result<()> {
    explained(hosts(3, 0)?, |hosts| {
        start(hosts, 3, "")?;
        let k = hosts[0].kubectl()?;
        step("the gateway follows a removed Traefik", || removed_traefik(&k, &hosts[0]))?;
        k.apply(CHART)?;
        k.until_ok("get job helm-install-web")?;
        k.run(
            "-n kube-system create configmap coredns-custom '--from-literal=a.override=hosts { 192.0.2.5 nas.lan }'",
        )?;
        k.run(r#"-n kube-system patch configmap coredns-custom -p '{"data": {"a.override": "whoami"}}'"#)?;

        step("a key file counts once all servers have it", || restart_with_key_file_and_without_helm(hosts))?;
        step("restarted nodes keep the last good DNS rules", || {
            eventually(|| k.run("run asker --image=coracle.invalid/busybox:test -- sleep 3600"))?;
            k.until("exec asker -- nslookup -type=a nas.lan.", |text| text.contains("192.0.2.5"))
        })?;
        step("a terminal is asked before that pod loses its token", || {
            hosts[0].coracle("certificate rotate-service-account-key")?;
            let line = format!("{} certificate retire-service-account-keys", binary().display());
            converse(hosts[0].command("script".as_ref()), &line, "n", 1, &["Pod default/asker", "no key was retired"])
        })?;
        step("a HelmChart goes without its controller", || {
            k.run("delete helmchart web --wait=false")?;
            k.until("get helmcharts -o name", str::is_empty)?;
            k.lacks("clusterrolebinding helm:default:web")
        })?;
        step("the latest change of a manifest wins", || manifests(&k, hosts))
    })
}

fn removed_traefik(k: &Kubectl, server: &Host) -> anyhow::Result<()> {
    k.apply(TRAEFIK)?;
    let status = r#"{"status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.9"}]}}}"#;
    k.run(&format!("patch ingress web --subresource=status --type=merge -p '{status}'"))?;

    k.run("delete ingressclass traefik")?;
    k.until("get ingress web -o jsonpath={.status}", |text| text.contains(&server.address)).map(drop)
}

fn restart_with_key_file_and_without_helm(hosts: &mut [Host]) -> anyhow::Result<()> {
    let expected = ["until it is also on server-2, server-3.", "until it is also on server-3.", "key file   "];
    for (host, expected) in hosts.iter_mut().zip(expected) {
        host.write("etc/keys", &format!("{}=\n", "A".repeat(43)))?;
        host.terminate()?;
        let flags = "--disable-helm-controller --secrets-encryption-key-file /etc/coracle/keys";
        host.launch(&format!("{} {flags}", host.launched()))?;
        wait_members(host, 3)?;
        eventually(|| {
            let status = host.coracle("secrets-encrypt status")?;
            ensure!(status.contains(expected), "{status}");
            Ok(())
        })?;
    }
    Ok(())
}

fn manifests(k: &Kubectl, hosts: &mut [Host]) -> anyhow::Result<()> {
    const FILE: &str = "data/server/manifests/shop.yaml";
    const VERSION: &str = "get configmap shop -o jsonpath={.data.version}";
    let change = |host: &Host, version: &str| {
        host.write(
            FILE,
            &format!("{{apiVersion: v1, kind: ConfigMap, metadata: {{name: shop}}, data: {{version: {version}}}}}"),
        )?;
        k.until(VERSION, |text| text == version)
    };
    let restart = |host: &mut Host, event: &str| {
        host.terminate()?;
        host.relaunch()?;
        k.until("-n kube-system get events -o 'jsonpath={.items[*].message}'", |text| text.contains(event))
    };

    change(&hosts[1], "one")?;
    change(&hosts[2], "two")?;
    hosts[2].kill()?;
    restart(
        &mut hosts[1],
        "server-2 leaves out its copy of shop.yaml, because that file was changed later on server-3",
    )?;
    ensure!(k.run(VERSION)? == "two", "the old copy has come back");

    change(&hosts[1], "three")?;
    change(&hosts[0], "four")?;
    fs::remove_file(hosts[0].dir.join(FILE))?;
    let records = "-n kube-system get secrets --field-selector type=coracle.io/manifest \
                   -o 'go-template={{range .items}}{{base64decode .data.history}}{{end}}'";
    k.until(records, |text| text.contains(r#""isRemoved":true"#))?;
    k.run("delete configmap shop")?;
    restart(&mut hosts[1], "was removed later on server-1")?;
    k.lacks("configmap shop")
}
