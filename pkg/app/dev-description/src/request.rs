//! What one `coracle dev up` asks for.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::description::ClusterDescription;
use crate::field::FileField;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterRequest {
    pub name: Option<String>,
    pub description: ClusterDescription,
    pub manifests: Vec<Manifest>,
    /// The sources of mounts that have to be created, as Docker does for kind and k3d.
    pub missing_directories: Vec<PathBuf>,
    /// The file expects a registry on this port of localhost. If none listens there, the cluster's own does.
    pub expected_registry_port: Option<u16>,
    pub wait: Option<Duration>,
    /// A new cluster stays if it does not get ready.
    pub is_retained: bool,
    /// The keys that are not honoured, each with the reason.
    pub notes: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    pub name: String,
    pub text: String,
}

/// Everything besides its text on which the meaning of a file depends.
#[derive(Clone, Debug, Default)]
pub struct FileContext {
    /// The cluster's name on the command line.
    pub name: Option<String>,
    /// The cluster's name if the file has none either.
    pub default_name: Option<String>,
    pub file_directory: PathBuf,
    pub working_directory: PathBuf,
    /// Has a directory for each named volume.
    pub volumes_directory: PathBuf,
    pub variables: BTreeMap<String, String>,
}

impl FileContext {
    pub(crate) fn expand_home(&self, path: &str) -> String {
        match (path.strip_prefix("~/"), self.variables.get("HOME")) {
            (Some(rest), Some(home)) => format!("{home}/{rest}"),
            _ => path.to_owned(),
        }
    }
}

impl ClusterRequest {
    pub(crate) fn add_manifest(&mut self, name: String, text: String, source: &FileField<'_>) {
        match apimachinery::decode::decode_yaml_documents(&text) {
            Ok(_) => self.manifests.push(Manifest { name, text }),
            Err(error) => source.refuse(format!("{name}: {}", error.message())),
        }
    }
}

/// Reads a file that `source` names.
pub(crate) fn read_named(file: &Path, source: &FileField<'_>) -> Option<String> {
    let decode = |bytes: Vec<u8>| apimachinery::text::read(&bytes).map(String::from).map_err(std::io::Error::other);
    source.accept(addons::files::read(file).and_then(decode).map_err(|error| format!("{}: {error}", file.display())))
}
