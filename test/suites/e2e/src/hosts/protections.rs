//! A protection that a user has written down holds, or its route is closed and the status names it.

use anyhow::ensure;
use serde_json::json;

use super::remedies::{until_clean, verdict};
use super::together::step;
use super::{Host, explained, start};
use crate::gateway_definitions::define;
use crate::host::shell;
use crate::kubectl::eventually;

const NGINX: &str = "nginx.ingress.kubernetes.io";
const GUARDED: &str = "{name: guarded, protocol: HTTP, port: 8082, filters: {requests: [{type: ExternalAuth}]}}";
const OPEN: &str = "{name: http, protocol: HTTP, port: 80}";

pub fn hold() -> anyhow::Result<()> {
    explained(vec![Host::start("server-1", 1)?], |hosts| {
        start(hosts, 1, "")?;
        let (server, k) = (&hosts[0], hosts[0].kubectl()?);
        k.run("create deployment web --image=coracle.invalid/web:v1")?;
        k.run("expose deployment web --port=8080")?;
        k.run("rollout status deployment/web")?;
        step("Ingresses", || of_ingresses(server))?;
        step("a wildcard", || of_wildcard(server))?;
        step("Gateways", || of_gateways(server))
    })
}

fn answers(server: &Host, host: &str, wanted: &str) -> anyhow::Result<()> {
    let line =
        format!("curl -s -m 10 -o /dev/null -w %{{http_code}} -H Host:{host} http://{}/hostname", server.address);
    eventually(|| {
        let status = shell(&line)?;
        ensure!(status == wanted, "{host} answers {status}, not {wanted}");
        Ok(())
    })
}

fn of_ingresses(server: &Host) -> anyhow::Result<()> {
    let k = server.kubectl()?;
    k.run("create secret generic users '--from-literal=auth=me:{SHA}EfatjsUqKYSrqv18O1FlA3hcIHI='")?;
    for (name, rest, status) in [
        (
            "admin",
            format!(",tls=admin --annotation {NGINX}/auth-type=basic --annotation {NGINX}/auth-secret=users"),
            "308",
        ),
        ("typo", format!(" --annotation {NGINX}/allow-list-source-range=198.51.100.0/24"), "503"),
        ("snippet", format!(" --class traefik --annotation '{NGINX}/server-snippet=deny all;'"), "503"),
    ] {
        k.run(&format!("create ingress {name} --rule={name}.example/*=web:8080{rest}"))?;
        answers(server, &format!("{name}.example"), status)?;
    }
    verdict(server, "default/typo", "allow-list-source-range")?;
    verdict(server, "default/snippet", "server-snippet")?;
    k.run("delete ingress --all")?;
    until_clean(server)
}

fn of_wildcard(server: &Host) -> anyhow::Result<()> {
    let k = server.kubectl()?;
    let authority = pki::CertificateAuthority::generate("zone")?;
    let names = pki::Sans { hostnames: vec!["*.zone.example".to_owned()], ips: Vec::new() };
    let leaf = authority.issue_server("zone", &[], &names)?;
    server.write("etc/zone.pem", &authority.cert_pem())?;
    let (metadata, data) = (
        json!({"name": "zone", "namespace": "kube-system"}),
        json!({"tls.crt": leaf.cert_pem(), "tls.key": leaf.key_pem()}),
    );
    let spec =
        json!({"tls": [{"hosts": ["*.zone.example"], "secretName": "zone"}], "rules": [{"host": "*.zone.example"}]});
    k.apply(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data}).to_string())?;
    k.apply(
        &json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": metadata, "spec": spec})
            .to_string(),
    )?;

    k.run("create ingress bank --rule=bank.zone.example/*=web:8080")?;
    let found = verdict(server, "default/bank", "kube-system/zone has *.zone.example")?;
    answers(server, "bank.zone.example", "404")?;

    let command = found.remedy.split('`').nth(1).and_then(|line| line.strip_prefix("coracle kubectl "));
    k.run(command.unwrap_or_default())?;
    let trusting = "curl -fsS --cacert /etc/coracle/zone.pem --resolve bank.zone.example:443:127.0.0.1";
    eventually(|| server.run(&format!("{trusting} https://bank.zone.example/hostname")))?;
    until_clean(server)
}

/// A Gateway, and its route for the host `NAME.test`.
fn gateway(name: &str, listener: &str, infrastructure: &str) -> String {
    format!(
        "{{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {{name: {name}}},
  spec: {{gatewayClassName: coracle, listeners: [{listener}], infrastructure: {{{infrastructure}}}}}}}
---
{{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {{name: {name}}},
  spec: {{hostnames: [{name}.test], parentRefs: [{{name: {name}}}], rules: [{{backendRefs: [{{name: web, port: 8080}}]}}]}}}}
---
"
    )
}

fn of_gateways(server: &Host) -> anyhow::Result<()> {
    let k = server.kubectl()?;
    define(&k)?;
    let wanted = format!("{}.201", server.address.rsplit_once('.').unwrap_or_default().0);
    let asking = format!("annotations: {{metallb.io/loadBalancerIPs: {wanted}}}");
    let all = [("outer", OPEN, ""), ("inner", OPEN, ""), ("door", GUARDED, ""), ("asking", OPEN, &asking)];
    k.apply(&format!("---\n{}", all.map(|(name, listener, more)| gateway(name, listener, more)).concat()))?;
    verdict(server, "default/inner", "load-balancer-addresses")?;
    verdict(server, "default/door", "the field filters")?;
    verdict(server, "default/asking", &wanted)?;
    for (host, status) in [("outer.test", "200"), ("inner.test", "404"), ("asking.test", "404")] {
        answers(server, host, status)?;
    }
    ensure!(!server.run("ss -Hltn")?.contains(":8082 "), "the listener with a filter is open");

    k.run("delete gateway door inner outer")?;
    let first = wanted.replace(".201", ".200");
    server.coracle(&format!("settings set load-balancer-addresses={first}-{wanted}"))?;
    eventually(|| shell(&format!("curl -fsS -m 3 -H Host:asking.test http://{wanted}/hostname")))?;
    answers(server, "asking.test", "404")?;
    until_clean(server)
}
