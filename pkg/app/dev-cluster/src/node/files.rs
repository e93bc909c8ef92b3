//! Gives a node the files of a machine. It writes to no path that a mount of the user covers.

use std::collections::BTreeSet;
use std::ffi::CString;
use std::fs;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use component_base::{durable, mountinfo};
use rustix::mount::{MountFlags, mount, mount_bind_recursive};
use sha2::{Digest as _, Sha256};

use super::network::RESOLVER;
use crate::driver::root_fs::{self, GENERATED, HOST_TIME_ZONE, NODE_STATE, TIME_ZONE};
use crate::record::{self, DevCluster, DevNode};

pub(super) fn prepare_mounts(cluster: &DevCluster, node: &DevNode) -> anyhow::Result<()> {
    fs::create_dir_all(NODE_STATE)?;
    // Pods may create a hostPath there, but most nodes can do without.
    if let Err(error) = make_writable("/usr") {
        writeln!(
            cluster.open_log(&node.name)?,
            "warning: {}",
            component_base::logging::printable(&format!("{error:#}"))
        )?;
    }

    for (number, mount) in node.description.mounts.iter().enumerate() {
        let Some(tree) = root_fs::host_tree_of(&mount.target) else { continue };
        let source = root_fs::staging_place(number);
        if !mount.target.exists() {
            make_writable(tree)?;
            match source.is_dir() {
                true => fs::create_dir_all(&mount.target)?,
                false => write(&mount.target, "")?,
            }
        }
        mount_bind_recursive(&source, &mount.target).with_context(|| format!("mounting {mount}"))?;
    }

    if Path::new(HOST_TIME_ZONE).exists() && is_ours_to_write(node, TIME_ZONE.as_ref()) {
        // In an image, it may be a link into the zones' directory.
        let _ = fs::remove_file(TIME_ZONE);
        fs::copy(HOST_TIME_ZONE, TIME_ZONE).context(TIME_ZONE)?;
    }
    if !node.description.is_mounted("/tmp".as_ref()) {
        fs::set_permissions("/tmp", fs::Permissions::from_mode(0o1777))?;
    }
    Ok(())
}

/// Lays an overlay on a read-only tree of the host. The changes stay on the node.
fn make_writable(tree: &str) -> anyhow::Result<()> {
    if rustix::fs::access(tree, rustix::fs::Access::WRITE_OK) != Err(rustix::io::Errno::ROFS) {
        return Ok(());
    }
    let staged = PathBuf::from(format!("{GENERATED}/overlay{tree}"));
    let overlay = |parent: &str| {
        let [upper, work] = ["upper", "work"].map(|part| format!("{parent}/{part}{tree}"));
        [upper.as_ref(), work.as_ref(), staged.as_path()].into_iter().try_for_each(fs::create_dir_all)?;
        let options = CString::new(format!("lowerdir={tree},upperdir={upper},workdir={work}"))?;
        anyhow::Ok(mount("overlay", &staged, "overlay", MountFlags::empty(), options.as_c_str())?)
    };
    // Some file systems cannot hold the changes of an overlay; memory can.
    overlay(NODE_STATE).or_else(|_| overlay(GENERATED)).with_context(|| format!("{tree} stays read-only"))?;

    // An overlay does not show the mounts within its tree.
    for inner in mountinfo::mounts(&mountinfo::read()?).filter(|mount| mount.at != Path::new(tree)) {
        if let Ok(rest) = inner.at.strip_prefix(tree) {
            mount_bind_recursive(&inner.at, staged.join(rest))?;
        }
    }
    mount_bind_recursive(&staged, tree)?;
    Ok(())
}

pub(super) fn write_all(cluster: &DevCluster, node: &DevNode) -> anyhow::Result<()> {
    let described = &node.description.files;
    let list = Path::new(NODE_STATE).join("files.json");
    let before: BTreeSet<PathBuf> = record::read_or_default(&list)?;
    let now: BTreeSet<PathBuf> = described.keys().cloned().collect();
    for path in before.difference(&now).filter(|path| !node.description.is_mounted(path)) {
        // It may have gone with its container.
        let _ = fs::remove_file(path);
    }
    if before != now {
        durable::write_private(&list, &serde_json::to_vec(&now)?)?;
    }

    let domains = cluster.description.dns_search.as_ref().unwrap_or(&cluster.host.search_domains);
    let search = if domains.is_empty() { String::new() } else { format!("search {}\n", domains.join(" ")) };
    let machine_id = hex::encode(&Sha256::digest(format!("{} {}", cluster.token, node.name))[..16]);
    let of_machine = [
        ("/etc/resolv.conf", format!("nameserver {RESOLVER}\n{search}")),
        ("/etc/hosts", format!("127.0.0.1 localhost\n::1 localhost\n{} {}\n", node.address, node.name)),
        ("/etc/hostname", format!("{}\n", node.name)),
        ("/etc/machine-id", format!("{machine_id}\n")),
    ];
    for (path, text) in of_machine.map(|(path, text)| (PathBuf::from(path), text)).into_iter().chain(described.clone())
    {
        if is_ours_to_write(node, &path) || described.contains_key(&path) && path.is_dir() {
            root_fs::host_tree_of(&path).map_or(Ok(()), make_writable)?;
            write(&path, &text)?;
        }
    }
    Ok(())
}

/// A mount or a directory is the user's.
fn is_ours_to_write(node: &DevNode, file: &Path) -> bool {
    !node.description.is_mounted(file) && !file.is_dir()
}

/// Writes in place: in a container, some of these files are mounts.
fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    if fs::read_to_string(path).is_ok_and(|present| present == text) {
        return Ok(());
    }
    let written = path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(path, text));
    written.with_context(|| path.display().to_string())
}
