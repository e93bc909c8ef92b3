//! The place where a volume keeps data that outlives its pods.

use std::fmt;
use std::path::{Component, Path, PathBuf};

use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::text;
use serde_json::Value;

/// The fields of a pod's volume, or of the spec of a PersistentVolume, that name no storage of their own.
const WITHOUT_STORAGE: [&str; 12] = [
    "capacity",
    "claimRef",
    "configMap",
    "downwardAPI",
    "emptyDir",
    "ephemeral",
    "gitRepo",
    "image",
    "nodeAffinity",
    "persistentVolumeClaim",
    "projected",
    "secret",
];
/// The paths in volumes of these types are not those of a node's file system.
const WITH_OWN_PATHS: [&str; 4] = ["cephfs", "glusterfs", "rbd", "azureFile"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Storage {
    /// A path on a node, from `hostPath` or `local`. It is absolute, and has no `.`, `..` or trailing slash.
    HostPath(PathBuf),
    /// Any other type of volume, also one that this version does not know.
    Remote(RemoteVolume),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteVolume {
    /// The name of the volume's field, such as `nfs` or `csi`.
    pub kind: String,
    /// The name of a CSI driver, or empty.
    pub driver: String,
    /// The server of a share, or empty.
    pub server: String,
    /// The absolute paths among its settings. A share, or the volume of an unknown driver, may be a directory of a node.
    pub paths: Vec<PathBuf>,
}

impl Storage {
    /// Reads a pod's volume or the spec of a PersistentVolume. `None` if it is a PVC, or ends with its pod.
    pub fn of(volume: &Value) -> Option<Self> {
        let mut fields = volume.as_object()?.iter();
        let (kind, source) =
            fields.find(|(field, value)| value.is_object() && !WITHOUT_STORAGE.contains(&field.as_str()))?;
        if kind == "hostPath" || kind == "local" {
            return Some(Self::HostPath(normalize(Path::new(source.str_at("path")))));
        }

        let mut paths = Vec::new();
        if !WITH_OWN_PATHS.contains(&kind.as_str()) {
            collect_paths(source, &mut paths);
        }
        let server = source.get("server").unwrap_or(&source["volumeAttributes"]["server"]);
        let driver = if kind == "csi" { source.str_at("driver") } else { "" };
        Some(Self::Remote(RemoteVolume {
            kind: kind.clone(),
            driver: driver.to_owned(),
            server: text(server).to_lowercase(),
            paths,
        }))
    }

    /// The part that a mount with this `subPath` shows.
    pub(crate) fn below(&self, sub_path: &str) -> Self {
        match self {
            Self::HostPath(path) => Self::HostPath(normalize(&path.join(sub_path))),
            Self::Remote(remote) if remote.kind == "nfs" => {
                let paths = remote.paths.iter().map(|path| normalize(&path.join(sub_path))).collect();
                Self::Remote(RemoteVolume { paths, ..remote.clone() })
            }
            Self::Remote(_) => self.clone(),
        }
    }
}

impl fmt::Display for Storage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::HostPath(path) => write!(f, "the host path {}", path.display()),
            Self::Remote(remote) => match (remote.kind.as_str(), remote.paths.first()) {
                ("nfs", Some(path)) => write!(f, "the NFS share {}:{}", remote.server, path.display()),
                ("csi", _) => write!(f, "a volume of the CSI driver {}", remote.driver),
                (kind, _) => write!(f, "storage of the type {kind}"),
            },
        }
    }
}

/// Resolves `.` and `..` by the text alone. Only the node could follow a symbolic link.
pub(crate) fn normalize(path: &Path) -> PathBuf {
    let mut plain = PathBuf::from("/");
    for component in path.components() {
        match component {
            Component::Normal(name) => plain.push(name),
            Component::ParentDir => drop(plain.pop()),
            Component::RootDir | Component::CurDir | Component::Prefix(_) => {}
        }
    }
    plain
}

fn collect_paths(settings: &Value, paths: &mut Vec<PathBuf>) {
    match settings {
        Value::String(text) if text.starts_with('/') => paths.push(normalize(Path::new(text))),
        Value::Object(fields) => fields.values().for_each(|field| collect_paths(field, paths)),
        _ => {}
    }
}
