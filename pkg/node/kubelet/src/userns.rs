//! User namespaces of pods with `hostUsers: false`, in which root is not root on the node.
//! Follows `k8s.io/kubernetes/pkg/kubelet/userns`.
//!
//! Each such pod has a range of 65,536 IDs of its own on the node. The range is recorded only in the pod's directory, in
//! upstream's format, and is free again once the directory is gone.

use std::collections::HashSet;
use std::ops::Range;
use std::path::Path;

use component_base::{files, programs};

use cri::v1;
use kubelet_base::checkpoint::{try_read, write_changed};
use kubelet_volumes::volumes::Directories;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::lookup_error::LookupError;
use crate::runtime::needs::RuntimeFeature;

const LENGTH: u32 = 1 << 16;
/// The first range belongs to the node itself. The last one includes an ID that the kernel reserves.
const RANGES: Range<u32> = 1..(1 << 16) - 1;
const FILE: &str = "userns";

/// The content of the record.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct UserNamespaceRecord {
    uid_mappings: Vec<IdRange>,
    gid_mappings: Vec<IdRange>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct IdRange {
    host_id: u32,
    container_id: u32,
    length: u32,
}

impl UserNamespaceRecord {
    fn of_range(range: u32) -> Self {
        let mapping = IdRange { host_id: range * LENGTH, container_id: 0, length: LENGTH };
        Self { uid_mappings: vec![mapping], gid_mappings: vec![mapping] }
    }

    /// The number of the range, if the record has our format.
    fn range(&self) -> Option<u32> {
        let range = self.uid_mappings.first()?.host_id / LENGTH;
        (RANGES.contains(&range) && *self == Self::of_range(range)).then_some(range)
    }

    fn for_runtime(&self) -> v1::UserNamespace {
        let convert = |list: &[IdRange]| {
            let one =
                |m: &IdRange| v1::IdMapping { host_id: m.host_id, container_id: m.container_id, length: m.length };
            list.iter().map(one).collect()
        };
        v1::UserNamespace {
            mode: v1::NamespaceMode::Pod as i32,
            uids: convert(&self.uid_mappings),
            gids: convert(&self.gid_mappings),
        }
    }
}

/// The reason why a pod gets no user namespace. The messages about missing support begin like upstream's.
#[derive(Debug, thiserror::Error)]
pub enum UserNamespaceError {
    #[error(transparent)]
    Lookup(#[from] LookupError),
    #[error("can't set `spec.hostUsers: false`, {}", unsupported(handler, why))]
    Unsupported { handler: String, why: String },
    #[error("create user namespace: could not find an empty slot to allocate a user namespace")]
    Exhausted,
    #[error("create user namespace: {0}")]
    File(#[from] std::io::Error),
    #[error("getsubids: {0}")]
    Getsubids(String),
    #[error("the IDs of the user kubelet are not one list of whole ranges of {LENGTH}: {users:?}, {groups:?}")]
    BadIds { users: String, groups: String },
}

fn unsupported(handler: &str, why: &str) -> String {
    let who = if handler.is_empty() { "runtime".to_owned() } else { format!("RuntimeClass handler {handler:?}") };
    format!("{who} does not support user namespaces: {why}")
}

/// Allocates ranges.
#[derive(Debug)]
pub struct UserNamespaces {
    directories: Directories,
    /// The available ranges, once known. Locked during each allocation.
    ranges: Mutex<Option<Range<u32>>>,
}

impl UserNamespaces {
    pub fn new(directories: Directories) -> Self {
        Self { directories, ranges: Mutex::default() }
    }

    /// Returns the IDs of the pod with this uid: its existing range, or a free one. The pod's directory must exist.
    pub fn of_pod(&self, uid: &str) -> Result<v1::UserNamespace, UserNamespaceError> {
        let mut ranges = self.ranges.lock();
        if let Some(own) = read_record(&self.directories.pod(uid))?.filter(|own| own.range().is_some()) {
            return Ok(own.for_runtime());
        }
        let mut taken = HashSet::new();
        for pod in files::subdirectories(self.directories.all_pods())? {
            taken.extend(read_record(&pod)?.and_then(|record| record.range()));
        }
        let all = match ranges.take() {
            Some(known) => known,
            None => ranges_for_pods()?,
        };
        let free = ranges.insert(all).clone().find(|range| !taken.contains(range));
        let free = free.ok_or(UserNamespaceError::Exhausted)?;
        let mappings = UserNamespaceRecord::of_range(free);
        write_changed(&self.directories.pod(uid).join(FILE), &mappings)?;
        Ok(mappings.for_runtime())
    }
}

fn read_record(pod_directory: &Path) -> std::io::Result<Option<UserNamespaceRecord>> {
    try_read(&pod_directory.join(FILE))
}

fn has_kubelet_user(passwd: &Path) -> std::io::Result<bool> {
    Ok(files::read_text(passwd)?.unwrap_or_default().lines().any(|line| line.starts_with("kubelet:")))
}

/// All ranges, or like in upstream those of the user `kubelet` if the administrator has assigned subordinate IDs to it.
fn ranges_for_pods() -> Result<Range<u32>, UserNamespaceError> {
    if !has_kubelet_user("/etc/passwd".as_ref())? {
        return Ok(RANGES);
    }
    let ask = |arguments: &[&str]| match programs::command("getsubids").args(arguments).output() {
        Ok(output) if output.status.success() => Ok(Some(String::from_utf8_lossy(&output.stdout).into_owned())),
        Ok(output) => Err(UserNamespaceError::Getsubids(String::from_utf8_lossy(&output.stderr).trim().to_owned())),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(UserNamespaceError::Getsubids(error.to_string())),
    };
    match (ask(&["kubelet"])?, ask(&["-g", "kubelet"])?) {
        (Some(users), Some(groups)) => subordinate(&users, &groups),
        _ => Ok(RANGES),
    }
}

/// Parses `0: kubelet <first> <count>`, which must be the same for users and groups and consist of whole ranges.
fn subordinate(users: &str, groups: &str) -> Result<Range<u32>, UserNamespaceError> {
    let bad = || UserNamespaceError::BadIds { users: users.to_owned(), groups: groups.to_owned() };
    let words: Vec<&str> = users.split_whitespace().collect();
    let [_, _, first, count] = *words.as_slice() else { return Err(bad()) };
    let range = |text: &str| text.parse::<u32>().ok().filter(|id| id % LENGTH == 0).map(|id| id / LENGTH);
    match (range(first), range(count)) {
        (Some(first @ 1..), Some(count @ 1..)) if users == groups => Ok(first..(first + count).min(RANGES.end)),
        _ => Err(bad()),
    }
}

/// The node's own user namespace.
pub fn of_node() -> v1::UserNamespace {
    v1::UserNamespace { mode: v1::NamespaceMode::Node as i32, ..Default::default() }
}

/// Checks whether the runtime handler supports user namespaces.
pub fn check(
    handlers: &[v1::RuntimeHandler],
    handler: &str,
    runtime: &v1::VersionResponse,
) -> Result<(), UserNamespaceError> {
    let found = handlers.iter().find(|h| h.name == handler);
    if found.and_then(|h| h.features).is_some_and(|features| features.user_namespaces) {
        return Ok(());
    }
    // A runtime that lists no handlers is just too old.
    let why = if found.is_none() && !handlers.is_empty() {
        format!("the handler {handler:?} is not known")
    } else {
        RuntimeFeature::UserNamespaces.needs(runtime)
    };
    Err(UserNamespaceError::Unsupported { handler: handler.to_owned(), why })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_distinct_kept_and_free_again_with_the_pods_directory() {
        let root = tempfile::tempdir().expect("a directory");
        let directories = Directories::new(root.path());
        let first_id = |uid: &str| {
            std::fs::create_dir_all(directories.pod(uid)).expect("a directory");
            // A new instance each time, like after a restart.
            let given = UserNamespaces::new(directories.clone()).of_pod(uid).expect("a range");
            assert_eq!((given.uids.len(), &given.uids), (1, &given.gids));
            assert_eq!((given.uids[0].container_id, given.uids[0].length), (0, 65536));
            given.uids[0].host_id
        };
        assert_eq!((first_id("a"), first_id("b"), first_id("a")), (65536, 2 * 65536, 65536));
        std::fs::remove_dir_all(directories.pod("a")).expect("removed");
        assert_eq!((first_id("c"), first_id("d")), (65536, 3 * 65536));
    }

    #[test]
    fn a_directory_cannot_give_a_pod_the_nodes_ids() {
        let root = tempfile::tempdir().expect("a directory");
        let directories = Directories::new(root.path());
        std::fs::create_dir_all(directories.pod("a")).expect("a directory");
        for host_id in [0, 7, u32::MAX - 65535] {
            let mapping = serde_json::json!([{"hostId": host_id, "containerId": 0, "length": 65536}]);
            let text = serde_json::json!({"uidMappings": mapping, "gidMappings": mapping}).to_string();
            std::fs::write(directories.pod("a").join(FILE), text).expect("written");
            let given = UserNamespaces::new(directories.clone()).of_pod("a").expect("a range");
            assert_eq!(given.uids[0].host_id, 65536, "{host_id}");
        }
    }

    #[test]
    fn the_administrator_says_which_ids_are_for_pods() {
        let good = "0: kubelet 131072 7208960\n";
        assert_eq!(subordinate(good, good).expect("whole ranges"), 2..112);
        for bad in ["", "0: kubelet 0 65536\n", "0: kubelet 100000 65536\n", "0: kubelet 65536 1000\n"] {
            assert!(subordinate(bad, bad).is_err() && subordinate(good, bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn only_a_handler_that_says_so_has_user_namespaces() {
        let handler = |name: &str, user_namespaces| v1::RuntimeHandler {
            name: name.into(),
            features: Some(v1::RuntimeHandlerFeatures { user_namespaces, ..Default::default() }),
        };
        let handlers = [handler("", true), handler("old", false)];
        let runtime = v1::VersionResponse::default();
        assert!(check(&handlers, "", &runtime).is_ok());
        let needs = RuntimeFeature::UserNamespaces.needs(&runtime);
        let refused = [
            (&[][..], "", "runtime", needs.as_str()),
            (&handlers, "old", "RuntimeClass handler \"old\"", needs.as_str()),
            (&handlers, "new", "RuntimeClass handler \"new\"", "the handler \"new\" is not known"),
        ];
        for (handlers, name, who, why) in refused {
            let refusal = check(handlers, name, &runtime).expect_err("no user namespaces").to_string();
            assert_eq!(
                refusal,
                format!("can't set `spec.hostUsers: false`, {who} does not support user namespaces: {why}")
            );
        }
    }

    #[test]
    fn a_name_in_latin_1_hides_no_other_user() {
        let directory = tempfile::tempdir().unwrap();
        let passwd = directory.path().join("passwd");
        assert!(!has_kubelet_user(&passwd).unwrap());
        std::fs::write(&passwd, b"j:x:1000:1000:J\xfcrgen:/home/j:/bin/sh\nkubelet:x:999:999::/:/bin/false\n").unwrap();
        assert!(has_kubelet_user(&passwd).unwrap());
        assert!(has_kubelet_user(directory.path()).is_err());
    }
}
