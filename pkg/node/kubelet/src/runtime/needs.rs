//! The versions of containerd that features of pods need, for the messages that refuse them. The runtime reports whether it
//! has these features, but not what would help.

use cri::v1;

/// A feature that came with containerd 2.0.
#[derive(Clone, Copy, Debug)]
pub enum RuntimeFeature {
    UserNamespaces,
    RecursiveReadOnly,
    StrictGroups,
}

impl RuntimeFeature {
    /// Says what the feature needs and what the node has.
    pub fn needs(self, runtime: &v1::VersionResponse) -> String {
        let others = match self {
            Self::UserNamespaces => " with runc 1.2 or crun 1.9",
            Self::RecursiveReadOnly => " with runc 1.1 or crun 1.8.6 on Linux 5.12",
            Self::StrictGroups => "",
        };
        let v1::VersionResponse { runtime_name, runtime_version, .. } = runtime;
        format!("that needs at least containerd 2.0{others}, and this node has {runtime_name} {runtime_version}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_versions_are_named() {
        let runtime = v1::VersionResponse {
            runtime_name: "containerd".to_owned(),
            runtime_version: "1.7.24".to_owned(),
            ..Default::default()
        };
        assert_eq!(
            RuntimeFeature::UserNamespaces.needs(&runtime),
            "that needs at least containerd 2.0 with runc 1.2 or crun 1.9, and this node has containerd 1.7.24"
        );
    }
}
