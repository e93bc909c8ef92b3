//! The version of a data directory, and the steps from each version to the next.
//!
//! The version is the number of steps that are done. It is written after each step, so a kill repeats one at most.
//!
//! Release 0.6.0 ignores the version, and a machine may return to it and be upgraded again. So a step removes nothing that
//! 0.6.0 reads, and what 0.6.0 would write again is no case for a step. Restores, resets and joins replace only `server`,
//! and leave the version. So a step changes nothing in there; see [`crate::upgrade_store`] instead.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use component_base::durable;

use crate::address_flags::{self, InertAddressFlags};
use crate::error::DirectoryError;
use crate::k3s_directory;

pub const VERSION_FILE: &str = "VERSION";
/// With this file, a server's pods may use all its memory.
pub const NO_RESERVED_MEMORY: &str = "agent/reserves-no-memory";

/// A step makes its changes durable, and gives the same result if it runs again. It also runs on a new directory.
type Step = fn(&Path, &InertAddressFlags) -> Result<(), DirectoryError>;

/// Steps are only ever added, at the end.
const STEPS: [Step; 2] = [
    // Version 1.
    address_flags::pin,
    // Version 2.
    keep_memory_for_pods,
];

/// Refuses a directory of k3s or of a newer release, and changes nothing. Call it before the first write there.
pub fn check(data_dir: &Path) -> Result<(), DirectoryError> {
    read_version(data_dir).map(drop)
}

/// Checks the directory, and runs the steps that it lacks. A server or an agent calls it first, with its `present` flags.
/// A new directory stays as it is, because a start that is refused must leave nothing behind.
pub fn upgrade(data_dir: &Path, present: &InertAddressFlags) -> Result<(), DirectoryError> {
    let version = read_version(data_dir)?;
    let has_run = ["agent/kubelet", "server/identity"].iter().any(|trace| data_dir.join(trace).exists());
    if has_run { run_steps(data_dir, version, present) } else { Ok(()) }
}

/// Gives a new directory today's version. Call it once the directory is this machine's, before its kubelet or its
/// controllers start.
pub fn initialize(data_dir: &Path) -> Result<(), DirectoryError> {
    run_steps(data_dir, read_version(data_dir)?, &InertAddressFlags::default())
}

fn read_version(data_dir: &Path) -> Result<usize, DirectoryError> {
    k3s_directory::refuse(data_dir)?;
    let path = data_dir.join(VERSION_FILE);
    let found = match fs::read(&path) {
        Ok(bytes) => apimachinery::text::decode(&bytes).trim().parse::<usize>().map_err(|_| {
            DirectoryError::damaged(path, &"it has no number; if no newer release has run here, delete it")
        })?,
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => 0,
        Err(cause) => return Err(DirectoryError::Unreadable { path, cause }),
    };
    if found > STEPS.len() {
        return Err(DirectoryError::Newer { data_dir: data_dir.to_owned(), found, known: STEPS.len() });
    }
    Ok(found)
}

fn run_steps(data_dir: &Path, done: usize, flags: &InertAddressFlags) -> Result<(), DirectoryError> {
    for (version, step) in (1..).zip(STEPS).skip(done) {
        step(data_dir, flags)?;
        match durable::write_private(&data_dir.join(VERSION_FILE), format!("{version}\n").as_bytes()) {
            // A full disk must not stop an upgraded machine. Its next start repeats the step.
            Err(error) if matches!(error.cause.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
                tracing::warn!(%error, "cannot record the version of the data directory");
            }
            written => written?,
        }
    }
    Ok(())
}

/// A server whose node has run without reserved memory gets none, because its pods may not fit into the rest. From 0.4.0 to
/// 0.6.0, the other servers have had the file `reserves-memory`.
fn keep_memory_for_pods(data_dir: &Path, _: &InertAddressFlags) -> Result<(), DirectoryError> {
    let has = |part: &str| data_dir.join(part).exists();
    if has("server") && has("agent/kubelet") && !has("agent/reserves-memory") {
        durable::write_private(&data_dir.join(NO_RESERVED_MEMORY), b"")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use tempfile::TempDir;

    use super::*;

    const OLD_SERVER: [&str; 2] = ["server/identity", "agent/kubelet/state"];

    fn directory(files: &[&str]) -> TempDir {
        let root = tempfile::tempdir().unwrap();
        add(root.path(), files);
        root
    }

    fn add(data_dir: &Path, files: &[&str]) {
        for path in files.iter().map(|file| data_dir.join(file)) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "{}").unwrap();
        }
    }

    fn flags(interface: &str) -> InertAddressFlags {
        InertAddressFlags { flannel_iface: Some(interface.to_owned()), ..InertAddressFlags::default() }
    }

    /// Plays a start with this `--flannel-iface`. Returns the pinned one, and whether memory is reserved.
    fn start(data_dir: &Path, interface: &str) -> (Option<String>, bool) {
        upgrade(data_dir, &flags(interface)).unwrap();
        initialize(data_dir).unwrap();
        add(data_dir, &OLD_SERVER);

        assert_eq!(read_version(data_dir).unwrap(), STEPS.len());
        (InertAddressFlags::read(data_dir).unwrap().flannel_iface, !data_dir.join(NO_RESERVED_MEMORY).exists())
    }

    #[test]
    fn each_machine_keeps_its_addresses_and_its_memory_after_a_kill_at_any_point() {
        let recent = ["server/identity", "agent/kubelet/state", "agent/reserves-memory", "address-flags.json"];
        for (files, pinned, reserves) in [
            (&[][..], None, true),
            (&OLD_SERVER[..], Some("wg0"), false),
            (&["agent/kubelet/state"][..], Some("wg0"), true),
            (&recent[..], None, true),
        ] {
            let given = if files.is_empty() { InertAddressFlags::default() } else { flags("wg0") };
            // A step and the write of its version are two points.
            for point in 0..=2 * STEPS.len() {
                let root = directory(files);
                for step in &STEPS[..point.div_ceil(2)] {
                    step(root.path(), &given).unwrap();
                }
                if point >= 2 {
                    fs::write(root.path().join(VERSION_FILE), (point / 2).to_string()).unwrap();
                }
                // A kill inside a write leaves its temporary file.
                add(root.path(), &[".VERSION.0.tmp", ".address-flags.json.0.tmp"]);

                let expected = (pinned.map(str::to_owned), reserves);
                assert_eq!(start(root.path(), "wg0"), expected, "{files:?} at {point}");
                assert_eq!(start(root.path(), "wg1"), expected, "{files:?} at {point}");
            }
        }
    }

    #[test]
    fn a_new_directory_stays_empty_until_it_is_initialized() {
        let root = directory(&[]);
        upgrade(root.path(), &flags("wg0")).unwrap();
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0);

        initialize(root.path()).unwrap();
        assert!(root.path().join("address-flags.json").exists(), "0.6.0 would take the machine for an old one");
    }

    #[test]
    fn a_newer_or_damaged_version_or_k3s_is_refused_before_any_step() {
        let root = directory(&OLD_SERVER);
        let version = root.path().join(VERSION_FILE);
        fs::write(&version, (STEPS.len() + 1).to_string()).unwrap();
        assert_matches!(upgrade(root.path(), &flags("wg0")), Err(DirectoryError::Newer { .. }));

        fs::write(&version, "").unwrap();
        assert_matches!(upgrade(root.path(), &flags("wg0")), Err(DirectoryError::Unreadable { .. }));

        fs::remove_file(&version).unwrap();
        add(root.path(), &k3s_directory::K3S_FILES);
        assert_matches!(upgrade(root.path(), &flags("wg0")), Err(DirectoryError::OfK3s { .. }));
        assert_eq!(InertAddressFlags::read(root.path()).unwrap(), InertAddressFlags::default());
    }
}
