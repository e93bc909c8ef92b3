//! Generates the configuration of the private containerd.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use apimachinery::text::read_settings;
use component_base::{files, programs};
use procfs::process::Process;
use serde::Deserialize as _;
use serde_json::json;
use sha2::{Digest as _, Sha256};
use toml::{Table, Value};

use super::formats::{self, CRI, CRI_IMAGES, ContainerdVersion, at, merge};
use super::runtimes::RUNC_SHIM;
use super::{ContainerdOptions, Error, uses_systemd_cgroups};

/// The properties of the machine that affect the configuration.
#[derive(Clone, Copy, Debug, Default)]
pub struct HostFeatures {
    /// Without this capability, processes cannot be protected from the out-of-memory killer, and runc fails when it
    /// tries.
    pub may_lower_oom_score: bool,
    pub systemd_cgroups: bool,
    /// The snapshotter, unless the settings name one.
    pub snapshotter: &'static str,
    pub apparmor: bool,
    pub version: ContainerdVersion,
    /// Docker's containerd has the usual socket for NRI plugins.
    pub has_docker: bool,
}

const CAP_SYS_RESOURCE: u32 = 24;

impl HostFeatures {
    pub fn detect(snapshotter: &'static str) -> Self {
        let status = Process::myself().and_then(|process| process.status());
        // The kernel asks for the capability in the first user namespace.
        let capable =
            status.is_ok_and(|status| status.capeff & (1 << CAP_SYS_RESOURCE) != 0) && !is_in_user_namespace();
        if !capable && client::should_log("CAP_SYS_RESOURCE") {
            tracing::info!("CAP_SYS_RESOURCE is missing; containers cannot get an oom_score_adj below our own");
        }
        Self {
            may_lower_oom_score: capable,
            systemd_cgroups: uses_systemd_cgroups(),
            snapshotter,
            apparmor: Path::new("/sys/kernel/security/apparmor").is_dir(),
            version: ContainerdVersion::default(),
            has_docker: programs::is_installed("dockerd"),
        }
    }
}

fn is_in_user_namespace() -> bool {
    fs::read_to_string("/proc/self/uid_map").is_ok_and(|map| !map.split_whitespace().eq(["0", "0", "4294967295"]))
}

const NRI: &str = "io.containerd.nri.v1.nri";
/// Loading a snapshotter costs time and memory, so these are off unless they are chosen.
const RARE_SNAPSHOTTERS: [&str; 4] = ["aufs", "btrfs", "devmapper", "zfs"];
/// Coracle finds its containerd by these.
const FIXED: [&[&str]; 4] = [&["root"], &["state"], &["grpc", "address"], &["imports"]];

/// The whole configuration, with the user's drop-ins. It has version 2 of the format, which containerd 1.4 to 2.x can
/// read. containerd's own `imports` would not do: before 2.0 they replace a plugin's whole section.
pub fn config_toml(options: &ContainerdOptions, runc: &Path, machine: &HostFeatures) -> Result<String, Error> {
    let mut all = generated(options, runc, machine);
    for (file, drop_in) in drop_ins(options.drop_in_dir.as_deref())? {
        let wrong = |why: String| Err(Error::DropIn { file, why });
        let Some(drop_in) = formats::as_version_2(drop_in) else {
            return wrong("version must be 2, 3 or 4".to_owned());
        };
        if let Some(path) = FIXED.iter().find(|path| at(&drop_in, path).is_some()) {
            return wrong(format!("{} cannot be set", path.join(".")));
        }
        merge(&mut all, drop_in);
    }
    formats::adapt(&mut all, machine.version);

    let chosen = |key| at(&all, &["plugins", CRI, "containerd", key]).and_then(Value::as_str).unwrap_or_default();
    let runtime = chosen("default_runtime_name");
    let snapshotter = chosen("snapshotter");
    if at(&all, &["plugins", CRI, "containerd", "runtimes", runtime]).is_none() {
        return Err(Error::UnknownRuntime(runtime.to_owned()));
    }
    let is_built_in = ["overlayfs", "native"].iter().chain(&RARE_SNAPSHOTTERS).any(|name| *name == snapshotter);
    if !is_built_in && at(&all, &["proxy_plugins", snapshotter]).is_none() {
        return Err(Error::UnknownSnapshotter(snapshotter.to_owned()));
    }
    let unused = RARE_SNAPSHOTTERS.iter().filter(|name| **name != snapshotter);
    let unused = unused.map(|name| format!("io.containerd.snapshotter.v1.{name}"));
    let tracing = ["io.containerd.tracing.processor.v1.otlp", "io.containerd.internal.v1.tracing"].map(str::to_owned);
    let disabled: Vec<String> = unused.chain(tracing).collect();
    all.entry("disabled_plugins").or_insert(disabled.into());
    // A change of the proxies needs a restart of containerd, like a change of this text.
    let proxies = hex::encode(Sha256::digest(format!("{:?}", options.proxies.variables())));
    Ok(format!("# Generated; changes are overwritten. Use --containerd-config-dir.\n# Proxies: {proxies}\n{all}"))
}

/// The snapshotter in the text of a configuration.
pub fn snapshotter_in(config: &str) -> Option<String> {
    text_at(config, &["plugins", CRI, "containerd", "snapshotter"])
}

pub fn sandbox_image_in(config: &str) -> Option<String> {
    text_at(config, &["plugins", CRI, "sandbox_image"])
}

fn text_at(config: &str, path: &[&str]) -> Option<String> {
    at(&config.parse().ok()?, path)?.as_str().map(str::to_owned)
}

fn generated(options: &ContainerdOptions, runc: &Path, machine: &HostFeatures) -> Table {
    let text = |path: &Path| path.display().to_string();
    let runtime = |kind: &str, program: &Path| match kind {
        RUNC_SHIM => {
            json!({"runtime_type": kind, "options": {"BinaryName": text(program), "SystemdCgroup": machine.systemd_cgroups}})
        }
        _ => json!({"runtime_type": kind}),
    };
    let others = options.runtimes.iter().map(|handler| (handler.name, runtime(handler.kind, &handler.program)));
    let runtimes: BTreeMap<_, _> = others.chain([("runc", runtime(RUNC_SHIM, runc))]).collect();
    let cri = json!({
        "sandbox_image": options.pause_image.as_deref().unwrap_or(crate::pause::IMAGE),
        "restrict_oom_score_adj": !machine.may_lower_oom_score,
        "disable_apparmor": !machine.apparmor,
        "enable_selinux": options.selinux,
        "enable_unprivileged_ports": true,
        "enable_unprivileged_icmp": true,
        "enable_cdi": true,
        "stream_server_address": "127.0.0.1",
        "stream_server_port": "0",
        "containerd": {
            "snapshotter": options.snapshotter.as_deref().unwrap_or(machine.snapshotter),
            "default_runtime_name": options.default_runtime.as_deref().unwrap_or("runc"),
            // Snapshotters that load layers lazily need these annotations.
            "disable_snapshot_annotations": !matches!(options.snapshotter.as_deref(), Some("stargz" | "nydus" | "soci")),
            "runtimes": runtimes,
        },
        "cni": {"bin_dir": text(&options.cni_bin_dir), "conf_dir": text(&options.cni_conf_dir)},
        "registry": {"config_path": text(&options.registry_config_dir)},
    });
    // Only containerd 2 reads this section.
    let images = json!({
        // Its transfer service would unpack only for overlayfs, and not share downloads between pulls.
        "use_local_image_pull": true,
        // Since 2.1 all pulls share this limit, so three stalled layers would block the node.
        "max_concurrent_downloads": 0,
    });
    let all = json!({
        "version": 2,
        "root": text(&options.root),
        "state": text(&options.state),
        "debug": {"level": "warn"},
        "grpc": {"address": text(&options.socket()), "max_recv_message_size": 16 << 20, "max_send_message_size": 16 << 20},
        "ttrpc": {"address": text(&options.state.join("containerd.sock.ttrpc"))},
        "plugins": {"io.containerd.internal.v1.opt": {"path": text(&options.root.join("opt"))}, CRI: cri, CRI_IMAGES: images},
    });
    // TOML has all of these values.
    let mut all = Table::deserialize(all).unwrap_or_default();
    if machine.has_docker && machine.version >= ContainerdVersion(2, 0) {
        formats::put(&mut all, &["plugins", NRI, "socket_path"], text(&options.state.join("nri.sock")).into());
    }
    all
}

/// The `*.toml` files of a directory, by name.
fn drop_ins(directory: Option<&Path>) -> Result<Vec<(PathBuf, Table)>, Error> {
    let Some(directory) = directory else { return Ok(Vec::new()) };
    let entries = files::entries(directory)
        .map_err(|error| Error::DropIn { file: directory.to_owned(), why: error.to_string() })?;
    let mut files: Vec<PathBuf> = entries.iter().map(fs::DirEntry::path).collect();
    files.retain(|file| file.extension().is_some_and(|ending| ending == "toml"));
    files.sort();
    let read = |file: &Path| {
        let text =
            fs::File::open(file).map_err(Into::into).and_then(read_settings).map_err(|error| error.to_string())?;
        // The error's own text quotes the line, which may have a password.
        text.parse().map_err(|error: toml::de::Error| {
            let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
            format!("line {}: {}", before.matches('\n').count() + 1, error.message())
        })
    };
    let table = |file: PathBuf| match read(&file) {
        Ok(table) => Ok((file, table)),
        Err(why) => Err(Error::DropIn { file, why }),
    };
    files.into_iter().map(table).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_machine_shows_in_the_configuration() {
        let machine = HostFeatures { systemd_cgroups: true, snapshotter: "native", ..HostFeatures::default() };
        let text = config_toml(&ContainerdOptions::below(Path::new("/data")), Path::new("/usr/sbin/runc"), &machine)
            .expect("good");
        for line in [
            "restrict_oom_score_adj = true",
            "SystemdCgroup = true",
            "use_local_image_pull = true",
            "snapshotter = \"native\"",
            "root = \"/data/agent/containerd\"",
            "conf_dir = \"/data/agent/cni/net.d\"",
        ] {
            assert!(text.contains(line), "{line}\n{text}");
        }
    }

    #[test]
    fn drop_ins_add_to_sections_and_wrong_ones_are_named() {
        let directory = tempfile::tempdir().expect("a directory");
        let machine = HostFeatures { snapshotter: "overlayfs", ..HostFeatures::default() };
        let drop_in_dir = Some(directory.path().to_owned());
        let default_runtime = Some("kata".to_owned());
        let options =
            ContainerdOptions { drop_in_dir, default_runtime, ..ContainerdOptions::below(Path::new("/data")) };
        let with = |text: &str| {
            fs::write(directory.path().join("10.toml"), text).expect("written");
            config_toml(&options, Path::new("/runc"), &machine).map_err(|error| error.to_string())
        };
        let kata = format!(
            "version = 2\r\n[plugins.'{CRI}'.containerd.runtimes.kata]\r\nruntime_type = 'io.containerd.kata.v2'"
        );
        let all: Table = with(&kata).expect("good").parse().expect("TOML");
        let runtimes =
            at(&all, &["plugins", CRI, "containerd", "runtimes"]).and_then(Value::as_table).expect("a table");
        assert_eq!(runtimes.keys().collect::<Vec<_>>(), ["runc", "kata"]);
        for (text, cause) in [
            ("", "--default-runtime kata"),
            ("version = 5", "2, 3 or 4"),
            ("version = 4\nplugins.'io.containerd.server.v1.grpc'.address = '/x'", "grpc.address cannot"),
            ("root = '/x'", "root cannot"),
            ("\nkey = hunter2", "line 2"),
        ] {
            let message = with(text).expect_err("refused");
            assert!(message.contains(cause) && !message.contains("hunter2"), "{message}");
        }
    }
}
