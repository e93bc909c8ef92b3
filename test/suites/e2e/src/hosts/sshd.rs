//! Makes hosts reachable by SSH, for a user with sudo, and gives them a stand-in for systemd.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};

use super::Host;
use super::s3::Outside;
use crate::host::{shell, work_dir};
use crate::kubectl::eventually;

pub fn new_key(name: &str) -> anyhow::Result<(PathBuf, String)> {
    let file = work_dir().join(name);
    shell(&format!("ssh-keygen -q -t ed25519 -N  -f {}", file.display()))?;
    Ok((file.clone(), fs::read_to_string(file.with_extension("pub"))?))
}

/// Starts a server on each host, and writes `ssh_config` and `known_hosts` to the run's directory.
pub fn start(hosts: &[Host]) -> anyhow::Result<Vec<Outside>> {
    // With version 2, nodes would ask the stand-in for control groups.
    ensure!(
        !Path::new("/sys/fs/cgroup/cgroup.controllers").exists(),
        "this scenario needs control groups of version 1"
    );
    let (user_key, user_public) = new_key("user-key")?;
    let (host_key, host_public) = new_key("host-key")?;
    let known = work_dir().join("known_hosts");
    fs::write(&known, format!("172.30.8.* {host_public}"))?;
    let options =
        format!("IdentityFile {}\nIdentityAgent none\nUserKnownHostsFile {}\n", user_key.display(), known.display());
    fs::write(work_dir().join("ssh_config"), options)?;
    let program = PathBuf::from(shell("which sshd")?.trim());
    let start_one = |host: &Host| {
        prepare(host, &user_public)?;
        let mut command = host.command(&program);
        command.args([
            "-D",
            "-e",
            "-f/dev/null",
            "-oPidFile=none",
            "-oAuthorizedKeysFile=/run/keys",
            "-oStrictModes=no",
            "-oBanner=/etc/hosts",
            "-h",
        ]);
        let server = Outside::start(&format!("sshd-{}", host.name), command.arg(&host_key))?;
        let login =
            format!("ssh -F {}/ssh_config -oBatchMode=yes admin@{} sudo -n true", work_dir().display(), host.address);
        eventually(|| shell(&login)).context("logging in")?;
        Ok(server)
    };
    hosts.iter().map(start_one).collect()
}

/// Covers one of the machine's own paths in the host's mount namespace. Each file has a name, a text and a mode.
fn cover(host: &Host, path: &str, files: &[(&str, &str, u32)]) -> anyhow::Result<()> {
    let own = host.dir.join("covers").join(path.replace('/', "-"));
    fs::create_dir_all(&own)?;
    for (name, text, mode) in files {
        fs::write(own.join(name), text)?;
        fs::set_permissions(own.join(name), fs::Permissions::from_mode(*mode))?;
    }
    let source = if Path::new(path).is_file() { own.join(files[0].0) } else { own };
    host.run(&format!("mount --bind {} {path}", source.display())).map(drop)
}

/// Lets `install.sh` work on the host.
pub(super) fn provide_systemd(host: &Host) -> anyhow::Result<()> {
    let systemd = super::systemd::stand_ins(host);
    cover(host, "/usr/local/sbin", &systemd.each_ref().map(|(name, script)| (*name, script.as_str(), 0o755)))?;
    for path in ["/usr/local/bin", "/usr/local/lib", "/etc/systemd/system"] {
        cover(host, path, &[])?;
    }
    host.run("mkdir -p /run/systemd/system /run/units").map(drop)
}

fn prepare(host: &Host, public_key: &str) -> anyhow::Result<()> {
    let users = "root:*:0:0::/run:/bin/sh\nadmin:*:4242:0::/run:/bin/sh\nsshd:*:4243:65534::/run:/bin/false\n";
    cover(host, "/etc/passwd", &[("passwd", users, 0o644)])?;
    cover(host, "/etc/hosts", &[("hosts", &format!("127.0.0.1 localhost {}\n", host.name), 0o644)])?;
    cover(host, "/etc/sudoers.d", &[("admin", "admin ALL=(ALL) NOPASSWD: ALL\n", 0o440)])?;
    provide_systemd(host)?;
    host.run("mkdir -p /run/sshd")?;
    Ok(fs::write(host.proc_dir().join("root/run/keys"), public_key)?)
}
