//! The configuration of a runtime that somebody else set up, as far as the runtime reports it.

use std::path::PathBuf;
use std::time::Duration;

use serde_json::Value;

use crate::client::call;
use crate::service::Result;
use crate::{RemoteRuntime, v1};

const LIMIT: Duration = Duration::from_secs(20);

/// The reported settings; `None` where the runtime does not say.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuntimeSetup {
    /// Whether systemd manages the containers' cgroups.
    pub systemd_cgroups: Option<bool>,
    /// Where the runtime looks for network plugins, and for their configuration.
    pub cni_bin_dir: Option<PathBuf>,
    pub cni_conf_dir: Option<PathBuf>,
}

impl RemoteRuntime {
    /// Prefers CRI's `RuntimeConfig`, which containerd has since 2.0, and takes the rest from containerd's own
    /// configuration.
    pub async fn setup(&self) -> Result<RuntimeSetup> {
        let answer = call("status", LIMIT, self.runtime().status(v1::StatusRequest { verbose: true })).await?;
        let mut setup = answer.info.get("config").map(|text| of_containerd(text)).unwrap_or_default();
        // Older versions answer that the call is unknown.
        let driver = call("runtime_config", LIMIT, self.runtime().runtime_config(v1::RuntimeConfigRequest {})).await;
        if let Ok(v1::RuntimeConfigResponse { linux: Some(linux) }) = driver {
            setup.systemd_cgroups = Some(linux.cgroup_driver() == v1::CgroupDriver::Systemd);
        }
        Ok(setup)
    }
}

/// Parses the JSON in which containerd reports the configuration of its CRI plugin.
fn of_containerd(text: &str) -> RuntimeSetup {
    let config: Value = serde_json::from_str(text).unwrap_or_default();
    let directory = |value: &Value| value.as_str().filter(|text| text.starts_with('/')).map(PathBuf::from);
    let containerd = &config["containerd"];
    let default = containerd["defaultRuntimeName"].as_str().unwrap_or("runc");
    let runtime = &containerd["runtimes"][default];
    // A missing option means off.
    let systemd = runtime.is_object().then(|| runtime["options"]["SystemdCgroup"].as_bool().unwrap_or(false));
    RuntimeSetup {
        systemd_cgroups: systemd,
        // Later versions have a list of directories.
        cni_bin_dir: directory(&config["cni"]["binDirs"][0]).or_else(|| directory(&config["cni"]["binDir"])),
        cni_conf_dir: directory(&config["cni"]["confDir"]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_configuration_of_containerd_is_understood() {
        let debian = r#"{"containerd": {"defaultRuntimeName": "runc", "runtimes": {
            "runc": {"runtimeType": "io.containerd.runc.v2", "options": {"BinaryName": "", "SystemdCgroup": true}}}},
            "cni": {"binDir": "/usr/lib/cni", "confDir": "/etc/cni/net.d", "maxConfNum": 1}}"#;
        let expected = RuntimeSetup {
            systemd_cgroups: Some(true),
            cni_bin_dir: Some("/usr/lib/cni".into()),
            cni_conf_dir: Some("/etc/cni/net.d".into()),
        };
        assert_eq!(of_containerd(debian), expected);
        let plain = r#"{"containerd": {"runtimes": {"runc": {"options": null}}}, "cni": {"binDirs": ["/a", "/b"]}}"#;
        let plain = of_containerd(plain);
        assert_eq!((plain.systemd_cgroups, plain.cni_bin_dir), (Some(false), Some("/a".into())));
        for other in ["", "{}", "[1]", "no JSON"] {
            assert_eq!(of_containerd(other), RuntimeSetup::default(), "{other}");
        }
    }
}
