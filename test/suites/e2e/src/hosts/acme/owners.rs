//! Who gets the certificate of a host, and what the status says about those that clients get.

use std::time::Duration;

use anyhow::ensure;
use serde_json::{Value, json};

use super::pebble::Pebble;
use super::{TLS_ACME, apply, event, ingress, trusted};
use crate::gateway_definitions;
use crate::hosts::Host;
use crate::hosts::remedies::{until_clean, verdict};
use crate::hosts::scenarios::explained;
use crate::hosts::together::{hosts, start, step};
use crate::kubectl::{Kubectl, eventually};

/// A renewal comes after a minute, and a warning after 75 seconds.
const LIFETIME: Duration = Duration::from_secs(90);
const GATEWAY: &str = "
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: entry, namespace: bank, annotations: {kubernetes.io/tls-acme: 'true'}}
spec:
  gatewayClassName: coracle
  listeners: [{name: https, port: 443, protocol: HTTPS, hostname: bank.example, tls: {certificateRefs: [{name: bank}]}}]
";

/// No Service exists, so an Ingress answers 503 and the Gateway 404.
pub fn keep_their_hosts() -> anyhow::Result<()> {
    explained(hosts(1, 0)?, |hosts| {
        let pebble = Pebble::start(hosts, LIFETIME)?;
        let flags = format!(" --acme-email=admin@example.com --acme-directory={}", Pebble::directory());
        step("the node is Ready", || start(hosts, 1, &flags))?;
        let k = hosts[0].kubectl()?;
        for name in ["bank", "shop", "site", "www.site", "orphan"] {
            pebble.point(&format!("{name}.example"), &hosts[0])?;
        }
        for namespace in ["bank", "shop", "login"] {
            k.run(&format!("create namespace {namespace}"))?;
        }

        step("a listener gets a certificate, and its guest none", || listener(&k, hosts, &pebble))?;
        step("a chart's leftovers and a redirect are no obstacle", || chart(&k, hosts, &pebble))?;
        apply(&k, &ingress("orphan", &["orphan.example"]))?;
        trusted(&pebble, hosts, "orphan.example", 503)?;
        k.run(&format!("annotate ingress orphan {TLS_ACME}-"))?;
        step("a reinstall keeps the certificate", || reinstall(&k, hosts, &pebble))?;

        step("the status names a certificate that nobody renews", || {
            let remedy = verdict(&hosts[0], "default/orphan", "the certificate of orphan.example")?.remedy;
            ensure!(remedy.contains(TLS_ACME), "{remedy}");
            hosts[0].coracle("status")?;
            k.run(&format!("annotate ingress orphan {TLS_ACME}=true"))?;
            trusted(&pebble, hosts, "orphan.example", 503)?;
            until_clean(&hosts[0])
        })
    })
}

fn ingress_in(namespace: &str, name: &str, host: &str) -> Value {
    let mut object = ingress(name, &[host]);
    object["metadata"]["namespace"] = namespace.into();
    object
}

/// No Ingress exists yet, so only the Gateway's wish opens port 80.
fn listener(k: &Kubectl, hosts: &[Host], pebble: &Pebble) -> anyhow::Result<()> {
    gateway_definitions::define(k)?;
    k.apply(GATEWAY)?;
    trusted(pebble, hosts, "bank.example", 404)?;
    k.until("-n bank get events --field-selector involvedObject.kind=Gateway", |all| {
        all.contains("CertificateIssued")
    })?;

    apply(k, &ingress_in("login", "theirs", "bank.example"))?;
    event(k, "theirs", "belongs to the namespace bank")?;
    k.lacks("-n login secret theirs")
}

fn chart(k: &Kubectl, hosts: &[Host], pebble: &Pebble) -> anyhow::Result<()> {
    let mut site = ingress("site", &["site.example"]);
    site["spec"]["tls"] = json!([]);
    let annotations = &mut site["metadata"]["annotations"];
    annotations["cert-manager.io/cluster-issuer"] = "letsencrypt".into();
    annotations["nginx.ingress.kubernetes.io/from-to-www-redirect"] = "true".into();
    apply(k, &site)?;
    trusted(pebble, hosts, "site.example", 503)?;
    trusted(pebble, hosts, "www.site.example", 308)
}

/// The guest asks for a certificate too, and is the oldest user of the host from the deletion on.
fn reinstall(k: &Kubectl, hosts: &[Host], pebble: &Pebble) -> anyhow::Result<()> {
    let shop = ingress_in("shop", "shop", "shop.example");
    apply(k, &shop)?;
    trusted(pebble, hosts, "shop.example", 503)?;
    let mut guest = ingress_in("login", "oauth2", "shop.example");
    guest["spec"]["rules"][0]["http"]["paths"][0]["path"] = "/oauth2".into();
    apply(k, &guest)?;
    event(k, "oauth2", "belongs to the namespace shop")?;

    k.run("-n shop delete ingress shop")?;
    event(k, "oauth2", "which still has its certificate")?;
    apply(k, &shop)?;
    trusted(pebble, hosts, "shop.example", 503)?;

    let first = pebble.visit("shop.example", &hosts[0].address)?.certificate;
    eventually(|| {
        ensure!(pebble.visit("shop.example", &hosts[0].address)?.certificate != first, "it is not renewed");
        Ok(())
    })?;
    k.lacks("-n login secret oauth2")
}
