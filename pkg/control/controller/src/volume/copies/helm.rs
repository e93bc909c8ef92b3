//! What Helm leaves in the metadata of its records, and of the objects that it installs.

/// Helm gives this label to each object that it gives the two annotations.
pub const INSTALLED_BY_HELM: &str = "app.kubernetes.io/managed-by=Helm";
pub const RELEASE_NAME: &str = "meta.helm.sh/release-name";
pub const RELEASE_NAMESPACE: &str = "meta.helm.sh/release-namespace";
/// A record is a Secret or a ConfigMap for one revision. These include the last one and the last deployed one of each release.
pub const CURRENT_RECORDS: &str = "owner=helm,status!=superseded";
pub const NOT_RECORDS: &str = "owner!=helm";

/// The labels of a record.
#[derive(Clone, Debug, Default, serde::Deserialize)]
#[serde(default)]
pub struct RecordLabels {
    /// The name of the release.
    pub name: String,
    version: String,
    status: String,
}

impl RecordLabels {
    pub fn revision(&self) -> u32 {
        self.version.parse().unwrap_or(0)
    }

    pub fn is_deployed(&self) -> bool {
        self.status == "deployed"
    }

    /// Whether the uninstallation has begun or ended.
    pub fn is_uninstalled(&self) -> bool {
        self.status.starts_with("uninstall")
    }
}
