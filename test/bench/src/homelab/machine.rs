//! A host with a disk of its own, on which Coracle or Kubernetes runs.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use e2e::host::{repository, shell, work_dir};
use e2e::hosts::{self, Host};
use e2e::http::Target;
use e2e::kubectl::{Kubectl, eventually};

const DATA: &str = "/var/lib/coracle";

pub enum System {
    Coracle,
    Previous(PathBuf),
    Kubernetes,
}

pub struct Machine {
    /// Its column in the table.
    pub name: &'static str,
    pub host: Host,
    /// The administrator, over HTTP/2.
    pub target: Target,
    /// The name of its loop device.
    pub disk: String,
}

impl Machine {
    pub fn start(system: System) -> anyhow::Result<Self> {
        Self::start_with(system, &[])
    }

    /// The flags are for Coracle.
    pub fn start_with(system: System, flags: &[&str]) -> anyhow::Result<Self> {
        // test/suites/upstream/stock-cluster expects the third host.
        let (name, mut host) = match system {
            System::Coracle => ("coracle", Host::start("first", 1)?),
            System::Previous(_) => ("previous", Host::start("second", 2)?),
            System::Kubernetes => ("peer", Host::start("third", 3)?),
        };
        let disk = mount_disk(&host)?;

        let target = match system {
            System::Kubernetes => start_kubernetes(&host)?,
            System::Coracle => start_coracle(&mut host, flags)?,
            System::Previous(program) => {
                host.program = program;
                start_coracle(&mut host, flags)?
            }
        };
        Ok(Self { name, host, target: target.over_http2(), disk })
    }

    /// Lets Kubernetes keep rules for Services, as Coracle always does. It ends with the host.
    pub fn start_kube_proxy(&self) -> anyhow::Result<()> {
        if !self.is_coracle() {
            let mut proxy = self.host.command(&repository().join("build/upstream/bin/kube-proxy"));
            proxy.args(["--proxy-mode=nftables", "--conntrack-max-per-core=0", "--oom-score-adj=0", "--kubeconfig"]);
            let log = fs::File::create(work_dir().join("third/kube-proxy.log"))?;
            proxy.arg(work_dir().join("third/kubeconfig")).stderr(log).spawn()?;
        }
        Ok(())
    }

    pub fn is_coracle(&self) -> bool {
        self.host.pid() != 0
    }
}

/// Puts the data and the logs of pods on a new ext4, which has no initialisation left to write.
fn mount_disk(host: &Host) -> anyhow::Result<String> {
    let file = work_dir().join(&host.name).join("disk");
    shell(&format!("mkfs.ext4 -q -E lazy_itable_init=0,lazy_journal_init=0 {} 8G", file.display()))?;
    host.run(&format!("cp -r {DATA}/agent /run/agent"))?;
    host.run(&format!("mount -o loop {} {DATA}", file.display()))?;
    host.run(&format!("mv /run/agent {DATA}"))?;

    host.run(&format!("mkdir {DATA}/log {DATA}/tmp"))?;
    host.run(&format!("mount --bind {DATA}/log /var/log"))?;
    host.run("mount --mkdir -t tmpfs tmpfs /var/lib/kubelet")?;

    let devices = host.run(&format!("findmnt -no SOURCE {DATA}"))?;
    Ok(devices.lines().last().and_then(|path| path.strip_prefix("/dev/")).context("no loop device")?.to_owned())
}

fn start_coracle(host: &mut Host, flags: &[&str]) -> anyhow::Result<Target> {
    host.launch(&[&["server"], flags].concat().join(" "))?;
    hosts::wait_nodes(&host.kubectl()?, std::slice::from_mut(host), 1)?;
    host.target()
}

fn start_kubernetes(host: &Host) -> anyhow::Result<Target> {
    let mut script = host.command(&repository().join("test/suites/upstream/stock-cluster"));
    // It ends with the host. Its temporary directory has the data of etcd.
    script.env("LAB", work_dir()).env("TMPDIR", Path::new(DATA).join("tmp")).spawn()?;

    let kubeconfig = work_dir().join("third/kubeconfig");
    let text = eventually(|| Ok(fs::read_to_string(&kubeconfig)?))?;
    hosts::wait_ready_nodes(&Kubectl::new(&kubeconfig), 1, || Ok(()))?;
    let token = text.lines().find_map(|line| line.trim().strip_prefix("token: ")).context("no token")?;
    Target::with_token("peer", &format!("https://{}:16443", host.address), token)
}
