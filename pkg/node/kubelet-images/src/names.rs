//! The names of Coracle's own images.

use apimachinery::image::{full_name, repository, split_registry, stored_name};

/// The registry in the names of Coracle's own images. RFC 6761 reserves `.invalid`, so nobody can own it.
pub const OWN_REGISTRY: &str = "coracle.invalid";
/// Up to 0.2.0, these images had names in a namespace of Docker Hub that is not ours. Manifests still use them.
const FORMER_NAMESPACE: &str = "docker.io/coracle";
const RENAMED: [&str; 5] = ["pause:1", "web:v1", "web:v2", "busybox:test", "extension:test"];

/// The former name of a renamed image of Coracle for its present one, and the reverse.
pub(crate) fn alias(name: &str) -> Option<String> {
    let name = stored_name(name)?;
    let (namespace, image) = name.rsplit_once('/')?;
    let other = match namespace {
        OWN_REGISTRY => FORMER_NAMESPACE,
        FORMER_NAMESPACE => OWN_REGISTRY,
        _ => return None,
    };
    let is_same = |renamed: &&str| *renamed == image || image.contains('@') && repository(renamed) == repository(image);
    RENAMED.iter().any(is_same).then(|| format!("{other}/{image}"))
}

/// The name for the status of a container that asked for `wanted`. The runtime `reported` any one name of its image.
pub fn name_in_status(wanted: &str, reported: &str) -> String {
    match alias(reported) {
        Some(other) if other == full_name(wanted) => other,
        _ if reported.is_empty() => wanted.to_owned(),
        _ => reported.to_owned(),
    }
}

/// Whether this is an image of Coracle, for which no registry may be asked.
pub(crate) fn is_own(name: &str) -> bool {
    split_registry(name).0.eq_ignore_ascii_case(OWN_REGISTRY) || alias(name).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_keeps_the_former_name_of_its_pod() {
        assert_eq!(name_in_status("coracle/web:v1", "coracle.invalid/web:v1"), "docker.io/coracle/web:v1");
        assert_eq!(name_in_status("coracle/web:v2", "coracle.invalid/web:v1"), "coracle.invalid/web:v1");
    }

    #[test]
    fn only_renamed_images_have_an_alias() {
        for (name, other, own) in [
            ("coracle/web:v1", Some("coracle.invalid/web:v1"), true),
            ("index.docker.io/coracle/web:v2@sha256:00", Some("coracle.invalid/web@sha256:00"), true),
            ("coracle.invalid/pause:1", Some("docker.io/coracle/pause:1"), true),
            ("coracle.invalid/other:1", None, true),
            ("docker.io/coracle/other:1", None, false),
            ("quay.io/coracle/web:v1", None, false),
        ] {
            assert_eq!((alias(name).as_deref(), is_own(name)), (other, own), "{name}");
        }
    }
}
