//! The files of a node. It needs no image: a nearly empty tree gets the host's programs as read-only mounts.

use std::path::{Path, PathBuf};

use anyhow::ensure;
use config::dev::HostMount;

use crate::record::{DevCluster, DevNode};

/// The cluster's directory, as nodes see it.
pub(crate) const SHARED: &str = "/coracle/cluster";
pub(crate) const DATA_DIR: &str = "/var/lib/coracle";
pub(crate) const PATH: &str = "/coracle/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin";
/// Has the generated settings, apart from the user's in `/etc/coracle`.
pub(crate) const GENERATED: &str = "/run/coracle-dev";
/// Commands on the node find the settings by this variable.
pub(crate) const CONFIG_VARIABLE: (&str, &str) = ("CORACLE_CONFIG_FILE", "/run/coracle-dev/config.yaml");
/// What the first process keeps across boots.
pub(crate) const NODE_STATE: &str = "/var/lib/coracle/dev-node";
pub(crate) const TIME_ZONE: &str = "/etc/localtime";
/// The first process copies the host's time zone from here.
pub(crate) const HOST_TIME_ZONE: &str = "/coracle/localtime";
pub(crate) const BINARY: &str = "/coracle/bin/coracle";
const PROGRAMS: [&str; 5] = ["containerd", "containerd-shim-runc-v2", "runc", "nft", "mount"];
/// Those that exist: programs, their libraries, and the certificates of registries.
const OF_HOST: [&str; 8] = [
    "/usr",
    "/etc/alternatives",
    "/etc/ca-certificates",
    "/etc/ld.so.cache",
    "/etc/pki",
    "/etc/protocols",
    "/etc/services",
    "/etc/ssl",
];
const DIRECTORIES: [&str; 10] = ["dev", "etc", "proc", "run", "sys", "tmp", "usr", "var", "var/lib", "var/log"];
const LINKS: [(&str, &str); 6] = [
    ("bin", "usr/bin"),
    ("etc/os-release", "../usr/lib/os-release"),
    ("lib", "usr/lib"),
    ("lib64", "usr/lib64"),
    ("sbin", "usr/sbin"),
    ("var/run", "../run"),
];
const FILES: [(&str, &str); 2] = [("etc/passwd", "root:x:0:0::/:/bin/sh\n"), ("etc/group", "root:x:0:\n")];

pub(super) fn check_host() -> anyhow::Result<()> {
    let is_missing = |program: &&str| !std::env::split_paths(PATH).any(|place| place.join(program).is_file());
    let missing: Vec<&str> = PROGRAMS.into_iter().filter(is_missing).collect();
    ensure!(
        missing.is_empty(),
        "nodes use this machine's programs, and /usr lacks {}; install them (apt-get install containerd runc nftables), or \
         give Coracle's container image with --image",
        missing.join(", ")
    );
    Ok(())
}

/// The tree, as a tar archive.
pub(super) fn skeleton() -> std::io::Result<Vec<u8>> {
    let header = |kind, mode, size: usize| {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_size(size as u64);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(0);
        header
    };
    let mut archive = tar::Builder::new(Vec::new());
    for path in DIRECTORIES {
        archive.append_data(&mut header(tar::EntryType::Directory, 0o755, 0), path, std::io::empty())?;
    }
    for (path, target) in LINKS {
        archive.append_link(&mut header(tar::EntryType::Symlink, 0o777, 0), path, target)?;
    }
    for (path, text) in FILES {
        archive.append_data(&mut header(tar::EntryType::Regular, 0o644, text.len()), path, text.as_bytes())?;
    }
    archive.into_inner()
}

/// The mounts that this program needs to run.
pub(super) fn base_mounts(cluster: &DevCluster) -> anyhow::Result<Vec<HostMount>> {
    let mount = |source, target: &str, is_read_only| HostMount {
        source,
        target: target.into(),
        is_read_only,
        follows_host: false,
    };
    let of_host = OF_HOST.into_iter().filter(|path| cluster.description.image.is_none() && Path::new(path).exists());
    let mut all: Vec<HostMount> = of_host.map(|path| mount(path.into(), path, true)).collect();
    all.extend(Path::new(TIME_ZONE).is_file().then(|| mount(TIME_ZONE.into(), HOST_TIME_ZONE, true)));
    all.extend([mount(std::env::current_exe()?, BINARY, true), mount(cluster.directory.clone(), SHARED, false)]);
    Ok(all)
}

pub(super) fn mounts(cluster: &DevCluster, node: &DevNode) -> anyhow::Result<Vec<HostMount>> {
    let mut all = base_mounts(cluster)?;
    for (number, mount) in node.description.mounts.iter().enumerate() {
        let is_staged = host_tree_of(&mount.target).is_some();
        all.push(HostMount {
            target: if is_staged { staging_place(number) } else { mount.target.clone() },
            ..mount.clone()
        });
    }
    Ok(all)
}

/// The read-only mount of the host in which a path of the node lies.
pub(crate) fn host_tree_of(path: &Path) -> Option<&'static str> {
    let is_linked =
        LINKS.iter().any(|(link, target)| target.contains("usr/") && path.starts_with(Path::new("/").join(link)));
    OF_HOST.into_iter().find(|tree| path.starts_with(tree)).or(is_linked.then_some("/usr"))
}

/// A runtime cannot create a target in a read-only tree. The first process takes such a mount from here.
pub(crate) fn staging_place(number: usize) -> PathBuf {
    format!("/coracle/mounts/{number}").into()
}

/// The command line of the first process.
pub(super) fn init(node: &DevNode) -> [&str; 4] {
    [BINARY, "dev-process", "init", &node.name]
}
