//! A renewal by cert-manager, while clients open new connections to all names and another keeps its connection.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{anyhow, ensure};
use serde_json::json;

use crate::host::work_dir;
use crate::hosts::Host;
use crate::hosts::acme::pebble::Pebble;
use crate::hosts::s3::Outside;
use crate::kubectl::eventually;

const PACE: Duration = Duration::from_millis(20);
/// For each client. They last longer than the waits of a renewal may.
const REQUESTS_MAX: usize = 30_000;
const LASTING_CLIENT: &str = "lasting-client";

/// Returns the number of requests. Fails if one of them does, or if a name keeps the old certificate.
pub fn under_load(server: &Host, visitor: &Host, pebble: &Pebble, names: &[String]) -> anyhow::Result<usize> {
    let address = &server.address;
    let first = names.iter().map(|name| eventually(|| certificate_of(pebble, name, address)));
    let first = first.collect::<anyhow::Result<Vec<_>>>()?;
    ensure!(first.iter().all(|certificate| *certificate == first[0]), "the names have different certificates");

    let _lasting = keep_a_connection(visitor, &names[0])?;
    let is_over = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        let clients = names.iter().map(|name| scope.spawn(move || keep_connecting(pebble, name, address, is_over)));
        let clients: Vec<_> = clients.collect();
        let renewed = renew(server, pebble, names, &first[0]);
        is_over.store(true, Ordering::Relaxed);

        let mut requests = renewed?;
        for client in clients {
            requests += client.join().map_err(|_| anyhow!("a client panicked"))??;
        }
        Ok(requests)
    })
}

/// Asks for a renewal as `cmctl renew` does. Returns the number of requests on the lasting connection, of which some
/// come after the change.
fn renew(server: &Host, pebble: &Pebble, names: &[String], old: &[u8]) -> anyhow::Result<usize> {
    let k = server.kubectl()?;
    let issuing = json!({"type": "Issuing", "status": "True", "reason": "ManuallyTriggered"});
    let patch = json!([{"op": "add", "path": "/status/conditions/-", "value": issuing}]);
    k.run(&format!("-n kube-system patch certificate wildcard --subresource=status --type=json --patch '{patch}'"))?;

    eventually(|| {
        for name in names {
            ensure!(certificate_of(pebble, name, &server.address)? != old, "{name} still has the old certificate");
        }
        Ok(())
    })?;

    let at_change = lasting_requests()?;
    eventually(|| {
        let count = lasting_requests()?;
        ensure!(count > at_change + 50, "the lasting connection has stopped after {count} requests");
        Ok(count)
    })
}

/// Fails unless the certificate is trusted and the application answers.
fn certificate_of(pebble: &Pebble, name: &str, address: &str) -> anyhow::Result<Vec<u8>> {
    let visit = pebble.visit(name, address)?;
    ensure!(visit.status == 200, "{name} answers {}", visit.status);
    Ok(visit.certificate)
}

/// Returns the number of requests, or the first failure.
fn keep_connecting(pebble: &Pebble, name: &str, address: &str, is_over: &AtomicBool) -> anyhow::Result<usize> {
    let mut count = 0;
    while count < REQUESTS_MAX && !is_over.load(Ordering::Relaxed) {
        certificate_of(pebble, name, address)?;
        count += 1;
        std::thread::sleep(PACE);
    }
    Ok(count)
}

/// Starts curl, which logs the status of each request, and how many connections it has opened for it.
fn keep_a_connection(visitor: &Host, name: &str) -> anyhow::Result<Outside> {
    let mut curl = visitor.command(Path::new("curl"));
    curl.args(["-s", "--noproxy", "*", "--cacert", "/etc/coracle/root.pem", "--rate", "50/s", "-o", "/dev/null"]);
    curl.args(["-w", "%{stderr}%{http_code}+%{num_connects}\n"]);
    let client = Outside::start(LASTING_CLIENT, curl.arg(format!("https://{name}/hostname?[1-{REQUESTS_MAX}]")))?;
    eventually(|| {
        ensure!(lasting_requests()? > 0, "curl has no answer yet");
        Ok(())
    })?;
    Ok(client)
}

/// Fails if one of curl's requests has failed, or has needed a second connection.
fn lasting_requests() -> anyhow::Result<usize> {
    let log = fs::read_to_string(work_dir().join(format!("{LASTING_CLIENT}.log")))?;
    let (whole_lines, _) = log.rsplit_once('\n').unwrap_or_default();
    for (number, line) in whole_lines.lines().enumerate() {
        ensure!(line == if number == 0 { "200+1" } else { "200+0" }, "curl's request {number} has the result {line}");
    }
    Ok(whole_lines.lines().count())
}
