//! Three servers fetch the certificates of Ingresses from a CA on the switch. No scenario may leave `acme-directory` at its
//! default.

mod front;
pub mod owners;
pub mod pebble;
pub mod records;
mod renewal;

use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::{Value, json};
use testkit::{expect_within, summarize, timed};

use self::pebble::Pebble;
use self::renewal::Renewals;
use super::Host;
use super::remedies::{until_clean, verdict};
use super::scenarios::explained;
use super::together::{hosts, start, step};
use crate::host::shell;
use crate::kubectl::{Kubectl, eventually};

const ISSUE_LIMIT: Duration = Duration::from_secs(30);
const TLS_ACME: &str = "kubernetes.io/tls-acme";
const WEB: &str = "
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: main, image: 'coracle.invalid/web:v1'}]}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
";
const TCP_ROUTE: &str = "
apiVersion: helm.cattle.io/v1
kind: HelmChartConfig
metadata: {name: traefik, namespace: kube-system}
spec: {valuesContent: 'ports: {broker: {port: 1883, exposedPort: 1883}}'}
---
apiVersion: traefik.io/v1alpha1
kind: IngressRouteTCP
metadata: {name: broker, namespace: default}
spec: {entryPoints: [broker], routes: [{match: 'HostSNI(`*`)', services: [{name: broker, port: 1883}]}]}
";

/// An Ingress with `tls-acme`, whose Secret has its name.
fn ingress(name: &str, hosts: &[&str]) -> Value {
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let paths = json!({"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]});
    let rules: Vec<_> = hosts.iter().map(|host| json!({"host": host, "http": paths})).collect();
    json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
        "metadata": {"name": name, "annotations": {TLS_ACME: "true"}},
        "spec": {"ingressClassName": "coracle", "tls": [{"hosts": hosts, "secretName": name}], "rules": rules},
    })
}

fn apply(k: &Kubectl, object: &Value) -> anyhow::Result<()> {
    k.apply(&object.to_string()).map(drop)
}

/// Waits until the object with this name has an Event with this text.
fn event(k: &Kubectl, name: &str, text: &str) -> anyhow::Result<()> {
    let line = format!("get events -A --field-selector involvedObject.name={name} -o jsonpath={{.items[*].message}}");
    println!("    {name}: {}", k.until(&line, |messages| messages.contains(text))?);
    Ok(())
}

/// Waits until all servers have a trusted certificate for this name, and answer with this status.
fn trusted(pebble: &Pebble, servers: &[Host], name: &str, status: u16) -> anyhow::Result<()> {
    servers.iter().try_for_each(|server| {
        eventually(|| {
            let found = pebble.visit(name, &server.address)?.status;
            ensure!(found == status, "{} answers {found} for {name}", server.name);
            Ok(())
        })
    })
}

/// The CA asks another server for each name, and its address may not use the Ingress.
pub fn issued() -> anyhow::Result<()> {
    explained(hosts(3, 0)?, |hosts| {
        let pebble = Pebble::start(hosts, Duration::from_hours(90 * 24))?;
        let flags =
            format!(" --acme-email=admin@example.com --acme-directory={} --redirect-to-https", Pebble::directory());
        step("nodes are Ready", || start(hosts, 3, &flags))?;
        let k = hosts[0].kubectl()?;
        let names = ["one.example", "two.example", "three.example"];
        names.iter().zip(&*hosts).try_for_each(|(name, server)| pebble.point(name, server))?;

        let mut web = ingress("web", &names);
        web["metadata"]["annotations"]["nginx.ingress.kubernetes.io/allowlist-source-range"] = "192.0.2.1".into();
        let begun = Instant::now();
        apply(&k, &web)?;
        names.iter().try_for_each(|name| trusted(&pebble, hosts, name, 403))?;
        expect_within("the certificate", begun.elapsed(), ISSUE_LIMIT);
        summarize(&format!("all servers have a trusted certificate after {:.1?}", begun.elapsed()));

        for name in names {
            ensure!(pebble.validations(name)? == 1, "the CA has validated {name} {} times", pebble.validations(name)?);
        }
        ensure!(k.run("get secret web -o jsonpath={.type}")? == "kubernetes.io/tls");
        Ok(())
    })
}

pub fn renewed() -> anyhow::Result<()> {
    explained(hosts(3, 0)?, |hosts| {
        let pebble = Pebble::start(hosts, renewal::LIFETIME)?;
        let flags = format!(" --acme-directory={} --node-monitor-grace-period=20s", Pebble::directory());
        step("nodes are Ready", || start(hosts, 3, &flags))?;
        let k = hosts[0].kubectl()?;
        k.apply(WEB)?;
        k.run("rollout status daemonset/web --timeout=200s")?;
        for name in ["web", "good", "traefik", "bought"] {
            pebble.point(&format!("{name}.example"), &hosts[0])?;
        }

        step("the setting turns it on", || turned_on(&k, hosts, &pebble))?;
        step("bad hosts hold up no other", || bad_hosts(&k, hosts, &pebble))?;
        step("Traefik's annotation needs no Secret", || like_traefik(&k, hosts, &pebble))?;
        let bought = step("some wishes are refused", || refused(&k, &hosts[1]))?;
        let Renewals { killed: leader, takeover, requests } = renewal::without_a_failed_request(&k, hosts, &pebble)?;

        hosts[leader].relaunch()?;
        let k = hosts[(leader + 1) % hosts.len()].kubectl()?;
        step("nothing else was ordered or written", || left_alone(&k, &pebble, &bought))?;
        // The unit tests play a whole hour.
        let orders = pebble.validations("bad.example")?;
        ensure!((2..=5).contains(&orders), "bad.example had {orders} orders");
        summarize(&format!("{requests} requests, renewed {takeover:.1?} after the leader died, {orders} bad orders"));

        step("the status heals", || {
            k.run("delete ingress mixed bought wild")?;
            until_clean(&hosts[leader])
        })?;
        step("a busy CA names the next attempt", || busy_ca(&hosts[leader], &pebble))
    })
}

fn turned_on(k: &Kubectl, hosts: &[Host], pebble: &Pebble) -> anyhow::Result<()> {
    apply(k, &ingress("web", &["web.example"]))?;
    event(k, "web", "coracle settings set acme-email=")?;
    k.lacks("-n kube-system lease coracle-acme")?;

    hosts[0].coracle("settings set acme-email=admin@example.com")?;
    trusted(pebble, hosts, "web.example", 200)?;
    event(k, "web", "has a certificate for web.example")
}

/// `bad.example` leads to a closed port, and the CA refuses `forbidden.example` at once.
fn bad_hosts(k: &Kubectl, hosts: &[Host], pebble: &Pebble) -> anyhow::Result<()> {
    let mixed = ingress("mixed", &["bad.example", "forbidden.example", "good.example"]);
    timed("the certificate beside bad hosts", ISSUE_LIMIT, || {
        apply(k, &mixed)?;
        trusted(pebble, hosts, "good.example", 200)
    })?;
    event(k, "mixed", "connection refused")?;
    event(k, "mixed", "forbidden by policy")?;

    k.run("delete ingress,secret mixed")?;
    let only_bad = ingress("mixed", &["bad.example"]);
    for _ in 0..6 {
        apply(k, &only_bad)?;
        k.run("delete ingress mixed")?;
    }
    apply(k, &only_bad)?;
    verdict(&hosts[2], "default/mixed", "connection refused").map(drop)
}

fn like_traefik(k: &Kubectl, hosts: &[Host], pebble: &Pebble) -> anyhow::Result<()> {
    let mut routed = ingress("routed", &["traefik.example"]);
    routed["metadata"]["annotations"] = json!({"traefik.ingress.kubernetes.io/router.tls.certresolver": "le"});
    routed["spec"]["ingressClassName"] = "traefik".into();
    routed["spec"]["tls"] = json!([]);
    apply(k, &routed)?;
    trusted(pebble, hosts, "traefik.example", 200)?;
    k.run("get secret acme-traefik.example")?;
    k.run("delete ingress routed")?;

    hosts[0].write("data/server/manifests/broker.yaml", TCP_ROUTE)?;
    event(k, "broker-yaml", "type LoadBalancer")?;
    event(k, "traefik", "type LoadBalancer")?;
    Ok(std::fs::remove_file(hosts[0].path("/var/lib/coracle/server/manifests/broker.yaml"))?)
}

/// Returns the version of a Secret that is not Coracle's.
fn refused(k: &Kubectl, witness: &Host) -> anyhow::Result<String> {
    let version = k.run("create secret generic bought --from-literal=a=b -o jsonpath={.metadata.resourceVersion}")?;
    apply(k, &ingress("bought", &["bought.example"]))?;
    apply(k, &ingress("wild", &["*.wild.example"]))?;
    let mut guest = ingress("guest", &["web.example"]);
    guest["metadata"]["namespace"] = "team".into();
    k.run("create namespace team")?;
    apply(k, &guest)?;

    event(k, "bought", "somebody else has written the Secret bought")?;
    event(k, "wild", "cert-manager")?;
    event(k, "guest", "belongs to the namespace default")?;
    verdict(witness, "default/wild", "wildcard")?;
    Ok(version)
}

fn left_alone(k: &Kubectl, pebble: &Pebble, bought: &str) -> anyhow::Result<()> {
    ensure!(k.run("get secret bought -o jsonpath={.metadata.resourceVersion}")? == bought, "the Secret was written");
    ["secret wild", "-n team secret guest"].into_iter().try_for_each(|secret| k.lacks(secret))?;
    ensure!(pebble.validations("bought.example")? == 0);
    Ok(())
}

fn busy_ca(server: &Host, pebble: &Pebble) -> anyhow::Result<()> {
    let tomorrow = || anyhow::Ok(shell("date -u -d tomorrow +%F")?.trim().to_owned());
    let before = tomorrow()?;
    server.coracle(&format!("settings set acme-directory={}", pebble.start_busy_ca()?))?;

    let remedy = verdict(server, "default/web", "503 Service Unavailable")?.remedy;
    ensure!(remedy.contains(&before) || remedy.contains(&tomorrow()?), "{remedy}");
    Ok(())
}
