//! Follows the guides to development clusters, on a laptop and in CI. The reader has Podman.

use std::fs;

use anyhow::ensure;

use super::{HOME, IMAGE, Page, log_in};
use crate::host::{repository, work_dir};
use crate::hosts::dev::Laptop;
use crate::hosts::manual::mount_own_directories;
use crate::hosts::{Host, installing};

const PODMAN: (&str, &str) = ("docker build", "podman build");

fn laptop() -> anyhow::Result<Host> {
    let laptop = Laptop::start("podman")?;
    let archive = repository().join("build/images/busybox.tar");
    // Podman cannot build on an image without a history. An import gives it one.
    let container = laptop.sh(&format!("podman create --quiet --network=none oci-archive:{}", archive.display()))?;
    laptop.sh(&format!("podman export {container} | podman import - {}", IMAGE.1))?;

    let host = laptop.host;
    mount_own_directories(&host)?;
    // A Docker engine of the real machine must not become the driver.
    host.stand_in("docker", "#!/bin/sh\nexit 1\n")?;
    let podman = "CONTAINERS_CONF=/etc/coracle/containers.conf CONTAINERS_STORAGE_CONF=/etc/coracle/storage.conf";
    log_in(&host, &format!("{podman} KUBECONFIG={HOME}/.kube/config"))?;
    Ok(host)
}

pub fn on_a_laptop() -> anyhow::Result<()> {
    const END: &str = "6. Stop it, or delete it";
    let guide = Page::read("docs/dev-cluster.md", &[PODMAN])?;
    let laptop = &laptop()?;

    guide.run_all(laptop, "1. Create a cluster", 0..2)?;
    guide.run_all(laptop, "2. Run your image", 0..3)?;
    guide.until(laptop, "3. Open it on localhost", 0, "Hello")?;
    guide.run_all(laptop, "3. Open it on localhost", 1..2)?;
    guide.run_all(laptop, "4. Change the code", 0..1)?;
    guide.until(laptop, "4. Change the code", 1, "Hello again")?;

    guide.run_all(laptop, "5. Describe the cluster in a file", 0..1)?;
    guide.until(laptop, "1. Create a cluster", 1, "agent-1")?;
    guide.run_all(laptop, END, 0..2)?;
    guide.until(laptop, "4. Change the code", 1, "Hello again")?;
    guide.run_all(laptop, "If the cluster does not start", 0..1)?;
    guide.run_all(laptop, END, 2..3)?;
    has_no_cluster(laptop)?;
    guide.finish()
}

pub fn in_ci() -> anyhow::Result<()> {
    let dist = work_dir().join("dist");
    let checksum = installing::pack(&dist)?;
    let url = format!("file://{}/{}", dist.display(), checksum.split_whitespace().last().unwrap_or_default());
    let guide = Page::read("docs/ci.md", &[PODMAN, ("ARCHIVE_URL", &url)])?;
    let runner = &laptop()?;

    guide.run_all(runner, "1. Take an application", 0..1)?;
    guide.run_all(runner, "2. Write the script", 0..1)?;
    guide.run_all(runner, "3. Run it", 0..1)?;
    has_no_cluster(runner)?;

    guide.ends_with(1, runner, "4. See it fail", 0)?;
    ensure!(fs::metadata(runner.path(HOME).join("cluster.log"))?.len() > 0, "the saved log is empty");
    has_no_cluster(runner)?;
    guide.run_all(runner, "4. See it fail", 1..2)?;

    guide.run_all(runner, "5. Add it to your pipeline", 0..1)?;
    runner.stand_in("sudo", "#!/bin/sh\nexec \"$@\"\n")?;
    runner.run(&format!("env TMPDIR=/var/lib/coracle {HOME}/install-coracle.sh"))?;
    runner.run("/usr/local/bin/coracle version")?;
    guide.run_all(runner, "If jobs share a machine", 0..1)?;
    guide.finish()
}

fn has_no_cluster(host: &Host) -> anyhow::Result<()> {
    let left = host.run("find /var/lib/coracle-dev -path */clusters/*")?;
    ensure!(left.is_empty(), "a cluster has left {left}");
    Ok(())
}
