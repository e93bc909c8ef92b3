//! The machine that a cluster under test sees: its own namespaces and a neighbour to talk to.

use std::fs;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context as _, bail};
use rustix::mount::{mount_bind_recursive, mount_move};
pub use testkit::{WORK_DIR, repository, work_dir};

use crate::families::Families;

const INSIDE: &str = "CORACLE_E2E_INSIDE";
/// The test machine may have little free disk space. Five percent of a large disk is a lot, and these pods need almost
/// nothing.
pub const EVICTION: &str = "--eviction-hard=memory.available<100Mi,nodefs.available<500Mi,imagefs.available<500Mi";
/// The addresses of the node, and of a machine outside the cluster: IPv4 and IPv6.
const NODE_IPS: [&str; 2] = ["172.30.7.2", "fd07::2"];
const OUTSIDE_IPS: [&str; 2] = ["172.30.7.1", "fd07::1"];

/// The node's address in the primary family.
pub fn node_ip() -> &'static str {
    primary(NODE_IPS)
}

/// The address of the machine outside the cluster.
pub fn outside_ip() -> &'static str {
    primary(OUTSIDE_IPS)
}

fn primary([v4, v6]: [&'static str; 2]) -> &'static str {
    if Families::of_run() == Families::V6 { v6 } else { v4 }
}

/// The node's addresses, as `--node-ip` takes them.
pub fn node_ips() -> String {
    Families::of_run().of(NODE_IPS[0], NODE_IPS[1]).join(",")
}

pub fn is_inside() -> bool {
    std::env::var_os(INSIDE).is_some()
}

/// Runs this program again in new namespaces. When the process namespace ends, all its processes end.
pub fn enter() -> ExitCode {
    let program = match std::env::current_exe() {
        Ok(program) => program,
        Err(error) => {
            eprintln!("error: {error}");
            return ExitCode::FAILURE;
        }
    };
    let error = Command::new("unshare")
        .args(["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "--propagation=private", "--"])
        .arg(program)
        .args(std::env::args_os().skip(1))
        .env(INSIDE, "1")
        .exec();
    eprintln!("error: unshare: {error}; the end-to-end tests run as root on Linux");
    ExitCode::FAILURE
}

/// The command for another instance of this binary, with its own directory in `build/`.
pub fn child_command(work_dir: &str) -> io::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command.env(WORK_DIR, work_dir);
    Ok(command)
}

/// Sets up the namespaces like a machine: loopback, an uplink, no files of other nodes, and a neighbour outside.
pub fn prepare() -> anyhow::Result<()> {
    hide_other_nodes()?;
    for line in [
        "ip link set lo up".to_owned(),
        "ip netns add outside".to_owned(),
        "ip link add eth0 type veth peer name eth0 netns outside".to_owned(),
        "ip link set eth0 up".to_owned(),
        "ip -n outside link set eth0 up".to_owned(),
        "ip -n outside link set lo up".to_owned(),
    ] {
        shell(&line)?;
    }
    for ([node, outside], length) in
        Families::of_run().of(([NODE_IPS[0], OUTSIDE_IPS[0]], 24), ([NODE_IPS[1], OUTSIDE_IPS[1]], 64))
    {
        shell(&format!("ip addr add {node}/{length} dev eth0{}", without_detection(node)))?;
        shell(&format!("ip -n outside addr add {outside}/{length} dev eth0{}", without_detection(outside)))?;
        shell(&format!("ip route add default via {outside}"))?;
    }
    Ok(())
}

/// Hides the paths that a node uses outside its data directory. The cluster of `hack/up` or an earlier run may own them, and
/// CSI drivers would then register with the wrong kubelet.
pub fn hide_other_nodes() -> anyhow::Result<()> {
    shell("mount -t tmpfs tmpfs /run")?;
    for (directory, hidden) in [("/var/lib", ["kubelet", "cni"]), ("/var/log", ["pods", "containers"])] {
        hide(Path::new(directory), &hidden).with_context(|| format!("hiding {hidden:?} in {directory}"))?;
    }
    Ok(())
}

/// Covers `directory` with a file system in memory, which shows all its directories except the `hidden` ones. The checkout may be
/// in one of them.
fn hide(directory: &Path, hidden: &[&str]) -> anyhow::Result<()> {
    const COVER: &str = "/run/cover";
    fs::create_dir(COVER)?;
    shell(&format!("mount -t tmpfs -o mode=755 cover {COVER}"))?;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.path().is_dir() && !hidden.iter().any(|name| entry.file_name() == *name) {
            let shown = Path::new(COVER).join(entry.file_name());
            fs::create_dir(&shown)?;
            mount_bind_recursive(entry.path(), shown)?;
        }
    }
    mount_move(COVER, directory)?;
    Ok(fs::remove_dir(COVER)?)
}

/// An option of `ip addr add`: IPv6 addresses can be used at once, without a search for duplicates.
pub fn without_detection(ip: &str) -> &'static str {
    if ip.contains(':') { " nodad" } else { "" }
}

/// Runs a command line, split at spaces.
pub fn shell(line: &str) -> anyhow::Result<String> {
    let mut words = line.split(' ');
    let program = words.next().unwrap_or_default();
    let output = Command::new(program).args(words).output().with_context(|| line.to_owned())?;
    if !output.status.success() {
        bail!("{line}: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// The program under test.
pub fn binary() -> PathBuf {
    std::env::var_os("CORACLE_BINARY").map_or_else(built_binary, PathBuf::from)
}

/// The program of the last release. Without it, the scenario is noted as having skipped its upgrade.
pub fn previous_binary() -> Option<PathBuf> {
    let program = std::env::var_os("CORACLE_PREVIOUS_BINARY").map(PathBuf::from);
    if program.is_none() {
        testkit::skip("the upgrade, since CORACLE_PREVIOUS_BINARY names no program");
    }
    program
}

/// Why tests of a program that [`is_static`] have no wrong clocks and slow disks.
pub const STATIC_PROGRAM: &str = "the preloaded library cannot reach a static program";

/// Whether the program under test takes no shared library, as a release.
pub fn is_static() -> bool {
    let libraries = Command::new("ldd").arg(binary()).output();
    binary().exists() && libraries.is_ok_and(|output| !String::from_utf8_lossy(&output.stdout).contains("=>"))
}

/// The program of this checkout. Cargo puts it beside this one.
pub fn built_binary() -> PathBuf {
    std::env::current_exe().ok().and_then(|p| Some(p.parent()?.join("coracle"))).unwrap_or_default()
}
