//! Follows the guide to HTTPS, with Pebble in place of Let's Encrypt.

use std::time::Duration;

use anyhow::ensure;

use super::{Page, log_in, wildcard};
use crate::hosts::acme::pebble::Pebble;
use crate::hosts::{Host, explained, start};
use crate::kubectl::eventually;

const DOMAIN: &str = "web.example.com";

pub fn followed() -> anyhow::Result<()> {
    let words = [("DOMAIN", DOMAIN), ("EMAIL", "you@example.com"), ("OTHER_NAME", "intranet.example.com")];
    let guide = Page::read("docs/https.md", &words)?;

    explained(vec![Host::start("server-1", 1)?], |hosts| {
        let pebble = Pebble::start(hosts, Duration::from_hours(90 * 24))?;
        start(hosts, 1, &format!(" --acme-directory={}", Pebble::directory()))?;
        let server = &hosts[0];
        log_in(server, "")?;
        let visitor = visitor_of(server)?;

        guide.run_all(server, "1. Run the application", 0..1)?;
        guide.run_all(server, "2. Publish it", 0..1)?;
        guide.until(&visitor, "2. Publish it", 1, "Hello")?;
        order(&guide, server, &visitor, &pebble)?;
        guide.run_all(server, "4. Redirect HTTP to HTTPS", 0..1)?;
        guide.until(&visitor, "4. Redirect HTTP to HTTPS", 1, &format!("https://{DOMAIN}/"))?;
        own_certificate(&guide, server)?;
        guide.finish_sections(|heading| !wildcard::SECTIONS.contains(&heading))
    })
}

/// Starts a computer that finds the name at the server, and trusts only Pebble.
fn visitor_of(server: &Host) -> anyhow::Result<Host> {
    let visitor = Host::start("visitor", 20)?;
    visitor.write("etc/root.pem", &Pebble::root()?)?;
    visitor.write("etc/hosts", &format!("{} {DOMAIN}\n", server.address))?;
    visitor.run("mount --bind /etc/coracle/hosts /etc/hosts")?;
    log_in(&visitor, "CURL_CA_BUNDLE=/etc/coracle/root.pem")?;
    Ok(visitor)
}

/// At first, the CA finds the name at a closed port.
fn order(guide: &Page, server: &Host, visitor: &Host, pebble: &Pebble) -> anyhow::Result<()> {
    const STEP: &str = "3. Get a certificate from Let's Encrypt";
    guide.run_all(server, STEP, 0..2)?;
    guide.until(server, "If no certificate arrives", 0, "has no certificate")?;
    ensure!(pebble.visit(DOMAIN, &server.address).is_err(), "the certificate is trusted too early");

    pebble.point(DOMAIN, server)?;
    eventually(|| pebble.visit(DOMAIN, &server.address))?;
    guide.until(server, STEP, 2, "CertificateIssued")?;
    guide.until(visitor, STEP, 3, "Hello")
}

fn own_certificate(guide: &Page, server: &Host) -> anyhow::Result<()> {
    const STEP: &str = "Use your own certificate";
    guide.run_all(server, STEP, 0..3)?;
    guide.until(server, STEP, 3, "Hello")?;

    // A renewal.
    guide.run_all(server, STEP, 0..2)?;
    guide.until(server, STEP, 3, "Hello")
}
