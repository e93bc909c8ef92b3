//! The description of a development cluster. Flags, Coracle's own file, and the files of kind and k3d all turn into it.
//!
//! Every key of a file is honoured, named in a note, or refused. This crate reads files, and changes nothing.
//! Start reading at [`ClusterDescription`], then [`read_file`] and [`plan`].

mod description;
mod field;
mod flags;
mod foreign;
mod k3d;
mod kind;
mod own_file;
pub mod plan;
mod request;
mod settings;
#[cfg(test)]
mod tests;

use apimachinery::text::{SettingsError, read_settings};

pub use self::description::{ClusterDescription, HOST_NAME, NodeDescription, NodeRole, NodeSettings};
use self::field::{FileField, Findings, parse_yaml};
pub use self::flags::apply_flags;
pub use self::own_file::to_yaml;
pub use self::request::{ClusterRequest, FileContext, Manifest};

#[derive(Debug, thiserror::Error)]
pub enum DescriptionError {
    #[error(transparent)]
    Unreadable(#[from] SettingsError),
    /// Each line begins with a key or a flag.
    #[error("{}", .0.join("\n  "))]
    Refused(Vec<String>),
}

/// Reads a file of Coracle, kind or k3d.
pub fn read_file(file: impl std::io::Read, context: &FileContext) -> Result<ClusterRequest, DescriptionError> {
    let findings = Findings::default();
    let text = read_settings(file)?.replace("\r\n", "\n");
    // k3d replaces variables before it parses, so its files need not be valid YAML until then.
    let is_of_k3d = text.lines().any(|line| !line.trim_start().starts_with('#') && line.contains("k3d.io/v1alpha"));
    let text = if is_of_k3d { k3d::expand_variables(&text, context, &findings) } else { text };
    let tree = parse_yaml(&text)?;

    let top = FileField::top(&tree, &findings);
    let version = top.get("apiVersion");
    let mut request = ClusterRequest::default();
    match version.text() {
        _ if tree.is_null() => top.refuse("the file is empty"),
        None if top.get("kind").text().is_some_and(|kind| kind != own_file::KIND) => {
            version.refuse("this key is missing")
        }
        None | Some(own_file::API_VERSION) => own_file::read(&top, context, &mut request),
        Some("kind.x-k8s.io/v1alpha4" | "kind.sigs.k8s.io/v1alpha3") => kind::read(&top, context, &mut request),
        Some("k3d.io/v1alpha2" | "k3d.io/v1alpha3" | "k3d.io/v1alpha4" | "k3d.io/v1alpha5") => {
            k3d::read(&top, context, &mut request);
        }
        Some(_) => version.refuse("expected coracle.io/v1, kind.x-k8s.io/v1alpha4, or k3d.io/v1alpha2 to v1alpha5"),
    }

    request.notes = findings.into_notes()?;
    Ok(request)
}
