//! The first process of a host. It sets up the namespaces like a machine and keeps them open.

use std::fs;
use std::io::{Read as _, Write as _};
use std::path::Path;
use std::process::ExitCode;

use anyhow::Context as _;
use rustix::thread::UnshareFlags;

use super::groups::{Groups, Hierarchy, LEAF};
use crate::host::shell;

/// Environment variables that turn this program into a host's first process: the host's directory and name.
pub const DIR: &str = "CORACLE_E2E_HOST_DIR";
pub const NAME: &str = "CORACLE_E2E_HOST_NAME";

pub fn is_inside() -> bool {
    std::env::var_os(DIR).is_some()
}

pub fn main() -> ExitCode {
    if let Err(error) = prepare() {
        eprintln!("error: {error:#}");
        return ExitCode::FAILURE;
    }
    println!("+");
    let _ = std::io::stdout().flush();
    // Wait until the test ends, for whatever reason.
    let _ = std::io::stdin().lock().read_to_end(&mut Vec::new());
    ExitCode::SUCCESS
}

fn prepare() -> anyhow::Result<()> {
    let dir = std::env::var(DIR)?;
    fs::write("/proc/sys/kernel/hostname", std::env::var(NAME)?).context("setting the host name")?;
    mount_groups()?;
    shell("mount -t tmpfs tmpfs /run")?;
    fs::write("/run/boot_id", fs::read("/proc/sys/kernel/random/uuid")?)?;
    shell("mount --bind /run/boot_id /proc/sys/kernel/random/boot_id")?;
    for (part, place) in [("data", "/var/lib/coracle"), ("etc", "/etc/coracle")] {
        fs::create_dir_all(place)?;
        shell(&format!("mount --bind {dir}/{part} {place}"))?;
    }
    shell("ip link set lo up")?;
    Ok(())
}

/// Gives this process and its children control groups of their own as the root, like a host. Kubelets that shared them would
/// remove the groups of each other's pods. Concurrent runs spare the groups while the result lives.
pub fn enter_own_groups() -> anyhow::Result<impl Sized> {
    let groups = Groups::make("single")?;
    groups.enter_tops()?;
    #[allow(deprecated, reason = "only the flag for the table of files makes this call unsafe")]
    rustix::thread::unshare(UnshareFlags::NEWCGROUP).context("a namespace of control groups")?;
    mount_groups()?;
    Ok(groups)
}

/// Mounts a `/sys` for this network namespace, with the host's own control groups as the root.
fn mount_groups() -> anyhow::Result<()> {
    let hierarchies = Hierarchy::all()?;
    shell("mount -t sysfs sysfs /sys")?;
    if !hierarchies.iter().any(Hierarchy::is_unified) {
        shell("mount -t tmpfs cgroup /sys/fs/cgroup")?;
    }
    for hierarchy in &hierarchies {
        let path = &hierarchy.path;
        fs::create_dir_all(path)?;
        // In version 1 the mount options name the controllers. A hierarchy without controllers has a name instead.
        let general = ["rw", "ro", "relatime", "noatime", "nosuid", "nodev", "noexec", "xattr", "clone_children"];
        let mut options: Vec<&str> = hierarchy.options.split(',').filter(|o| !general.contains(o)).collect();
        if hierarchy.kind == "cgroup2" {
            options.clear();
        } else if options.iter().all(|option| option.starts_with("name=") || option.starts_with("release_agent=")) {
            options.insert(0, "none");
        }
        let options = if options.is_empty() { String::new() } else { format!(" -o {}", options.join(",")) };
        shell(&format!("mount -t {}{options} cgroup {}", hierarchy.kind, path.display()))?;
        if hierarchy.is_unified() {
            fs::write(Path::new("/sys/fs/cgroup").join(LEAF).join("cgroup.procs"), "0")?;
        }
    }
    Ok(())
}
