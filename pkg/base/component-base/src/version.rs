//! The version of Kubernetes that this program implements.

use serde::Serialize;

/// `hack/openapi/update` copies this number from the feature of k8s-openapi in `Cargo.toml`.
macro_rules! minor {
    () => {
        include_str!("../../../../api/schema/kubernetes-minor")
    };
}

/// The User-Agent of HTTP probes.
pub const PROBE_AGENT: &str = concat!("kube-probe/1.", minor!());

/// The served Kubernetes release, in the form that clients parse.
pub const KUBERNETES: &str = concat!("v1.", minor!(), ".0");

/// The response of `/version`, as in `k8s.io/apimachinery/pkg/version` `Info`.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct VersionInfo {
    pub major: &'static str,
    pub minor: &'static str,
    pub git_version: String,
    pub git_commit: &'static str,
    pub git_tree_state: &'static str,
    pub build_date: &'static str,
    pub go_version: &'static str,
    pub compiler: &'static str,
    pub platform: String,
}

/// `v1.37.0+coracle0.2.0`: the part after the plus is build metadata, which version checks ignore.
pub fn git_version() -> String {
    format!("{KUBERNETES}+coracle{}", env!("CARGO_PKG_VERSION"))
}

pub fn info() -> VersionInfo {
    VersionInfo {
        major: "1",
        minor: minor!(),
        git_version: git_version(),
        git_commit: option_env!("CORACLE_GIT_COMMIT").unwrap_or("unknown"),
        git_tree_state: "clean",
        build_date: option_env!("CORACLE_BUILD_DATE").unwrap_or("1970-01-01T00:00:00Z"),
        // Clients display this field; no Go is involved.
        go_version: "none",
        compiler: "rustc",
        platform: format!("linux/{}", architecture()),
    }
}

/// The architecture under Go's name, which Kubernetes uses.
pub fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}
