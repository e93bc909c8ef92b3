//! Starts a hardened pod as the node would, connects to it, and lets it send a signal. The trial has a containerd, directories,
//! mounts and a network of its own, so it can run beside the node and leaves nothing behind.

use std::ffi::OsString;
use std::fs;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use component_base::Shutdown;
use component_base::backoff::Backoff;
use component_base::cleanup::{Unmount, remove_tree, unmount_below};
use component_base::durable;
use config::Command;
use cri::{RemoteRuntime, RuntimeService as _, v1};
use kubelet_images::containerd::{self, ContainerdOptions};
use kubelet_images::{pause, signal_probe};
use rustix::mount::{MountFlags, MountPropagationFlags, mount, mount_change};
use rustix::thread::UnshareFlags;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;

/// containerd has no setting for these places.
const FIXED_DIRECTORIES: [&str; 4] = ["/run/containerd", "/run/netns", "/run/nri", "/var/lib/cni"];
/// A tmpfs covers it. The path of a socket must be short.
const STATE: &str = "/run/containerd/trial";
const POD_RANGE: &str = "10.42.0.0/24";
const START_LIMIT: Duration = Duration::from_secs(120);
const CONNECT_LIMIT: Duration = Duration::from_secs(5);
const NOBODY: i64 = 65534;

/// The process must have one thread.
pub fn run(command: &[OsString]) -> anyhow::Result<()> {
    let (node, data_dir) = match crate::next_start::parse(command, agent::start_check::CheckOccasion::Preparation)? {
        Command::Server(options) => (options.node, options.common.data_dir),
        Command::Agent(options) => (options.node, options.common.data_dir),
        _ => bail!("give server or agent, and then its flags"),
    };
    let of_node = agent::node_settings::private_runtime(&node, &data_dir)?;

    // The file system decides the snapshotter.
    let parent = of_node.root.ancestors().find(|directory| directory.is_dir()).unwrap_or(Path::new("/"));
    let scratch = tempfile::Builder::new().prefix(".coracle-trial-").tempdir_in(parent)?.keep();
    let options = ContainerdOptions {
        state: STATE.into(),
        drop_in_dir: of_node.drop_in_dir,
        runtimes: of_node.runtimes,
        default_runtime: of_node.default_runtime,
        snapshotter: of_node.snapshotter,
        selinux: of_node.selinux,
        ..ContainerdOptions::below(&scratch)
    };

    let created = Vec::from_iter(FIXED_DIRECTORIES.into_iter().filter(|directory| !Path::new(directory).exists()));
    let outcome = isolate().and_then(|()| try_with(&options, &scratch));
    for directory in created {
        let _ = unmount_below(directory.as_ref(), Unmount::Lazily).and_then(|()| fs::remove_dir(directory));
    }
    let _ = unmount_below(&scratch, Unmount::Lazily);
    outcome.and(remove_tree(&scratch).with_context(|| scratch.display().to_string()))
}

fn isolate() -> anyhow::Result<()> {
    #[expect(deprecated, reason = "it is unsafe only for the table of file descriptors")]
    rustix::thread::unshare(UnshareFlags::NEWNS | UnshareFlags::NEWNET).context("cannot create namespaces")?;
    mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC).context("cannot change mounts")?;

    for directory in FIXED_DIRECTORIES {
        fs::create_dir_all(directory).context(directory)?;
        mount("tmpfs", directory, "tmpfs", MountFlags::empty(), c"mode=0700")
            .with_context(|| format!("cannot mount {directory}"))?;
    }
    // containerd's server for streams listens there.
    Ok(netlink::block_on(async |netlink| netlink.set_up(netlink.require("lo").await?.index).await)?)
}

fn try_with(options: &ContainerdOptions, scratch: &Path) -> anyhow::Result<()> {
    let range = POD_RANGE.parse().map_err(|_| anyhow!("{POD_RANGE} is no range"))?;
    fs::create_dir_all(&options.cni_conf_dir)?;
    cni::configure_for_trial(&cni::NodeNetworkOptions {
        bin_dir: options.cni_bin_dir.clone(),
        conf_dir: options.cni_conf_dir.clone(),
        data_dir: scratch.join("agent/cni"),
        pod_cidrs: range,
        cluster_cidr: range,
        service_cidr: None,
        bridge: cni::BRIDGE.to_owned(),
        mtu: None,
        entrances: Default::default(),
        confinement: None,
    })?;

    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        // With handlers, Ctrl-C does not end this process before it has stopped containerd.
        for kind in [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()] {
            drop(signal(kind)?);
        }

        let shutdown = Shutdown::new();
        let outcome = async {
            let runtime = containerd::supervise(options, &shutdown).await?;
            let trial = try_pod(&runtime, scratch, options.default_runtime.as_deref().unwrap_or("runc"));
            timeout(START_LIMIT, trial).await.context("the pod does not start")?
        };
        let outcome = outcome.await;

        shutdown.trigger();
        containerd::stop(options).await?;
        outcome
    })
}

async fn try_pod(runtime: &RemoteRuntime, scratch: &Path, handler: &str) -> anyhow::Result<()> {
    kubelet_images::import::pause(&runtime.containerd(), runtime, &tokio::sync::Mutex::default()).await?;

    let has_systemd = containerd::uses_systemd_cgroups();
    let name = "check-config".to_owned();
    let config = v1::PodSandboxConfig {
        metadata: Some(v1::PodSandboxMetadata {
            name: name.clone(),
            uid: name.clone(),
            namespace: name.clone(),
            attempt: 0,
        }),
        hostname: name,
        log_directory: scratch.display().to_string(),
        dns_config: Some(v1::DnsConfig { servers: vec!["127.0.0.1".to_owned()], ..Default::default() }),
        linux: Some(v1::LinuxPodSandboxConfig {
            cgroup_parent: if has_systemd { "/system.slice" } else { "/" }.to_owned(),
            ..Default::default()
        }),
        ..Default::default()
    };
    let id =
        runtime.run_pod_sandbox(config.clone(), "").await.with_context(|| format!("under {handler}, no pod starts"))?;

    let outcome = async {
        reach(runtime, &id).await?;
        judge_signal(send_signal(runtime, &id, config).await?, handler)
    };
    let outcome = outcome.await;
    runtime.stop_pod_sandbox(&id).await?;
    runtime.remove_pod_sandbox(&id).await?;
    outcome
}

/// Nothing listens there, so a refusal is the sandbox's answer.
async fn reach(runtime: &RemoteRuntime, id: &str) -> anyhow::Result<()> {
    let status = runtime.pod_sandbox_status(id).await?;
    anyhow::ensure!(status.state() == v1::PodSandboxState::SandboxReady, "the sandbox has ended at once");
    let address: IpAddr = status.network.unwrap_or_default().ip.parse().context("the sandbox has no address")?;

    match timeout(CONNECT_LIMIT, tokio::net::TcpStream::connect((address, 9))).await {
        Ok(Err(error)) if error.kind() != ErrorKind::ConnectionRefused => {
            Err(error).context("cannot reach the sandbox")
        }
        Ok(_) => Ok(()),
        Err(_) => bail!("the sandbox does not answer"),
    }
}

/// Returns the exit code of [`signal_probe`].
async fn send_signal(runtime: &RemoteRuntime, sandbox: &str, config: v1::PodSandboxConfig) -> anyhow::Result<i32> {
    let program = Path::new(STATE).join("signal-probe");
    durable::write(&program, 0o755, &signal_probe::program())?;
    let id = runtime.create_container(sandbox, hardened_container(&program), config).await?;
    runtime.start_container(&id).await?;

    let mut backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(200));
    loop {
        let status = runtime.container_status(&id).await?;
        if status.state() == v1::ContainerState::ContainerExited {
            return Ok(status.exit_code);
        }
        backoff.wait().await;
    }
}

/// It meets the Pod Security Standard "restricted", and runs `program` in place of the pause image's own.
fn hardened_container(program: &Path) -> v1::ContainerConfig {
    let default_profile = v1::SecurityProfile {
        profile_type: v1::security_profile::ProfileType::RuntimeDefault as i32,
        ..Default::default()
    };
    let security = v1::LinuxContainerSecurityContext {
        no_new_privs: true,
        run_as_user: Some(v1::Int64Value { value: NOBODY }),
        capabilities: Some(v1::Capability { drop_capabilities: vec!["ALL".to_owned()], ..Default::default() }),
        seccomp: Some(default_profile),
        ..Default::default()
    };
    let mount = v1::Mount {
        container_path: "/pause".to_owned(),
        host_path: program.display().to_string(),
        selinux_relabel: true,
        ..Default::default()
    };
    v1::ContainerConfig {
        metadata: Some(v1::ContainerMetadata { name: "signal".to_owned(), attempt: 0 }),
        image: Some(v1::ImageSpec { image: pause::IMAGE.to_owned(), ..Default::default() }),
        mounts: vec![mount],
        linux: Some(v1::LinuxContainerConfig { security_context: Some(security), ..Default::default() }),
        ..Default::default()
    }
}

fn judge_signal(exit_code: i32, runtime: &str) -> anyhow::Result<()> {
    let error = std::io::Error::from_raw_os_error(exit_code);
    match exit_code {
        0 => Ok(()),
        _ if error.kind() == ErrorKind::PermissionDenied => bail!(
            "under {runtime}, a pod with allowPrivilegeEscalation: false cannot signal its own processes; {}",
            if runtime == "runc" {
                "look for denials of AppArmor or SELinux in dmesg"
            } else {
                "use default-runtime: runc"
            }
        ),
        _ => bail!("under {runtime}, a hardened container has ended with the code {exit_code}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denied_signal_names_the_runtime_and_the_remedy() {
        let verdict = |code, runtime| judge_signal(code, runtime).map_err(|error| error.to_string());
        assert_eq!(verdict(0, "crun"), Ok(()));
        assert!(
            verdict(13, "crun").unwrap_err().ends_with("cannot signal its own processes; use default-runtime: runc")
        );
        assert!(verdict(13, "runc").unwrap_err().ends_with("in dmesg"));
        assert!(verdict(139, "runc").unwrap_err().ends_with("the code 139"));
    }
}
