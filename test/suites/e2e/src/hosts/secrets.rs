//! Three servers encrypt the plain Secrets of an earlier release, and replace their key again and again.

pub(super) mod copies;

use std::fs::{self, File};
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{anyhow, ensure};

use super::Host;
use super::joining::{grow, wait_members};
use super::scenarios::explained;
use super::together::{hosts, step};
use crate::host;

/// The start of the values of that release's Secrets, in base64.
const CANARY: &str = "cmVsZWFzZWQtY2FuYXJ5";
const READ: &str = "get secrets -A -o jsonpath={.items[*].data.password}";

pub fn erased() -> anyhow::Result<()> {
    explained(hosts(4, 0)?, |hosts| {
        let (servers, late) = hosts.split_at_mut(3);
        unpack_release(&servers[0], "v1-93dd8ba.tar.zst")?;
        let before = grow(servers)?.run(READ)?;
        ensure!(before.contains(CANARY) && servers.iter().all(has_plain_secrets), "the release has no plain Secrets");
        step("an interrupted `enable` is reported and finished", || {
            interrupted(servers, "enable", "in plain text")?;
            ensure!(!servers.iter().any(has_plain_secrets), "a plain Secret remains");
            Ok(())
        })?;
        step("every server replaces the key during writes", || rotated_during_writes(servers))?;
        step("the same for `rotate-keys`", || interrupted(servers, "rotate-keys", "with an earlier key"))?;
        step("a server that is down is named", || one_is_down(servers))?;
        step("a server that joins later gets no plain Secret", || {
            late[0].launch(servers[1].launched())?;
            wait_members(&servers[0], 4)?;
            ensure!(!has_plain_secrets(&late[0]), "it has one");
            late[0].coracle("secrets-encrypt status")
        })?;
        for server in hosts {
            ensure!(server.kubectl()?.run(READ)? == before, "{} has other Secrets", server.name);
        }
        Ok(())
    })
}

pub(super) fn unpack_release(server: &Host, name: &str) -> anyhow::Result<()> {
    let packed = File::open(host::repository().join("test/released").join(name))?;
    let archive = server.dir.join("release.tar");
    fs::write(&archive, zstd::decode_all(packed)?)?;
    host::shell(&format!("tar -xf {} -C {}", archive.display(), server.dir.display())).map(drop)
}

fn has_plain_secrets(server: &Host) -> bool {
    server.run(&format!("grep -rlF {CANARY} /var/lib/coracle/server")).is_ok()
}

/// The ID of the key, after a check that all servers have it and no other.
fn only_key(servers: &[Host]) -> anyhow::Result<String> {
    let status = servers[0].coracle("secrets-encrypt status")?;
    ensure!(status.contains("All Secrets in the store are encrypted."), "{status}");
    let ids = servers.iter().map(key_ids).collect::<anyhow::Result<Vec<_>>>()?;
    ensure!(ids.iter().all(|of_one| of_one.len() == 1 && *of_one == ids[0]), "the keys are {ids:?}");
    Ok(ids[0][0].clone())
}

fn key_ids(server: &Host) -> anyhow::Result<Vec<String>> {
    let keys = fs::read_to_string(server.dir.join("data/server/tls/secrets.keys"))?;
    Ok(keys.lines().filter_map(|line| line.split(' ').next()).map(str::to_owned).collect())
}

fn fails(server: &Host, line: &str, parts: &[&str]) -> anyhow::Result<()> {
    let said =
        server.coracle(line).map_or_else(|error| Ok(error.to_string()), |said| Err(anyhow!("{line}: {said}")))?;
    ensure!(parts.iter().all(|part| said.contains(part)), "{said}\ndoes not say {parts:?}");
    Ok(())
}

/// The last server cannot write its new checkpoint, once.
fn interrupted(servers: &[Host], command: &str, remains: &str) -> anyhow::Result<()> {
    let line = format!("secrets-encrypt {command}");
    servers[2].run("ln -s /dev/null /var/lib/coracle/server/db/state.redb.new")?;
    fails(&servers[1], &line, &["server-3", "cannot erase"])?;
    fails(&servers[0], "secrets-encrypt status", &[remains, "server-3"])?;
    let key = key_ids(&servers[0])?.remove(0);
    servers[0].coracle(&line)?;
    ensure!(only_key(servers)? == key, "the repetition made another key");
    Ok(())
}

fn rotated_during_writes(servers: &[Host]) -> anyhow::Result<()> {
    let kubectls = servers.iter().map(Host::kubectl).collect::<anyhow::Result<Vec<_>>>()?;
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let writing = scope.spawn(|| {
            let mut turns = kubectls.iter().cycle().enumerate().take_while(|_| !is_over.load(Ordering::Relaxed));
            turns.try_for_each(|(n, k)| k.run(&format!("create secret generic load-{n} --from-literal=a=b")).map(drop))
        });
        let rotated = servers.iter().try_for_each(|server| {
            let before = key_ids(server)?;
            server.coracle("secrets-encrypt rotate-keys")?;
            ensure!(!before.contains(&only_key(servers)?), "the key is the same");
            Ok(())
        });
        is_over.store(true, Ordering::Relaxed);
        rotated.and(writing.join().map_err(|_| anyhow!("the client panicked"))?)
    })
}

fn one_is_down(servers: &mut [Host]) -> anyhow::Result<()> {
    let key = only_key(servers)?;
    servers[2].terminate()?;
    fails(&servers[0], "secrets-encrypt status", &["Not checked", "server-3"])?;
    fails(&servers[0], "secrets-encrypt rotate-keys", &["server-3"])?;
    servers[2].relaunch()?;
    wait_members(&servers[0], 3)?;
    ensure!(only_key(servers)? == key, "the refused command changed the key");
    Ok(())
}
