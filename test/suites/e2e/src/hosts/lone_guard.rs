//! The guard without Coracle ends a pod that has a real disk. Hosts have no watchdog, so no kubelet would give that pod a
//! permit; the guard starts from the file that its predecessor would have left.

use std::fs::{self, File};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;

use anyhow::ensure;
use serde_json::{Value, json};

use super::Host;
use super::scenarios::explained;
use super::together::step;
use crate::host::binary;
use crate::kubectl::eventually;

const STAGED: &str = "/run/kubelet/plugins/disk";
const VOLUMES: &str = "/run/kubelet/pods/u/volumes";

pub fn unmounts() -> anyhow::Result<()> {
    explained(vec![Host::start("agent-1", 1)?], |hosts| {
        let host = &hosts[0];
        leave_a_pod(host)?;
        let mut pod = host.command(Path::new("sleep")).arg("600").spawn()?;
        host.write("etc/cgroup.procs", &pod.id().to_string())?;
        let open_file = File::create(host.path(&format!("{VOLUMES}/data/file")))?;

        let mut command = host.command(&binary());
        command.args(["guard", "/etc/coracle"]).stdin(OwnedFd::from(UnixStream::pair()?.0));
        let mut guard = command.stderr(File::create(host.log_path())?).spawn()?;
        ensure!(!pod.wait()?.success(), "the pod was not killed");
        host.write("etc/cgroup.procs", "")?;

        step("a volume that is in use keeps the pod overdue", || {
            eventually(|| {
                ensure!(host.log_tail(20).contains("resource busy") && has_storage(host)?, "the guard has not tried");
                Ok(())
            })
        })?;
        drop(open_file);
        step("the guard unmounts the disk everywhere", || {
            eventually(|| {
                ensure!(!has_storage(host)?, "the pod is overdue");
                Ok(())
            })?;
            ensure!(!host.run("cat /proc/self/mountinfo")?.contains("/run/kubelet"), "a mount is left");
            Ok(())
        })?;

        // It ends only when no pod is overdue.
        host.run(&format!("kill {}", guard.id()))?;
        ensure!(guard.wait()?.success(), "the guard has failed");
        Ok(())
    })
}

/// Mounts a disk as a driver does, and records a pod whose permit has ended.
fn leave_a_pod(host: &Host) -> anyhow::Result<()> {
    host.run("mkfs.ext4 -q /run/disk 16M")?;
    host.run(&format!("mount --mkdir -o loop /run/disk {STAGED}"))?;
    host.run(&format!("mount --mkdir --bind {STAGED} {VOLUMES}/data"))?;

    let order = json!({
        "name": "db-0", "record": "r", "means": "Watchdog", "has_own_network": true,
        "groups": ["/etc/coracle"], "volumes": VOLUMES, "devices": "/run/kubelet/pods/u/volumeDevices",
    });
    let pod = json!({
        "order": order, "permit": {"record": "r", "until": {"secs": 0, "nanos": 0}},
        "is_starting": false, "has_storage": true, "has_left": false,
        "file_systems": [[host.run(&format!("mountpoint --fs-devno {STAGED}"))?.trim(), "ext4"]],
    });
    let boot = host.run("cat /proc/sys/kernel/random/boot_id")?;
    host.write("etc/pods.json", &json!({"boot": boot, "pods": {"u": pod}, "uses_watchdog": false}).to_string())
}

fn has_storage(host: &Host) -> anyhow::Result<bool> {
    let saved: Value = serde_json::from_slice(&fs::read(host.dir.join("etc/pods.json"))?)?;
    Ok(saved["pods"]["u"]["has_storage"] != false)
}
