//! One server keeps what the CA has signed, whatever fails afterwards, and notices a mended cause by itself.

use std::slice::from_ref;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::ensure;
use testkit::timed;

use super::front::Front;
use super::pebble::Pebble;
use super::{ISSUE_LIMIT, apply, event, ingress, trusted};
use crate::hosts::remedies::{until_clean, verdict};
use crate::hosts::scenarios::explained;
use crate::hosts::together::{hosts, start, step};
use crate::hosts::{GATEWAY, Host};
use crate::kubectl::{Kubectl, eventually};

/// No Ingress has a Service.
const SERVED: u16 = 503;
const MENDED_LIMIT: Duration = Duration::from_secs(60);

pub fn kept() -> anyhow::Result<()> {
    explained(hosts(1, 0)?, |hosts| {
        let pebble = Pebble::start(hosts, Duration::from_hours(90 * 24))?;
        let front = Front::start(&pebble)?;
        hosts[0].write("etc/hosts", &format!("127.0.0.1 localhost\n{GATEWAY} late.example\n"))?;
        hosts[0].run("mount --bind /etc/coracle/hosts /etc/hosts")?;
        let flags = format!(" --acme-email=admin@example.com --acme-directory={}", Front::directory());
        step("the node is Ready", || start(hosts, 1, &flags))?;
        let k = hosts[0].kubectl()?;

        // It fails during the other steps, so that its next attempt is minutes away.
        apply(&k, &ingress("late", &["late.example"]))?;
        step("a quota refuses the Secret", || refused_secret(&k, &hosts[0], &pebble))?;
        step("the download fails, and the server dies", || failed_download(&mut hosts[0], &pebble, &front))?;
        let server = &hosts[0];
        step("six hosts join one Secret", || six_hosts(&k, server, &pebble))?;
        step("a name is mended", || mended_name(server, &pebble))?;
        step("the CA asks for a renewal", || early_renewal(&k, server, &pebble, &front))?;
        until_clean(server)
    })
}

fn expect_signed(pebble: &Pebble, count: usize) -> anyhow::Result<()> {
    ensure!(pebble.signed()? == count, "the CA has signed {} certificates, not {count}", pebble.signed()?);
    Ok(())
}

fn refused_secret(k: &Kubectl, server: &Host, pebble: &Pebble) -> anyhow::Result<()> {
    pebble.point("full.example", server)?;
    k.run("create namespace full")?;
    k.run("-n full create quota full --hard=secrets=0")?;
    k.until("-n full get quota full -o jsonpath={.status.used.secrets}", |used| used == "0")?;
    let mut web = ingress("web", &["full.example"]);
    web["metadata"]["namespace"] = "full".into();
    apply(k, &web)?;

    let remedy = verdict(server, "full/web", "exceeded quota")?.remedy;
    ensure!(remedy.contains("quota") && !remedy.contains("acme-directory"), "{remedy}");
    event(k, "web", "exceeded quota")?;
    k.run("-n full delete quota full")?;
    timed("the Secret", MENDED_LIMIT, || trusted(pebble, from_ref(server), "full.example", SERVED))?;

    k.run("-n full delete ingress,secret web")?;
    web["spec"]["tls"][0]["secretName"] = "renamed".into();
    apply(k, &web)?;
    k.until_ok("-n full get secret renamed")?;
    expect_signed(pebble, 1)
}

fn failed_download(server: &mut Host, pebble: &Pebble, front: &Front) -> anyhow::Result<()> {
    pebble.point("busy.example", server)?;
    front.fails_next_download.store(true, Ordering::Relaxed);
    let k = server.kubectl()?;
    apply(&k, &ingress("busy", &["busy.example"]))?;
    event(&k, "busy", "503 Service Unavailable")?;

    server.kill()?;
    server.relaunch()?;
    trusted(pebble, from_ref(server), "busy.example", SERVED)?;
    expect_signed(pebble, 2)
}

fn six_hosts(k: &Kubectl, server: &Host, pebble: &Pebble) -> anyhow::Result<()> {
    for number in 1..=6 {
        let name = format!("app{number}.example");
        pebble.point(&name, server)?;
        let mut app = ingress(&format!("app{number}"), &[&name]);
        app["spec"]["tls"][0]["secretName"] = "shared".into();
        apply(k, &app)?;
        timed(&name, ISSUE_LIMIT, || trusted(pebble, from_ref(server), &name, SERVED))?;
    }
    expect_signed(pebble, 8)
}

fn mended_name(server: &Host, pebble: &Pebble) -> anyhow::Result<()> {
    eventually(|| {
        ensure!(pebble.validations("late.example")? >= 3, "its next attempt is near");
        Ok(())
    })?;
    verdict(server, "default/late", "connection refused")?;

    pebble.point("late.example", server)?;
    server.write("etc/hosts", &format!("127.0.0.1 localhost\n{} late.example\n", server.address))?;
    timed("the mended name", MENDED_LIMIT, || trusted(pebble, from_ref(server), "late.example", SERVED))?;
    ensure!(pebble.validations("late.example")? <= 5, "the probes have spent the CA's limit");
    expect_signed(pebble, 9)
}

fn early_renewal(k: &Kubectl, server: &Host, pebble: &Pebble, front: &Front) -> anyhow::Result<()> {
    pebble.point("revoked.example", server)?;
    front.revokes_next.store(true, Ordering::Relaxed);
    apply(k, &ingress("revoked", &["revoked.example"]))?;
    trusted(pebble, from_ref(server), "revoked.example", SERVED)?;
    eventually(|| expect_signed(pebble, 11))
}
