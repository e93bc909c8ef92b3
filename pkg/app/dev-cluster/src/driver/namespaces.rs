//! Nodes without an engine. runc, which nodes need anyway, makes their namespaces and cgroups. This module runs as root.
//! See <https://github.com/opencontainers/runtime-spec/blob/main/config.md>.

use std::fs;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use component_base::cleanup::remove_tree;
use config::dev::{HostMount, NodeAction};
use futures::future::join_all;
use rustix::process::Pid;
use serde_json::{Value, json};
use tokio::process::Command;

use super::host_network::{self, RUN_DIRECTORY};
use super::root_fs;
use crate::caller::SYSTEM_DIRECTORY;
use crate::control::STOP_LIMIT;
use crate::program::{self, output};
use crate::record::{DevCluster, DevNode};

/// In the order of their numbers.
const CAPABILITIES: &str = "CHOWN DAC_OVERRIDE DAC_READ_SEARCH FOWNER FSETID KILL SETGID SETUID SETPCAP LINUX_IMMUTABLE \
    NET_BIND_SERVICE NET_BROADCAST NET_ADMIN NET_RAW IPC_LOCK IPC_OWNER SYS_MODULE SYS_RAWIO SYS_CHROOT SYS_PTRACE SYS_PACCT \
    SYS_ADMIN SYS_BOOT SYS_NICE SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG MKNOD LEASE AUDIT_WRITE AUDIT_CONTROL SETFCAP \
    MAC_OVERRIDE MAC_ADMIN SYSLOG WAKE_ALARM BLOCK_SUSPEND AUDIT_READ PERFMON BPF CHECKPOINT_RESTORE";
/// Besides the usual ones, if the host has them.
const DEVICES: [&str; 4] = ["/dev/fuse", "/dev/kmsg", "/dev/kvm", "/dev/net/tun"];

pub(crate) async fn act(cluster: &DevCluster, action: NodeAction, names: &[String]) -> anyhow::Result<()> {
    let nodes = names.iter().map(|name| Ok(NodeSandbox { cluster, node: cluster.node(name)? }));
    let nodes: Vec<NodeSandbox<'_>> = nodes.collect::<anyhow::Result<_>>()?;
    if action == NodeAction::Start {
        host_network::create(cluster).await?;
    }
    let act = async |node: &NodeSandbox<'_>| match action {
        NodeAction::Start => node.start().await.with_context(|| format!("starting {}", node.node.name)),
        NodeAction::Stop | NodeAction::ShutDown => node.stop().await,
        NodeAction::Erase => node.erase().await,
        NodeAction::Kill | NodeAction::Remove => node.kill().await,
    };
    join_all(nodes.iter().map(act)).await.into_iter().collect::<anyhow::Result<()>>()?;
    if matches!(action, NodeAction::Stop | NodeAction::Remove) {
        host_network::remove(cluster).await?;
    }
    if action == NodeAction::Remove {
        remove_tree(&files(cluster)).with_context(|| files(cluster).display().to_string())?;
        // This goes only with the last cluster.
        let _ = fs::remove_dir(SYSTEM_DIRECTORY);
    }
    Ok(())
}

/// Returns the beginning of `runc exec`.
pub(super) fn exec(cluster: &DevCluster) -> Command {
    let mut command = runc(cluster);
    command.arg("exec");
    command
}

fn runc(cluster: &DevCluster) -> Command {
    let mut command = program::as_root("runc");
    command.arg("--root").arg(Path::new(RUN_DIRECTORY).join(cluster.id()));
    command.args(has_systemd().then_some("--systemd-cgroup"));
    command
}

fn files(cluster: &DevCluster) -> PathBuf {
    Path::new(SYSTEM_DIRECTORY).join(cluster.id())
}

fn has_systemd() -> bool {
    Path::new("/run/systemd/system").is_dir()
}

struct NodeSandbox<'a> {
    cluster: &'a DevCluster,
    node: DevNode,
}

impl NodeSandbox<'_> {
    fn id(&self) -> String {
        format!("{}-{}", self.cluster.id(), self.node.name)
    }

    fn runc(&self, words: &[&str]) -> Command {
        let mut command = runc(self.cluster);
        command.args(words).arg(self.id());
        command
    }

    async fn start(&self) -> anyhow::Result<()> {
        // A node that has ended by itself leaves its cgroups.
        self.kill().await?;
        let bundle = files(self.cluster).join(&self.node.name);
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&bundle)?;
        fs::create_dir_all(bundle.join("rootfs"))?;
        tar::Archive::new(&root_fs::skeleton()?[..]).unpack(bundle.join("rootfs"))?;
        fs::write(bundle.join("config.json"), self.spec()?.to_string())?;
        // The node inherits these streams, so they cannot be pipes. Nor can they be the caller's log: runc gives them to root.
        let log = fs::File::create(bundle.join("runc.log"))?;
        let mut create = self.runc(&["create", "--pid-file=pid"]);
        let status = create.current_dir(&bundle).stdout(log.try_clone()?).stderr(log).status().await?;
        ensure!(status.success(), "{}", fs::read_to_string(bundle.join("runc.log"))?.trim());
        let process = fs::read_to_string(bundle.join("pid"))?;
        host_network::plug_in(self.cluster, &self.node, format!("/proc/{}/ns/net", process.trim()).as_ref()).await?;
        output(&mut self.runc(&["start"])).await.map(drop)
    }

    async fn stop(&self) -> anyhow::Result<()> {
        // It may be off.
        let _ = output(self.runc(&["kill"]).arg("TERM")).await;
        self.ended().await;
        self.kill().await
    }

    async fn erase(&self) -> anyhow::Result<()> {
        self.kill().await?;
        let bundle = files(self.cluster).join(&self.node.name);
        remove_tree(&bundle).with_context(|| bundle.display().to_string())
    }

    fn is_created(&self) -> bool {
        Path::new(RUN_DIRECTORY).join(self.cluster.id()).join(self.id()).exists()
    }

    /// Waits, up to a limit, until the last process of the node is gone. runc calls a node stopped as soon as one thread has
    /// ended, and would then fail to remove its cgroups without a word.
    async fn ended(&self) -> Option<()> {
        let file = self.is_created().then(|| files(self.cluster).join(&self.node.name).join("pid"))?;
        let first = Pid::from_raw(fs::read_to_string(file).ok()?.trim().parse().ok()?)?;
        program::wait_for_end(first, STOP_LIMIT).await.then_some(())
    }

    /// The cable goes first, so that no other node learns of closed connections.
    async fn kill(&self) -> anyhow::Result<()> {
        host_network::unplug(self.cluster, &self.node).await?;
        if self.is_created() {
            // It may be off.
            let _ = output(self.runc(&["kill"]).arg("KILL")).await;
            self.ended().await;
            output(&mut self.runc(&["delete", "--force"])).await?;
        }
        Ok(())
    }

    /// A privileged container.
    fn spec(&self) -> anyhow::Result<Value> {
        let own = |kind: &str, target: &str, options: &str| json!({"destination": target, "type": kind, "source": kind, "options": options.split(',').collect::<Vec<_>>()});
        let bind = |mount: HostMount| {
            let propagation = if mount.follows_host { "rslave" } else { "rprivate" };
            let options = ["rbind", propagation, if mount.is_read_only { "ro" } else { "rw" }];
            json!({"destination": mount.target, "type": "bind", "source": mount.source, "options": options})
        };
        let mut mounts = vec![
            own("proc", "/proc", "rw"),
            own("tmpfs", "/dev", "nosuid,mode=755"),
            own("devpts", "/dev/pts", "newinstance,ptmxmode=0666,mode=0620"),
            own("tmpfs", "/dev/shm", "nosuid,nodev,mode=1777"),
            own("sysfs", "/sys", "rw"),
            own("cgroup", "/sys/fs/cgroup", "rw"),
            own("tmpfs", "/run", "nosuid,mode=755"),
        ];
        let devices = DEVICES.into_iter().map(Path::new).filter(|device| device.exists());
        mounts.extend(devices.flat_map(|device| HostMount::new(device.to_owned(), device)).map(bind));
        mounts.extend(root_fs::mounts(self.cluster, &self.node)?.into_iter().map(bind));
        let held = rustix::thread::capabilities(None)?.effective.bits();
        let names = (0..).zip(CAPABILITIES.split_whitespace()).filter(|(number, _)| held >> number & 1 == 1);
        let all: Vec<String> = names.map(|(_, name)| format!("CAP_{name}")).collect();
        let namespaces = ["cgroup", "ipc", "mount", "network", "pid", "uts"].map(|kind| json!({"type": kind}));
        Ok(json!({
            "ociVersion": "1.0.2",
            "hostname": self.node.name,
            "root": {"path": "rootfs"},
            "mounts": mounts,
            "process": {
                "args": root_fs::init(&self.node),
                "env": [<[&str; 2]>::from(root_fs::CONFIG_VARIABLE).join("=")],
                "cwd": "/",
                "user": {"uid": 0, "gid": 0},
                "capabilities": {"bounding": all, "effective": all, "permitted": all},
            },
            "linux": {
                "namespaces": namespaces,
                "cgroupsPath": format!("{}{}", if has_systemd() { "machine.slice:dev:" } else { "/" }, self.id()),
                "resources": {"devices": [{"allow": true, "access": "rwm"}], "pids": {"limit": -1}},
            },
        }))
    }
}
