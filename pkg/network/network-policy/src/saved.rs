//! The policies and their peers on disk. With them, pods that start after a reboot are restricted before a server answers.
//!
//! The file's first line has all objects, and each further line has those that have changed since the line before.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use apimachinery::json;
use client::{Cached, ObjectKey, Store};
use component_base::task::spawn_blocking;
use component_base::{durable, files};
use component_helpers::ingress_classes::AbsentController;
use component_helpers::namespaces::Namespace;
use serde::{Deserialize, Serialize};

use crate::cluster_policy::ClusterNetworkPolicy;
use crate::types::{NetworkPolicy, Pod};

/// The file is written anew when it has doubled and grown by this much.
const GROWTH_BYTES_MIN: usize = 64 << 10;

/// One line of the file.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct SavedPolicies {
    pub policies: Vec<NetworkPolicy>,
    /// Each line has all of them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cluster_policies: Vec<ClusterNetworkPolicy>,
    pub namespaces: Vec<Namespace>,
    /// The pods that the policies name.
    pub pods: Vec<Pod>,
    /// Each line has all of them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub absent_controllers: Vec<AbsentController>,
    deleted: DeletedObjects,
}

/// Pods are named by their UID, and the others by their [`ObjectKey`].
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
struct DeletedObjects {
    policies: Vec<String>,
    namespaces: Vec<String>,
    pods: Vec<String>,
}

/// The objects that the file should have.
pub struct CurrentPolicies {
    pub policies: Store<NetworkPolicy>,
    pub cluster_policies: Vec<ClusterNetworkPolicy>,
    pub namespaces: Option<Store<Namespace>>,
    pub pods: Vec<Arc<Pod>>,
    pub absent_controllers: Vec<AbsentController>,
}

pub struct PolicyFile {
    path: PathBuf,
    /// The objects that have changed since the last write.
    pub changed_policies: BTreeSet<ObjectKey>,
    pub changed_namespaces: BTreeSet<ObjectKey>,
    /// The version of each pod in the file, by UID.
    pods: HashMap<String, String>,
    /// How many bytes may still be appended. Without any, the next write replaces the file.
    room: usize,
}

impl PolicyFile {
    pub fn new(path: PathBuf) -> Self {
        let (changed_policies, changed_namespaces, pods) = Default::default();
        Self { path, changed_policies, changed_namespaces, pods, room: 0 }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The next write has all objects.
    pub fn start_over(&mut self) {
        self.room = 0;
    }

    /// A power cut leaves the old or the new contents.
    pub async fn write(&mut self, current: CurrentPolicies) -> io::Result<()> {
        // After a failure, the file may end within a line.
        let room = std::mem::take(&mut self.room);
        let bytes = serde_json::to_vec(&self.take_line(current, room == 0))?;
        let (path, length) = (self.path.clone(), bytes.len());
        if room == 0 {
            spawn_blocking(move || durable::write_private(&path, &bytes)).await?.map_err(io::Error::other)?;
            self.room = length + GROWTH_BYTES_MIN;
        } else {
            spawn_blocking(move || append_line(&path, &bytes)).await??;
            self.room = room.saturating_sub(length);
        }
        Ok(())
    }

    fn take_line(&mut self, current: CurrentPolicies, is_whole: bool) -> SavedPolicies {
        let CurrentPolicies { policies, cluster_policies, namespaces, pods, absent_controllers } = current;
        let mut line = SavedPolicies { cluster_policies, absent_controllers, ..SavedPolicies::default() };
        (line.policies, line.deleted.policies) = take_changes(&policies, &mut self.changed_policies, is_whole);
        if let Some(store) = &namespaces {
            (line.namespaces, line.deleted.namespaces) = take_changes(store, &mut self.changed_namespaces, is_whole);
        }

        if is_whole {
            self.pods.clear();
        }
        let mut before = std::mem::take(&mut self.pods);
        for pod in pods {
            let (uid, version) = (&pod.metadata.uid, &pod.metadata.resource_version);
            // The pods that stand for gateways have no version.
            if before.remove(uid).as_ref() != Some(version) || pod.is_gateway() {
                line.pods.push(Pod::clone(&pod));
            }
            self.pods.insert(uid.clone(), version.clone());
        }
        line.deleted.pods = before.into_keys().collect();
        line
    }
}

/// Returns the objects for a line, and the keys of the deleted ones.
fn take_changes<T: Cached + Clone>(
    store: &Store<T>,
    changed: &mut BTreeSet<ObjectKey>,
    is_whole: bool,
) -> (Vec<T>, Vec<String>) {
    let changed = std::mem::take(changed);
    if is_whole {
        return (copies(&store.list()), Vec::new());
    }
    let (mut objects, mut deleted) = (Vec::new(), Vec::new());
    for key in changed {
        match store.get_key(&key) {
            Some(object) => objects.push(T::clone(&object)),
            None => deleted.push(key.to_string()),
        }
    }
    (objects, deleted)
}

fn append_line(path: &Path, line: &[u8]) -> io::Result<()> {
    let mut file = File::options().append(true).open(path)?;
    file.write_all(&[b"\n", line].concat())?;
    file.sync_data()
}

/// Empty if there is no file: then no policy was known. `None` if it is unreadable, which is a problem in the status.
pub fn read(path: &Path) -> Option<SavedPolicies> {
    let outcome = match std::fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(SavedPolicies::default()),
        read => read.and_then(|bytes| Ok(parse(&bytes)?)),
    };
    files::or_problem(path, outcome)
}

fn parse(bytes: &[u8]) -> serde_json::Result<SavedPolicies> {
    let mut lines = bytes.split(|byte| *byte == b'\n').map(json::from_slice::<SavedPolicies>);
    let first = lines.next().transpose()?;

    let mut saved = SavedPolicies::default();
    let (mut policies, mut namespaces, mut pods) = Default::default();
    // A power cut can leave the last line incomplete.
    for line in first.into_iter().chain(lines.map_while(Result::ok)) {
        apply(&mut policies, line.policies, &line.deleted.policies, |policy| ObjectKey::of(policy).to_string());
        apply(&mut namespaces, line.namespaces, &line.deleted.namespaces, |one| one.metadata.name.clone());
        apply(&mut pods, line.pods, &line.deleted.pods, |pod| pod.metadata.uid.clone());
        (saved.cluster_policies, saved.absent_controllers) = (line.cluster_policies, line.absent_controllers);
    }
    saved.policies.extend(policies.into_values());
    saved.namespaces.extend(namespaces.into_values());
    saved.pods.extend(pods.into_values());
    Ok(saved)
}

fn apply<T>(all: &mut BTreeMap<String, T>, changed: Vec<T>, deleted: &[String], key: fn(&T) -> String) {
    deleted.iter().for_each(|key| _ = all.remove(key));
    all.extend(changed.into_iter().map(|object| (key(&object), object)));
}

/// Copies objects out of their cache.
pub fn copies<T: Clone>(objects: &[Arc<T>]) -> Vec<T> {
    objects.iter().map(|object| T::clone(object)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_lines_change_the_first_up_to_an_incomplete_one() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let object = |name: &str, version: u8| {
            format!(
                r#"{{"metadata":{{"namespace":"n","name":"{name}","uid":"{name}","resourceVersion":"{version}"}}}}"#
            )
        };
        let [a, b, newer] = [object("a", 1), object("b", 1), object("b", 2)];
        std::fs::write(&path, format!(r#"{{"policies":[{a},{b}],"namespaces":[],"pods":[{a}]}}"#)).unwrap();
        let first = read(&path).unwrap();
        assert_eq!((first.policies.len(), first.pods.len()), (2, 1));

        let change = format!(r#"{{"policies":[{newer}],"deleted":{{"policies":["n/a"],"pods":["a"]}}}}"#);
        append_line(&path, change.as_bytes()).unwrap();
        append_line(&path, br#"{"deleted":{"policies":["n/b"]"#).unwrap();
        let SavedPolicies { policies, pods, .. } = read(&path).unwrap();
        let found = Vec::from_iter(policies.iter().map(|policy| (policy.name(), policy.resource_version())));
        assert_eq!((found, pods.len()), (vec![("b", "2")], 0));
    }

    #[test]
    fn only_a_missing_file_means_no_policies() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        assert!(read(&path).unwrap().policies.is_empty());
        assert!(read(directory.path()).is_none());
        for damaged in ["", r#"{"policies":["#] {
            std::fs::write(&path, damaged).unwrap();
            assert!(read(&path).is_none(), "{damaged}");
        }
    }
}
