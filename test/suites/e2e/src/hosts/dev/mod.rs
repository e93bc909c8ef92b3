//! Development clusters on a host that plays a developer's laptop.

pub mod project;
pub mod scenario;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};

use super::Host;
use crate::host::{binary, repository};
use crate::kubectl::eventually;

const KUBECONFIG: &str = "/etc/coracle/kubeconfig";
/// Podman keeps everything in the host's own directories. It cannot raise limits where root lacks CAP_SYS_RESOURCE.
const PODMAN_SETTINGS: &str = "[containers]\ndefault_ulimits = []\n\
    [engine]\ncgroup_manager = 'cgroupfs'\nevents_logger = 'none'\nruntime = 'runc'\n\
    [network]\nnetwork_config_dir = '/etc/coracle/networks'\n";
const PODMAN_STORAGE: &str =
    "[storage]\ndriver = 'overlay'\ngraphroot = '/var/lib/coracle/podman'\nrunroot = '/run/podman-storage'\n";

pub struct Laptop {
    pub host: Host,
    pub driver: &'static str,
}

impl Laptop {
    pub fn start(driver: &'static str) -> anyhow::Result<Self> {
        let host = Host::start("laptop", 1)?;
        host.write("etc/containers.conf", PODMAN_SETTINGS)?;
        host.write("etc/storage.conf", PODMAN_STORAGE)?;
        // `/var/lib` is in memory here.
        host.run("mkdir -p /var/lib/coracle/dev /var/lib/coracle-dev")?;
        host.run("mount --bind /var/lib/coracle/dev /var/lib/coracle-dev")?;
        Ok(Self { host, driver })
    }

    /// Runs a shell command as the developer.
    pub fn sh(&self, line: &str) -> anyhow::Result<String> {
        let mut command = self.host.command(Path::new("sh"));
        command.args(["-c", &format!("coracle() {{ {} \"$@\"; }}; {line}", binary().display())]);
        command.env("KUBECONFIG", KUBECONFIG).env("HOME", "/run/home");
        command.env("CONTAINERS_CONF", "/etc/coracle/containers.conf");
        command.env("CONTAINERS_STORAGE_CONF", "/etc/coracle/storage.conf");
        let output = command.output().with_context(|| line.to_owned())?;
        ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr).trim());
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    pub fn up(&self, arguments: &str) -> anyhow::Result<String> {
        self.sh(&format!("coracle dev up --driver={} {arguments}", self.driver))
    }

    /// Repeats a command until it succeeds and prints `text`.
    pub fn until(&self, line: &str, text: &str) -> anyhow::Result<()> {
        eventually(|| {
            let output = self.sh(line)?;
            ensure!(output.contains(text), "{line}: {output:?} lacks {text:?}");
            Ok(())
        })
    }

    /// Makes an archive with a version of the test's web server as `web:latest`, under the name that Podman gives it.
    pub fn web_archive(&self, version: &str) -> anyhow::Result<PathBuf> {
        let source = repository().join(format!("build/images/web-{version}.tar"));
        let archive = PathBuf::from(format!("/var/lib/coracle/web-{version}.tar"));
        let line =
            format!("oci-archive:{} docker-archive:{}:localhost/web:latest", source.display(), archive.display());
        self.sh(&format!("skopeo copy --quiet {line}")).map(|_| archive)
    }

    /// Prints the ends of all logs.
    pub fn explain(&self) {
        let line =
            "tail -n 15 /var/lib/coracle-dev/clusters/*/*.log; kubectl --request-timeout=5s get events,pods -A; true";
        println!("{}", self.sh(line).unwrap_or_default());
    }
}
