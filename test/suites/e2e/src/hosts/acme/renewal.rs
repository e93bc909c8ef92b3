//! Two renewals of `web.example` under traffic. The leader dies during the second.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, ensure};
use testkit::Wait;

use super::pebble::Pebble;
use crate::hosts::Host;
use crate::hosts::together::step;
use crate::kubectl::{Kubectl, eventually};

/// Its last third leaves time for a new leader, which waits until the dead server's node is no longer Ready.
pub const LIFETIME: Duration = Duration::from_secs(165);
const NAME: &str = "web.example";
const PACE: Duration = Duration::from_millis(100);

pub struct Renewals {
    /// The leader.
    pub killed: usize,
    /// From its death to the next certificate.
    pub takeover: Duration,
    /// To the other servers.
    pub requests: usize,
}

pub fn without_a_failed_request(k: &Kubectl, hosts: &mut [Host], pebble: &Pebble) -> anyhow::Result<Renewals> {
    let is_over = AtomicBool::new(false);
    let addresses: Vec<_> = hosts.iter().map(|host| host.address.clone()).collect();
    std::thread::scope(|scope| {
        let is_over = &is_over;
        let clients = addresses.iter().map(|address| scope.spawn(move || keep_visiting(pebble, address, is_over)));
        let clients: Vec<_> = clients.collect();
        let renewed = renew_twice(k, hosts, pebble);
        is_over.store(true, Ordering::Relaxed);

        let (killed, takeover) = renewed?;
        let mut requests = 0;
        for (_, client) in clients.into_iter().enumerate().filter(|(server, _)| *server != killed) {
            requests += client.join().map_err(|_| anyhow!("a client panicked"))??;
        }
        Ok(Renewals { killed, takeover, requests })
    })
}

/// Returns the number of requests, or the first failure.
fn keep_visiting(pebble: &Pebble, address: &str, is_over: &AtomicBool) -> anyhow::Result<usize> {
    let mut count = 0;
    while !is_over.load(Ordering::Relaxed) {
        let status = pebble.visit(NAME, address)?.status;
        ensure!(status == 200, "{address} answers {status}");
        count += 1;
        std::thread::sleep(PACE);
    }
    Ok(count)
}

fn renew_twice(k: &Kubectl, hosts: &mut [Host], pebble: &Pebble) -> anyhow::Result<(usize, Duration)> {
    let first = pebble.visit(NAME, &hosts[0].address)?.certificate;
    step("the certificate is renewed", || next_certificate(pebble, &hosts[0], &first))?;

    let holder = k.run("-n kube-system get lease coracle-acme -o jsonpath={.spec.holderIdentity}")?;
    let leader = hosts.iter().position(|host| holder.starts_with(&host.name)).context(holder.clone())?;
    let survivor = (leader + 1) % hosts.len();
    pebble.point(NAME, &hosts[survivor])?;

    let last = step("the leader dies during the next order", || {
        let before = pebble.validations(NAME)?;
        pebble.signal_dns("STOP")?;
        Wait::every(PACE).until_blocking(|| {
            ensure!(pebble.validations(NAME)? > before, "no validation has begun");
            Ok(())
        })?;
        hosts[leader].kill()?;
        pebble.signal_dns("CONT")?;
        Ok(pebble.visit(NAME, &hosts[survivor].address)?.certificate)
    })?;

    let death = Instant::now();
    next_certificate(pebble, &hosts[survivor], &last)?;
    Ok((leader, death.elapsed()))
}

fn next_certificate(pebble: &Pebble, server: &Host, old: &[u8]) -> anyhow::Result<Vec<u8>> {
    eventually(|| {
        let certificate = pebble.visit(NAME, &server.address)?.certificate;
        ensure!(certificate != old, "{} still has the old certificate", server.name);
        Ok(certificate)
    })
}
