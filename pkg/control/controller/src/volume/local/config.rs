//! `config.json` of the ConfigMap `local-path-config`, which determines the directories for volumes on each node. Format
//! and texts are those of local-path-provisioner.

use std::collections::BTreeMap;
use std::path::Path;

use apimachinery::json;
use serde::Deserialize;

pub const OTHER_NODES: &str = "DEFAULT_PATH_FOR_NON_LISTED_NODES";

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct LocalPathConfigJson {
    node_path_map: Option<Vec<NodePaths>>,
    shared_file_system_path: String,
    storage_class_configs: BTreeMap<String, LocalPathConfigJson>,
    setup_command: String,
    teardown_command: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct NodePaths {
    node: String,
    paths: Vec<String>,
}

/// Directories by node.
type Paths = BTreeMap<String, Vec<String>>;

#[derive(Debug)]
pub struct LocalPathConfig {
    all: Paths,
    /// Configuration per class; if there is any, other classes are not served.
    classes: BTreeMap<String, Paths>,
}

/// Why the configuration is invalid, or has no directory for a volume.
#[derive(Debug, thiserror::Error)]
pub enum PathConfigError {
    #[error("no valid config available")]
    Missing,
    #[error("config.json: {0}")]
    Json(#[from] serde_json::Error),
    #[error("sharedFileSystemPath is not supported by the packaged provisioner")]
    SharedFileSystem,
    #[error("setupCommand and teardownCommand are not supported by the packaged provisioner")]
    Commands,
    #[error("path must start with / for path {path} on node {node}")]
    RelativePath { path: String, node: String },
    #[error("cannot use root ('/') as path on node {node}")]
    RootPath { node: String },
    #[error("duplicate path {path} on node {node}")]
    DuplicatePath { path: String, node: String },
    #[error("duplicate node {node}")]
    DuplicateNode { node: String },
    #[error("config for class {class} is invalid: {cause}")]
    InvalidClass { class: String, cause: Box<Self> },
    #[error("config doesn't contain storage class {0}")]
    UnknownClass(String),
    #[error("config doesn't contain node {0}, and no {OTHER_NODES} available")]
    UnknownNode(String),
    #[error("no local path available on node {node}")]
    NoPath { node: String },
    #[error("config doesn't contain path {path} on node {node}")]
    UnknownPath { path: String, node: String },
}

fn paths(wire: LocalPathConfigJson) -> Result<Paths, PathConfigError> {
    if !wire.shared_file_system_path.is_empty() {
        return Err(PathConfigError::SharedFileSystem);
    }
    let mut paths = Paths::new();
    for NodePaths { node, paths: listed } in wire.node_path_map.unwrap_or_default() {
        let mut directories: Vec<String> = Vec::new();
        for path in listed {
            if !path.starts_with('/') {
                return Err(PathConfigError::RelativePath { path, node });
            }
            let directory = Path::new(&path).components().as_path().display().to_string();
            if directory == "/" {
                return Err(PathConfigError::RootPath { node });
            }
            if directories.contains(&directory) {
                return Err(PathConfigError::DuplicatePath { path, node });
            }
            directories.push(directory);
        }
        if paths.contains_key(&node) {
            return Err(PathConfigError::DuplicateNode { node });
        }
        paths.insert(node, directories);
    }
    Ok(paths)
}

impl LocalPathConfig {
    pub fn parse(text: &str) -> Result<Self, PathConfigError> {
        let mut wire: LocalPathConfigJson = json::from_str(text)?;
        if !wire.setup_command.is_empty() || !wire.teardown_command.is_empty() {
            return Err(PathConfigError::Commands);
        }
        let classes = std::mem::take(&mut wire.storage_class_configs).into_iter();
        let classes = classes.map(|(name, wire)| {
            let paths = paths(wire)
                .map_err(|why| PathConfigError::InvalidClass { class: name.clone(), cause: Box::new(why) })?;
            Ok((name, paths))
        });
        Ok(Self { classes: classes.collect::<Result<_, PathConfigError>>()?, all: paths(wire)? })
    }

    /// The directory for a volume of the class on a node. If there are several, a given volume always gets the same one.
    pub fn path(
        &self,
        class: &str,
        node: &str,
        requested: Option<&str>,
        volume: &str,
    ) -> Result<&str, PathConfigError> {
        let paths = match self.classes.is_empty() {
            true => &self.all,
            false => self.classes.get(class).ok_or_else(|| PathConfigError::UnknownClass(class.to_owned()))?,
        };
        let directories = paths
            .get(node)
            .or_else(|| paths.get(OTHER_NODES))
            .ok_or_else(|| PathConfigError::UnknownNode(node.to_owned()))?;
        if directories.is_empty() {
            return Err(PathConfigError::NoPath { node: node.to_owned() });
        }
        match requested {
            Some(path) => {
                let found = directories.iter().find(|directory| *directory == path);
                found
                    .map(String::as_str)
                    .ok_or_else(|| PathConfigError::UnknownPath { path: path.to_owned(), node: node.to_owned() })
            }
            None => Ok(&directories[volume.bytes().map(usize::from).sum::<usize>() % directories.len()]),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn config(nodes: Value) -> Result<LocalPathConfig, PathConfigError> {
        LocalPathConfig::parse(&json!({ "nodePathMap": nodes }).to_string())
    }

    #[test]
    fn each_node_has_its_directories() {
        let config = config(json!([
            { "node": OTHER_NODES, "paths": ["/opt/local/"] }, { "node": "a", "paths": ["/a", "/b"] }, { "node": "closed", "paths": [] },
        ]))
        .unwrap();
        let path = |node: &str, requested: Option<&str>| {
            config.path("c", node, requested, "pvc-1").map_err(|why| why.to_string())
        };
        assert_eq!(path("other", None), Ok("/opt/local"));
        assert_eq!(path("a", Some("/b")), Ok("/b"));
        assert_eq!(path("a", Some("/c")), Err("config doesn't contain path /c on node a".into()));
        assert_eq!(path("closed", None), Err("no local path available on node closed".into()));
        let used: std::collections::BTreeSet<_> =
            (0..9).map(|n| config.path("c", "a", None, &format!("pvc-{n}")).unwrap()).collect();
        assert_eq!(used.len(), 2, "both are used");
    }

    #[test]
    fn classes_may_have_their_own() {
        let fast = json!({ "nodePathMap": [{ "node": "a", "paths": ["/fast"] }] });
        let config =
            LocalPathConfig::parse(&json!({ "nodePathMap": [], "storageClassConfigs": { "fast": fast } }).to_string())
                .unwrap();
        let path = |class, node| config.path(class, node, None, "v").map_err(|error| error.to_string());
        assert_eq!(path("fast", "a"), Ok("/fast"));
        assert_eq!(path("slow", "a"), Err("config doesn't contain storage class slow".into()));
        let text = format!("config doesn't contain node b, and no {OTHER_NODES} available");
        assert_eq!(path("fast", "b"), Err(text));
    }

    #[test]
    fn what_makes_no_sense_is_refused() {
        let one = |paths: Value| json!([{ "node": "a", "paths": paths }]);
        for (nodes, expected) in [
            (one(json!(["opt"])), "path must start with / for path opt on node a"),
            (one(json!(["/"])), "cannot use root ('/') as path on node a"),
            (one(json!(["/x", "/x/"])), "duplicate path /x/ on node a"),
            (json!([{ "node": "a" }, { "node": "a" }]), "duplicate node a"),
        ] {
            assert_eq!(config(nodes).unwrap_err().to_string(), expected);
        }
        let shared = json!({ "nodePathMap": [], "sharedFileSystemPath": "/nfs" }).to_string();
        assert_eq!(
            LocalPathConfig::parse(&shared).unwrap_err().to_string(),
            "sharedFileSystemPath is not supported by the packaged provisioner"
        );
        assert!(LocalPathConfig::parse("#").unwrap_err().to_string().starts_with("config.json: "));
    }
}
