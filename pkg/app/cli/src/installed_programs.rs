//! `coracle kubectl|crictl|ctr`: runs the installed program, configured for this cluster.
//!
//! No links with these names may lead to `coracle`: the commands would start themselves.

use std::ffi::{OsStr, OsString};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::bail;
use component_base::version::{KUBERNETES, architecture};
use config::user_kubeconfig;
use config::{PassthroughArgs, config_file};

const KUBECONFIG: &str = "/etc/coracle/coracle.yaml";
const RUN_DIR: &str = "/run/coracle";

/// The administrator's kubeconfig, which this machine's server writes.
fn kubeconfig() -> PathBuf {
    let given = std::env::var_os("CORACLE_KUBECONFIG_OUTPUT").map(PathBuf::from);
    given.or_else(|| config_file::value_of("write-kubeconfig").map(PathBuf::from)).unwrap_or_else(|| KUBECONFIG.into())
}

/// The socket of the node's containerd.
fn socket() -> String {
    let run_dir = config_file::value_of("run-dir").unwrap_or_else(|| RUN_DIR.to_owned());
    format!("{run_dir}/containerd/containerd.sock")
}

pub fn kubectl(options: &PassthroughArgs) -> anyhow::Result<()> {
    let mut command = component_base::programs::command("kubectl");
    let is_chosen = |argument: &OsString| argument.to_string_lossy().starts_with("--kubeconfig");
    if component_base::programs::is_installed("kubectl")
        && std::env::var_os("KUBECONFIG").is_none()
        && !options.arguments.iter().any(is_chosen)
        && (kubeconfig().exists() || user_kubeconfig::has_server() || user_kubeconfig::default_file().is_none())
    {
        command.env("KUBECONFIG", readable(&kubeconfig())?);
    }
    become_program(command, options, &kubectl_download())
}

/// The command that installs the kubectl of this cluster's version. Ubuntu has no package, and that of Debian 12 is too old.
pub(crate) fn kubectl_download() -> String {
    let url = format!("https://dl.k8s.io/release/{KUBERNETES}/bin/linux/{}/kubectl", architecture());
    format!("curl -fLo /usr/local/bin/kubectl {url} && chmod 755 /usr/local/bin/kubectl")
}

pub fn crictl(options: &PassthroughArgs) -> anyhow::Result<()> {
    let mut command = component_base::programs::command("crictl");
    if std::env::var_os("CONTAINER_RUNTIME_ENDPOINT").is_none() {
        command.env("CONTAINER_RUNTIME_ENDPOINT", format!("unix://{}", socket()));
    }
    become_program(
        command,
        options,
        "the cri-tools package of your distribution. For images, try `coracle image ls` and `coracle image prune`",
    )
}

pub fn ctr(options: &PassthroughArgs) -> anyhow::Result<()> {
    let mut command = component_base::programs::command("ctr");
    command.args(["--namespace", "k8s.io"]);
    if std::env::var_os("CONTAINERD_ADDRESS").is_none() {
        command.args(["--address", &socket()]);
    }
    become_program(command, options, "it comes with containerd")
}

fn readable(path: &Path) -> anyhow::Result<PathBuf> {
    match std::fs::File::open(path) {
        Ok(_) => Ok(path.to_owned()),
        Err(error) => {
            bail!(
                "{}: {error}; is the server running, and are you root? To use another cluster, set KUBECONFIG",
                path.display()
            )
        }
    }
}

/// Replaces this process by the program. Returns only if that fails.
fn become_program(mut command: Command, options: &PassthroughArgs, remedy: &str) -> anyhow::Result<()> {
    let name: &OsStr = command.get_program();
    let name = name.to_string_lossy().into_owned();
    let error = command.args(&options.arguments).exec();
    if error.kind() == std::io::ErrorKind::NotFound {
        bail!("{name} is not on PATH; install it: {remedy}");
    }
    bail!("{name}: {error}")
}
