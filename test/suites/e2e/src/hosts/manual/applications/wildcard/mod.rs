//! Follows the sections on cert-manager in the guide to HTTPS, with BIND and Pebble, and renews the wildcard under load.
//!
//! No package has cert-manager. `CORACLE_CERT_MANAGER` names a directory with its `cert-manager.yaml`, archives of its
//! images in `images/`, and the Gateway API's `standard-install.yaml`.

mod bind;
mod renewal;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::ensure;
use serde_json::json;
use testkit::summarize;

use self::bind::{Bind, TSIG_SECRET, ZONE};
use super::{HOME, Page, log_in};
use crate::hosts::acme::pebble::Pebble;
use crate::hosts::remedies::until_clean;
use crate::hosts::together::step;
use crate::hosts::{Host, explained, start};
use crate::kubectl::Kubectl;

const WILDCARD: &str = "Get a wildcard certificate with cert-manager";
const GATEWAY_API: &str = "Use the wildcard with the Gateway API";
/// The sections of the guide that need cert-manager.
pub const SECTIONS: [&str; 2] = [WILDCARD, GATEWAY_API];

/// The namespaces of applications, each with the `spec.tls` of its Ingress. Charts write all three forms.
const TEAMS: [(&str, &str); 3] = [("shop", ""), ("blog", ",tls"), ("wiki", ",tls=missing")];
const ROUTE: &str = "
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: store, namespace: shop}
spec:
  parentRefs: [{name: entry, namespace: kube-system}]
  hostnames: [store.ZONE]
  rules: [{backendRefs: [{name: web, port: 80}]}]
";

pub fn followed() -> anyhow::Result<()> {
    let Some(downloads) = std::env::var_os("CORACLE_CERT_MANAGER").map(PathBuf::from) else {
        testkit::skip("the guide to wildcards: CORACLE_CERT_MANAGER does not name a directory with cert-manager");
        return Ok(());
    };

    explained(vec![Host::start("server-1", 1)?], |hosts| {
        let bind = Bind::start(&hosts[0])?;
        let pebble = Pebble::start_with_dns(hosts, Duration::from_hours(90 * 24), &format!("{}:53", bind.address()))?;
        let (directory, email) = (Pebble::directory(), "you@example.com");
        let words = [("ZONE", ZONE), ("NAME_SERVER", bind.address()), ("TSIG_SECRET", TSIG_SECRET), ("EMAIL", email)];
        let guide = Page::read("docs/https.md", &words)?.with("CA_URL", &directory);
        let visitor = visitor(&bind)?;

        prepare(&hosts[0], &bind, &downloads)?;
        // Coracle's own ACME is on, as it is for a reader of the whole guide.
        start(hosts, 1, &format!(" --acme-directory={directory} --acme-email={email}"))?;
        let (server, k) = (&hosts[0], hosts[0].kubectl()?);
        guide.run(server, "1. Run the application", 0)?;

        step("cert-manager fetches the wildcard", || fetch(&guide, server))?;
        guide.run(server, WILDCARD, 4)?;
        guide.until(&visitor, WILDCARD, 5, "Hello")?;
        let mut names = TEAMS.iter().map(|team| publish(&k, *team)).collect::<anyhow::Result<Vec<_>>>()?;
        let of_ingresses = step("renewal for Ingresses", || renewal::under_load(server, &visitor, &pebble, &names))?;

        // From here on, the listener's certificate serves all names.
        guide.run(server, GATEWAY_API, 0)?;
        guide.until(&visitor, GATEWAY_API, 1, "Hello")?;
        k.apply(&ROUTE.replace("ZONE", ZONE))?;
        names.insert(0, format!("store.{ZONE}"));
        let with_gateway = step("renewal with a Gateway", || renewal::under_load(server, &visitor, &pebble, &names))?;

        ensure!(pebble.validations(ZONE)? > 0, "the CA has not validated the zone");
        ensure!(pebble.signed()? == 3, "the CA has signed {} certificates", pebble.signed()?);
        names.iter().try_for_each(|name| never_ordered(&pebble, name))?;
        until_clean(server)?;
        summarize(&format!("two renewals lost none of {of_ingresses} and {with_gateway} requests"));
        guide.finish_sections(|heading| SECTIONS.contains(&heading))
    })
}

/// Starts a computer that asks BIND for names, and trusts only Pebble.
fn visitor(bind: &Bind) -> anyhow::Result<Host> {
    let visitor = Host::start("visitor", 20)?;
    visitor.write("etc/root.pem", &Pebble::root()?)?;
    bind.serve(&visitor)?;
    log_in(&visitor, "CURL_CA_BUNDLE=/etc/coracle/root.pem")?;
    Ok(visitor)
}

/// cert-manager finds the zone through the cluster's DNS, which forwards to the name server of the machine.
fn prepare(server: &Host, bind: &Bind, downloads: &Path) -> anyhow::Result<()> {
    let downloads = downloads.display();
    bind.serve(server)?;
    log_in(server, "")?;
    server.run(&format!("cp -r {downloads}/images /var/lib/coracle/agent"))?;
    server.run(&format!("cp {downloads}/cert-manager.yaml {downloads}/standard-install.yaml {HOME}")).map(drop)
}

fn fetch(guide: &Page, server: &Host) -> anyhow::Result<()> {
    let k = server.kubectl()?;
    guide.run(server, WILDCARD, 0)?;
    guide.repeat(server, WILDCARD, 1)?;

    let bundle = server.run("base64 --wrap=0 /etc/coracle/pebble.pem")?;
    let patch = json!({"spec": {"acme": {"caBundle": bundle}}});
    k.run(&format!("patch clusterissuer dns --type=merge --patch '{patch}'"))?;
    k.run("wait clusterissuer dns --for=condition=Ready --timeout=200s")?;

    guide.run(server, WILDCARD, 2)?;
    // Before version 1.18, a renewal keeps the key by default, which would be the easier case.
    k.run("-n kube-system annotate ingress wildcard cert-manager.io/private-key-rotation-policy=Always")?;
    guide.repeat(server, WILDCARD, 3).map(drop)
}

/// Starts an application in a new namespace, and returns its host name.
fn publish(k: &Kubectl, (namespace, tls): (&str, &str)) -> anyhow::Result<String> {
    let name = format!("{namespace}.{ZONE}");
    k.run(&format!("create namespace {namespace}"))?;
    k.run(&format!("-n {namespace} create deployment web --image=coracle.invalid/web:v1"))?;
    k.run(&format!("-n {namespace} expose deployment web --port=80 --target-port=8080"))?;
    k.run(&format!("-n {namespace} create ingress web --rule={name}/*=web:80{tls}"))?;
    Ok(name)
}

fn never_ordered(pebble: &Pebble, name: &str) -> anyhow::Result<()> {
    ensure!(pebble.validations(name)? == 0, "{name} was ordered, although the wildcard serves it");
    Ok(())
}
