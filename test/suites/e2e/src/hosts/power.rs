//! Switches hosts off and on. Only the disk and the addresses outlive that.

use std::fs;
use std::io::Read as _;
use std::path::Path;
use std::process::{Child, Stdio};

use anyhow::{Context as _, ensure};

use super::groups::Groups;
use super::{GATEWAY, GATEWAY_V6, Host, SWITCH, inside};
use crate::host;
use crate::kubectl::eventually;

/// What an image has of the data directory. The runtime's files stay as they are.
const IMAGE_PARTS: [&str; 2] = ["server", "storage"];

fn copy_image(from: &Path, to: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(to)?;
    for part in IMAGE_PARTS {
        host::shell(&format!("rm -rf {}", to.join(part).display()))?;
        if from.join(part).exists() {
            host::shell(&format!("cp -a {} {}", from.join(part).display(), to.display()))?;
        }
    }
    Ok(())
}

/// Starts a host's first process, and waits until it has set up the namespaces.
pub(super) fn open_namespaces(name: &str, dir: &Path, groups: &Groups) -> anyhow::Result<Child> {
    let mut holder = groups
        .within_tops(&["unshare", "--net", "--mount", "--uts", "--cgroup", "--propagation=private", "--"])
        .arg(std::env::current_exe()?)
        .env(inside::DIR, dir)
        .env(inside::NAME, name)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .context("unshare")?;
    let said = holder.stdout.take().map(|mut out| out.read_exact(&mut [0]));
    ensure!(matches!(said, Some(Ok(()))), "the host {name} did not come up");
    Ok(holder)
}

impl Host {
    pub(super) fn connect(&self) -> anyhow::Result<()> {
        let pid = self.holder.id();
        let plug = &self.plug;
        let mac = &self.mac;
        host::shell(&format!("ip link add {plug} type veth peer name eth0 address {mac} netns {pid}"))?;
        host::shell(&format!("ip link set {plug} master {} up", self.site.as_deref().unwrap_or(SWITCH)))?;
        self.run("ip link set eth0 up")?;
        for address in &self.addresses {
            let (length, gateway) = if address.contains(':') { (64, GATEWAY_V6) } else { (24, GATEWAY) };
            let gateway = if self.site.is_some() { super::nat::SITE_GATEWAY } else { gateway };
            self.run(&format!("ip addr add {address}/{length} dev eth0{}", host::without_detection(address)))?;
            self.run(&format!("ip route add default via {gateway}"))?;
        }
        Ok(())
    }

    /// Cuts the power. The cable goes first, so that no other host learns of closed connections.
    pub fn switch_off(&mut self) -> anyhow::Result<()> {
        // The host may be off already.
        let _ = host::shell(&format!("ip link delete {}", self.plug));
        let ended = self.power_off();
        self.holder.kill()?;
        self.holder.wait()?;
        self.groups.remove();
        ended
    }

    /// Brings a host that was switched off back, with a new boot ID and without coracle.
    pub fn boot(&mut self) -> anyhow::Result<()> {
        self.groups = Groups::make(&self.name)?;
        self.holder = open_namespaces(&self.name, &self.dir, &self.groups)?;
        self.connect()
    }

    /// Cuts the power, and returns with a new disk that has only the configuration and the image `web`.
    pub fn reinstall(&mut self) -> anyhow::Result<()> {
        self.switch_off()?;
        fs::remove_dir_all(self.dir.join("data"))?;
        fs::remove_file(self.kubeconfig())?;

        fs::create_dir_all(self.dir.join("data/agent/images"))?;
        self.add_images(&["web-v1"])?;
        self.boot()
    }

    /// The address and the token with which other servers join this one.
    pub fn door(&self) -> anyhow::Result<(String, String)> {
        Ok((self.address.clone(), self.token()?))
    }

    /// Lets this stopped server join the cluster at a [`Self::door`] again, and starts it with `line`.
    pub fn rejoin(&mut self, (address, token): &(String, String), line: &str) -> anyhow::Result<()> {
        self.coracle(&format!("machine rejoin --yes --server https://{address}:6443 --token {token}"))?;
        self.launch(line)
    }

    /// Takes an image of the store and the volumes, as the nightly backup of a virtual machine does.
    pub fn back_up_disk(&mut self) -> anyhow::Result<()> {
        // The store must not change during the copy.
        self.signal("STOP")?;
        let copied = copy_image(&self.dir.join("data"), &self.dir.join("image"));
        self.signal("CONT").and(copied)
    }

    /// Cuts the power, and returns with the image of [`Self::back_up_disk`] and without coracle.
    pub fn restore_disk(&mut self) -> anyhow::Result<()> {
        self.switch_off()?;
        copy_image(&self.dir.join("image"), &self.dir.join("data"))?;
        self.boot()
    }

    pub fn reboot(&mut self) -> anyhow::Result<()> {
        self.switch_off()?;
        self.boot()
    }

    /// Starts Coracle again, and returns the log of this start when it has one of the `texts`.
    pub fn relaunch_until(&mut self, texts: &[&str]) -> anyhow::Result<String> {
        let earlier = fs::read_to_string(self.log_path())?.len();
        self.relaunch()?;
        eventually(|| {
            let log = fs::read_to_string(self.log_path())?.split_off(earlier);
            ensure!(texts.iter().any(|text| log.contains(text)), "the log has none of {texts:?}");
            Ok(log)
        })
    }
}
