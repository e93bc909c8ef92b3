//! Follows the guide to a colleague's kubeconfig, which she uses on a computer of her own.

use std::fs;

use anyhow::ensure;

use super::{HOME, Page, log_in};
use crate::hosts::{Host, explained, start};
use crate::kubectl::{Kubectl, eventually};

const PAGE: &str = "docs/users.md";
const TAKE_BACK: &str = "5. Take the access back";

pub fn followed() -> anyhow::Result<()> {
    explained(vec![Host::start("server-1", 1)?, Host::start("laptop", 20)?], |hosts| {
        start(&mut hosts[..1], 1, "")?;
        hosts.iter().try_for_each(|host| log_in(host, ""))?;
        let (server, laptop) = (&hosts[0], &hosts[1]);
        let guide = Page::read(PAGE, &[("ADDRESS", &server.address)])?;

        guide.run_all(server, "1. Prepare the namespace", 0..1)?;
        guide.run_all(server, "2. Create the user", 0..2)?;
        let alice = hand_over(&guide, server, laptop)?;
        guide.run_all(laptop, "4. Try it", 0..1)?;
        guide.ends_with(1, laptop, "4. Try it", 1)?;
        is_refused(&alice, "run root --image=none --privileged", "violates PodSecurity")?;
        is_refused(&alice, "-n users create token alice", "forbidden")?;

        by_another_address(&guide, server, laptop)?;
        guide.run_all(server, TAKE_BACK, 0..1)?;
        eventually(|| guide.ends_with(1, laptop, TAKE_BACK, 1))?;
        server.kubectl()?.run("-n users create serviceaccount alice")?;
        is_refused(&alice, "get pods", "You must be logged in")?;
        guide.finish()
    })
}

fn hand_over(guide: &Page, server: &Host, laptop: &Host) -> anyhow::Result<Kubectl> {
    guide.run_all(server, "3. Write the kubeconfig", 0..1)?;
    let file = format!("{HOME}/alice.yaml");
    fs::copy(server.path(&file), laptop.path(&file))?;
    Ok(Kubectl::new(&laptop.path(&file)))
}

fn is_refused(k: &Kubectl, line: &str, cause: &str) -> anyhow::Result<()> {
    let outcome = k.run(line).map_err(|error| format!("{error:#}"));
    ensure!(outcome.as_ref().is_err_and(|error| error.contains(cause)), "{line}: {outcome:?}");
    Ok(())
}

/// The server answers at an address that none of its interfaces has, as behind a router.
fn by_another_address(guide: &Page, server: &Host, laptop: &Host) -> anyhow::Result<()> {
    const PUBLIC: &str = "172.30.8.200";
    server.run(&format!("ip route add local {PUBLIC} dev eth0"))?;
    let guide = &guide.with("ADDRESS", PUBLIC);
    let alice = hand_over(guide, server, laptop)?;
    is_refused(&alice, "get pods", "x509: certificate is valid for")?;

    guide.run_all(server, "If kubectl rejects the server's certificate", 0..1)?;
    eventually(|| alice.run("get deployment web")).map(drop)
}
