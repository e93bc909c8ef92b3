//! `coracle-uninstall`: removes the service, the programs and, if asked to, the data.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use component_base::cleanup::{Unmount, remove_tree, unmount_below};
use component_base::programs::answer;
use component_base::{durable, files, mountinfo, programs};
use migrations::K3S_FILES;

use crate::directories::{NodeDirectories, mounts_inside, resolved};
use crate::install::{bundle, manual};
use crate::killall::{self, KillScope};
use crate::service::{Role, Service, ServiceManager};
use crate::{
    ETC_DIR, NETWORK_MANAGER_FILE, PROGRAMS, UNMANAGED, entries, firewall_files, is_from_debian_package, remove_file,
    tell,
};

/// A disk that is mounted at one of these, or below the last, holds only Coracle's data.
const OWN_DISKS: [&str; 7] =
    ["server", "server/db", "storage", "agent", "agent/kubelet", "agent/kubelet/pods", "agent/containerd"];
const LOGIND_DIRECTORY: &str = "/etc/systemd/logind.conf.d";
const LOGIND_FILE: &str = "zz-coracle.conf";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataFate {
    Keep,
    Delete,
}

/// Protects other directories from a typing error. Returns whether this one has anything.
pub fn check_data_dir(data: &Path) -> anyhow::Result<bool> {
    let contents = entries(data)?;
    let names =
        Vec::from_iter(contents.iter().filter_map(|path| path.file_name()).filter(|name| *name != "lost+found"));
    let is_ours = |name: &str| name == "server" || name == "agent" || name.starts_with("server-old-");
    ensure!(
        names.is_empty()
            || names.iter().filter_map(|name| name.to_str()).any(|name| is_ours(name) && data.join(name).is_dir()),
        "{} is no data directory of Coracle, so nothing is removed (data-dir, CORACLE_DATA_DIR)",
        data.display()
    );

    // A configuration that came from k3s may still name its directory, with its cluster and volumes.
    if let Some(file) = K3S_FILES.into_iter().find(|file| data.join(file).exists()) {
        bail!(
            "{} has data of k3s ({file}), so nothing is removed; correct data-dir, or uninstall k3s first",
            data.display()
        );
    }
    Ok(!names.is_empty())
}

/// `bin_dir` has the script that the user has started.
pub fn run(directories: &NodeDirectories, fate: DataFate, bin_dir: &Path) -> anyhow::Result<()> {
    let has_data = check_data_dir(&directories.data)?;
    let pods = directories.pods()?;
    let plugin_files = files::read_text(directories.data.join("agent/cni/installed"))?.unwrap_or_default();
    killall::run(directories, KillScope::Everything)?;
    remove_plugin_files(&plugin_files)?;

    // While the service and its settings are there, a second attempt finds the same directories.
    if fate == DataFate::Delete {
        remove_directory(&directories.data, &[])?;
    }
    remove_directory(&directories.run, &[])?;
    remove_services(fate)?;
    remove_logs(&pods)?;
    remove_traces()?;

    let data = directories.data.display();
    if fate == DataFate::Keep {
        tell(&format!("The data stays in {data}, and the settings in {ETC_DIR}."));
    } else {
        remove_settings()?;
        tell(&if has_data { format!("Removed the data in {data}.") } else { format!("There was no data in {data}.") });
    }
    remove_programs(bin_dir)
}

fn remove_settings() -> anyhow::Result<()> {
    let kept = firewall_files::inside(&resolved(ETC_DIR.as_ref())?);
    remove_directory(ETC_DIR.as_ref(), &kept)?;
    for file in kept {
        tell(&format!("{} stays, because the machine's firewall may load it.", file.display()));
    }
    Ok(())
}

/// Those that a node has put among the files of another containerd.
fn remove_plugin_files(listed: &str) -> anyhow::Result<()> {
    for file in listed.lines().map(Path::new) {
        // The standard plugin may have replaced our loopback.
        let is_our_script =
            || fs::read(file).is_ok_and(|it| memchr::memmem::find(&it, cni::PLUGIN.as_bytes()).is_some());
        let is_our_loopback = file.ends_with("loopback") && (file.is_symlink() || is_our_script());
        if file.ends_with(cni::PLUGIN) || file.ends_with(cni::CONFLIST) || is_our_loopback {
            remove_file(file)?;
        }
    }
    Ok(())
}

#[derive(Debug, PartialEq, Eq)]
enum Removal {
    Whole,
    /// It is a mount point, or has one or a kept file inside.
    Contents,
    /// It is somebody's mount.
    Nothing,
    Kept,
}

fn removal_of(path: &Path, top: &Path, mounts: &[PathBuf], kept: &[PathBuf]) -> Removal {
    let part = path.strip_prefix(top).unwrap_or(path);
    let is_own_disk = OWN_DISKS.iter().any(|own| part == Path::new(own)) || part.starts_with("agent/containerd");
    if kept.iter().any(|file| file == path) {
        Removal::Kept
    } else if mounts.iter().any(|mount| mount == path) && !is_own_disk {
        Removal::Nothing
    } else if path == top || mounts.iter().chain(kept).any(|inner| inner.starts_with(path)) {
        Removal::Contents
    } else {
        Removal::Whole
    }
}

/// Also where it leads, if it is a link. The `kept` files stay, and so does the way to them.
fn remove_directory(directory: &Path, kept: &[PathBuf]) -> anyhow::Result<()> {
    let real = resolved(directory)?;
    remove_around(&real, &real, &mounts_inside(&real)?, kept)
        .with_context(|| format!("cannot remove everything in {}", directory.display()))?;
    if directory.is_symlink() && kept.is_empty() { remove_file(directory) } else { Ok(()) }
}

fn remove_around(path: &Path, top: &Path, mounts: &[PathBuf], kept: &[PathBuf]) -> anyhow::Result<()> {
    match removal_of(path, top, mounts, kept) {
        Removal::Whole => remove_tree(path).with_context(|| path.display().to_string())?,
        Removal::Contents => {
            for entry in entries(path)? {
                remove_around(&entry, top, mounts, kept)?;
            }
            let _ = fs::remove_dir(path);
        }
        Removal::Nothing => tell(&format!("{} stays, because it is mounted.", path.display())),
        Removal::Kept => {}
    }
    Ok(())
}

fn remove_services(fate: DataFate) -> anyhow::Result<()> {
    let running = ServiceManager::running();
    for service in ServiceManager::ALL.into_iter().flat_map(|manager| Role::ALL.map(|role| Service { manager, role })) {
        // The Debian package has its units elsewhere.
        if running == Some(service.manager) && (service.is_installed() || service.manager == ServiceManager::Systemd) {
            service.disable();
        }
        if !service.is_installed() {
            continue;
        }

        // The next installation takes the role and the flags from this copy. They may have a token.
        if fate == DataFate::Keep {
            fs::create_dir_all(ETC_DIR)?;
            durable::write_private(&service.kept_file(), &fs::read(service.file())?)?;
        }
        if service.manager == ServiceManager::OpenRc {
            remove_file(&service.log_file())?;
            remove_file(&service.log_file().with_extension("log.1"))?;
        }
        remove_file(&service.file())?;
    }

    let logind_file = Path::new(LOGIND_DIRECTORY).join(LOGIND_FILE);
    if logind_file.exists() {
        remove_file(&logind_file)?;
        let _ = fs::remove_dir(LOGIND_DIRECTORY);
        answer("systemctl", &["kill", "--signal=HUP", "systemd-logind.service"]);
    }
    if running == Some(ServiceManager::Systemd) {
        answer("systemctl", &["daemon-reload"]);
        answer("systemctl", &["reset-failed", "coracle.service", "coracle-agent.service"]);
    }
    Ok(())
}

fn remove_logs(pods: &[String]) -> anyhow::Result<()> {
    let is_ours = |directory: &Path| {
        let uid = directory.file_name().and_then(|name| name.to_str()?.rsplit_once('_'));
        uid.is_some_and(|(_, uid)| pods.iter().any(|pod| pod == uid))
    };
    for directory in entries("/var/log/pods".as_ref())?.iter().filter(|directory| is_ours(directory)) {
        remove_tree(directory).with_context(|| directory.display().to_string())?;
    }

    for link in entries("/var/log/containers".as_ref())? {
        if fs::read_link(&link).is_ok_and(|target| target.starts_with("/var/log/pods")) && !link.exists() {
            remove_file(&link)?;
        }
    }
    for directory in ["/var/log/pods", "/var/log/containers"] {
        let _ = fs::remove_dir(directory);
    }
    Ok(())
}

/// What a node and its containerd leave in other places.
fn remove_traces() -> anyhow::Result<()> {
    // A broken link led to our kubelet's directory. Anything else belongs to another kubelet.
    let kubelet = Path::new("/var/lib/kubelet");
    if !kubelet.exists() {
        remove_file(kubelet)?;
    }
    if fs::read_to_string(NETWORK_MANAGER_FILE).is_ok_and(|text| text == UNMANAGED) {
        remove_file(NETWORK_MANAGER_FILE.as_ref())?;
    }

    // containerd has mounted the directory on itself.
    let namespaces = Path::new("/run/netns");
    let is_self_mounted =
        mountinfo::mounts(&mountinfo::read()?).any(|it| it.at == namespaces && it.root.ends_with("netns"));
    if is_self_mounted && entries(namespaces)?.is_empty() && unmount_below(namespaces, Unmount::Completely).is_ok() {
        let _ = fs::remove_dir(namespaces);
    }
    Ok(())
}

fn remove_programs(bin_dir: &Path) -> anyhow::Result<()> {
    if is_from_debian_package(&bin_dir.join("coracle")) {
        tell("Remove the binary with: apt-get purge coracle");
        return Ok(());
    }

    let real_bin_dir = resolved(bin_dir)?;
    manual::remove(&manual::beside(&real_bin_dir))?;
    let bundle = programs::bundle_beside(&real_bin_dir);
    if bundle::is_bundle(&bundle) {
        for part in bundle::PARTS {
            remove_tree(&bundle.join(part)).with_context(|| bundle.display().to_string())?;
        }
        let _ = fs::remove_dir(&bundle);
    }
    for program in PROGRAMS {
        remove_file(&bin_dir.join(program))?;
    }
    tell("Coracle is removed.");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_for_coracles_data_is_emptied_and_other_mounts_keep_their_files() {
        let mounts =
            ["/d/storage", "/d/storage/a/films", "/d/agent/containerd/x", "/d/agent/images"].map(PathBuf::from);
        for (path, expected) in [
            ("/d", Removal::Contents),
            ("/d/server", Removal::Whole),
            ("/d/storage", Removal::Contents),
            ("/d/storage/a", Removal::Contents),
            ("/d/storage/ab", Removal::Whole),
            ("/d/storage/a/films", Removal::Nothing),
            ("/d/agent/containerd/x", Removal::Contents),
            ("/d/agent/images", Removal::Nothing),
            ("/d/rules", Removal::Contents),
            ("/d/rules/a.nft", Removal::Kept),
            ("/d/rules/b", Removal::Whole),
        ] {
            assert_eq!(
                removal_of(path.as_ref(), "/d".as_ref(), &mounts, &["/d/rules/a.nft".into()]),
                expected,
                "{path}"
            );
        }
    }

    #[test]
    fn only_a_directory_with_coracles_data_is_accepted() {
        let check = |made: &str| {
            let data = tempfile::tempdir().unwrap();
            fs::create_dir_all(data.path().join(made)).unwrap();
            check_data_dir(data.path()).ok()
        };
        let made = ["lost+found", "server-old-1", "films", "agent/k3scontroller.kubeconfig"];
        assert_eq!(made.map(check), [Some(false), Some(true), None, None]);
    }
}
