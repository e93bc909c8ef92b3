//! The life of CSI volumes, with `test/programs/csi-driver` in place of a vendor's driver.

mod failures;

use std::fs::{self, File};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, ensure};

use super::in_namespace;
use crate::cluster::Cluster;
use crate::host;
use crate::kubectl::{Kubectl, eventually};

const NAME: &str = "folders.csi.example";
/// Charts of CSI drivers expect the kubelet here.
const KUBELET: &str = "/var/lib/kubelet";

/// The driver and its sidecars. Dropping this ends both.
struct Driver {
    groups: Vec<Child>,
    state: PathBuf,
}

impl Driver {
    fn start(kubeconfig: &Path) -> anyhow::Result<Self> {
        let state = host::work_dir().join("csi");
        let _ = fs::remove_dir_all(&state);
        for directory in ["failing", "holding", "dying"] {
            fs::create_dir_all(state.join(directory))?;
        }
        let mut driver = Self { groups: Vec::new(), state: state.clone() };
        driver.keep_up("serve", &state)?;
        driver.keep_up("sidecars", kubeconfig)?;
        Ok(driver)
    }

    /// Starts a part and restarts it whenever it ends, as a kubelet restarts a container.
    fn keep_up(&mut self, part: &str, last: &Path) -> anyhow::Result<()> {
        let log = File::create(self.state.join(format!("{part}.log")))?;
        let started = Command::new("sh")
            .args(["-c", "while :; do \"$@\"; done", "sh"])
            .arg(std::env::current_exe()?.with_file_name("csi-driver"))
            .args([part, NAME])
            .arg(KUBELET)
            .arg(last)
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn();
        self.groups.push(started.with_context(|| format!("the driver's {part}"))?);
        Ok(())
    }

    fn calls(&self) -> String {
        fs::read_to_string(self.state.join("calls")).unwrap_or_default()
    }

    /// Waits until the driver has received a call of this kind.
    fn heard(&self, call: &str) -> anyhow::Result<()> {
        eventually(|| {
            let calls = self.calls();
            ensure!(calls.lines().any(|line| line.starts_with(call)), "{call:?} never came:\n{calls}");
            Ok(())
        })
    }

    /// Makes the driver exit during the next call of each kind.
    fn end_in(&self, calls: &[&str]) -> anyhow::Result<()> {
        Ok(calls.iter().try_for_each(|call| fs::write(self.state.join("dying").join(call), ""))?)
    }

    fn ended_in(&self, calls: &[&str]) -> anyhow::Result<()> {
        calls.iter().try_for_each(|call| self.heard(&format!("died {call}")))
    }

    /// Makes a call block.
    fn hold(&self, call: &str) -> anyhow::Result<()> {
        Ok(fs::write(self.state.join("holding").join(call), "")?)
    }

    fn let_go(&self, call: &str) -> anyhow::Result<()> {
        Ok(fs::remove_file(self.state.join("holding").join(call))?)
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        for group in &mut self.groups {
            let _ = host::shell(&format!("kill -KILL -- -{}", group.id()));
            let _ = group.wait();
        }
        // Loop devices belong to the machine and outlive a failed run.
        for line in devices(&self.state).lines() {
            let _ = host::shell(&format!("losetup -d {}", line.split(':').next().unwrap_or_default()));
        }
    }
}

/// Returns the loop devices of the driver's files.
fn devices(state: &Path) -> String {
    let all = host::shell("losetup -a").unwrap_or_default();
    let state = state.display().to_string();
    all.lines().filter(|line| line.contains(&state)).map(|line| format!("{line}\n")).collect()
}

fn objects() -> String {
    format!(
        "
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {{name: {NAME}}}
spec:
  attachRequired: true
  podInfoOnMount: true
  fsGroupPolicy: File
  tokenRequests: [{{audience: ''}}]
  volumeLifecycleModes: [Persistent, Ephemeral]
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {{name: folders}}
provisioner: {NAME}
allowVolumeExpansion: true
volumeBindingMode: WaitForFirstConsumer
"
    )
}

fn claim(name: &str, mode: &str) -> String {
    format!(
        "
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: {name}, namespace: drivers}}
spec: {{accessModes: [ReadWriteOnce], volumeMode: {mode}, storageClassName: folders, resources: {{requests: {{storage: 1Mi}}}}}}
"
    )
}

fn pod(name: &str, volume: &str, place: &str, script: &str) -> String {
    format!(
        "
---
apiVersion: v1
kind: Pod
metadata: {{name: {name}, namespace: drivers}}
spec:
  terminationGracePeriodSeconds: 1
  securityContext: {{fsGroup: 2345}}
  volumes: [{{name: data, {volume}}}]
  containers:
  - name: main
    image: coracle.invalid/busybox:test
    command: [sh, -c, '{script}; exec sleep 3600']
    {place}
"
    )
}

const DIRECTORY: &str = "volumeMounts: [{name: data, mountPath: /data}]";

/// A claim and a pod of the same name, which writes its name into the volume.
fn claimed(name: &str) -> String {
    let volume = format!("persistentVolumeClaim: {{claimName: {name}}}");
    claim(name, "Filesystem") + &pod(name, &volume, DIRECTORY, &format!("echo {name} > /data/file"))
}

fn ready(k: &Kubectl, pods: &str) -> anyhow::Result<()> {
    k.run(&format!("-n drivers wait --for=condition=Ready {pods}")).map(drop)
}

fn grow(k: &Kubectl, claim: &str, size: &str) -> anyhow::Result<()> {
    let patch = format!("{{\"spec\":{{\"resources\":{{\"requests\":{{\"storage\":\"{size}\"}}}}}}}}");
    k.run(&format!("-n drivers patch pvc {claim} -p '{patch}'")).map(drop)
}

/// Waits until the size, conditions and progress of a claim's expansion are as expected.
fn growth(k: &Kubectl, claim: &str, expected: &str) -> anyhow::Result<()> {
    let fields = "{.status.capacity.storage} {.status.conditions[*].type} {.status.allocatedResourceStatuses.storage}";
    k.until(&format!("-n drivers get pvc {claim} -o 'jsonpath={fields}'"), |text| text == expected).map(drop)
}

pub fn life(cluster: &mut Cluster) -> anyhow::Result<()> {
    in_namespace(cluster, "drivers", |cluster| {
        let k = cluster.kubectl.clone();
        k.apply(&objects())?;
        let driver = Driver::start(&cluster.kubeconfig)?;
        let outcome = stages(cluster, &k, &driver);
        outcome.with_context(|| format!("the driver heard:\n{}", driver.calls()))
    })
}

fn stages(cluster: &mut Cluster, k: &Kubectl, driver: &Driver) -> anyhow::Result<()> {
    mounted(k, driver)?;
    expanded(k, driver)?;
    others(k, driver)?;
    failures::stage_and_unstage(k, driver)?;
    failures::limit(k)?;
    restarted(cluster, k, driver)?;
    gone(k, driver)
}

/// Provisions, attaches, stages and publishes a volume. The driver exits during each call.
fn mounted(k: &Kubectl, driver: &Driver) -> anyhow::Result<()> {
    let calls = ["CreateVolume", "ControllerPublishVolume", "NodeStageVolume", "NodePublishVolume"];
    driver.end_in(&calls)?;
    k.apply(&claimed("data"))?;
    ready(k, "pod/data")?;
    driver.ended_in(&calls)?;
    driver.heard("NodePublishVolume data data with tokens")?;
    ensure!(k.run("-n drivers exec data -- stat -c %g /data/file")?.trim() == "2345", "the group is wrong");
    let volume = k.run("-n drivers get pvc data -o 'jsonpath={.spec.volumeName}'")?;
    let events =
        "-n drivers get events --field-selector reason=SuccessfulAttachVolume -o 'jsonpath={.items[*].message}'";
    k.until(events, |text| text.contains(&format!("AttachVolume.Attach succeeded for volume \"{volume}\"")))?;
    let node = "get node node-1 -o 'jsonpath={.status.volumesInUse[*]} {.status.volumesAttached[*].name}'";
    let told = k.run(node)?;
    ensure!(told == format!("kubernetes.io/csi/{NAME}^data kubernetes.io/csi/{NAME}^data"), "the node has {told}");
    // This disappears for a moment when the driver restarts.
    let csi_node = "get csinode node-1 -o 'jsonpath={.spec.drivers[0].name} {.spec.drivers[0].nodeID} {.spec.drivers[0].allocatable.count}'";
    k.until(csi_node, |text| text == format!("{NAME} this-machine 16")).map(drop)
}

/// Expands a volume in use, on the controller and on the node.
fn expanded(k: &Kubectl, driver: &Driver) -> anyhow::Result<()> {
    let calls = ["ControllerExpandVolume", "NodeExpandVolume"];
    driver.end_in(&calls)?;
    driver.hold("NodeExpandVolume data")?;
    grow(k, "data", "2Mi")?;
    growth(k, "data", "1Mi Resizing FileSystemResizePending NodeResizeInProgress")?;
    driver.let_go("NodeExpandVolume data")?;
    growth(k, "data", "2Mi  ")?;
    driver.ended_in(&calls)?;
    let stats = "get --raw /api/v1/nodes/node-1/proxy/stats/summary";
    k.until(stats, |text| text.replace(' ', "").contains("\"capacityBytes\":2097152")).map(drop)
}

/// An ephemeral volume, a raw block volume, and a volume whose driver does not exist.
fn others(k: &Kubectl, driver: &Driver) -> anyhow::Result<()> {
    let inline = |driver: &str| format!("csi: {{driver: {driver}, fsType: ext4, volumeAttributes: {{a: b}}}}");
    // With the default policy, an inline volume gets the pod's group if it names its file system.
    k.apply(&objects().replace("Policy: File", "Policy: ReadWriteOnceWithFSType"))?;
    k.apply(&pod("inline", &inline(NAME), DIRECTORY, "touch /data/file"))?;
    k.apply(&format!(
        "{}{}",
        "apiVersion: storage.k8s.io/v1\nkind: CSIDriver\nmetadata: {name: none.csi.example}\nspec: {volumeLifecycleModes: [Ephemeral]}\n",
        pod("lost", &inline("none.csi.example"), DIRECTORY, "true")
    ))?;
    let has_devices = host::shell("losetup -f").is_ok();
    if has_devices {
        let script = "echo bare | dd of=/dev/data conv=notrunc && head -c 5 /dev/data";
        let place = "volumeDevices: [{name: data, devicePath: /dev/data}]";
        let volume = "persistentVolumeClaim: {claimName: device}";
        k.apply(&(claim("device", "Block") + &pod("device", volume, place, script)))?;
        ready(k, "pod/device")?;
        k.until("-n drivers logs device", |text| text.contains("bare"))?;
        driver.end_in(&["NodeUnstageVolume"])?;
        k.run("-n drivers delete pod device")?;
        driver.ended_in(&["NodeUnstageVolume"])?;
    } else {
        testkit::skip("devices, since this machine gives none");
    }
    ready(k, "pod/inline")?;
    ensure!(
        k.run("-n drivers exec inline -- stat -c %g /data")?.trim() == "2345",
        "the inline volume's group is wrong"
    );
    driver.heard("NodePublishVolume csi-")?;
    let calls = driver.calls();
    ensure!(!calls.contains("NodeStageVolume csi-"), "an inline volume was staged:\n{calls}");
    let missing = "driver name none.csi.example not found in the list of registered CSI drivers";
    let events = "-n drivers get events --field-selector reason=FailedMount,involvedObject.name=lost -o 'jsonpath={.items[*].message}'";
    k.until(events, |text| text.contains(missing))?;
    k.run("delete csidriver none.csi.example").map(drop)
}

/// The server and its node agent are killed during each call to the driver.
fn restarted(cluster: &mut Cluster, k: &Kubectl, driver: &Driver) -> anyhow::Result<()> {
    let held = [
        "NodeStageVolume staged",
        "NodePublishVolume published",
        "NodeExpandVolume expanded",
        "NodeUnpublishVolume unpublished",
        "NodeUnstageVolume unstaged",
    ];
    held.iter().try_for_each(|call| driver.hold(call))?;
    let names = held.map(|call| call.split(' ').next_back().unwrap_or_default());
    k.apply(&names.map(claimed).concat())?;
    ready(k, "pod/expanded pod/unpublished pod/unstaged")?;
    grow(k, "expanded", "3Mi")?;
    k.run("-n drivers delete pod unpublished unstaged --wait=false")?;
    held.iter().try_for_each(|call| driver.heard(call))?;
    cluster.kill()?;
    held.iter().try_for_each(|call| driver.let_go(call))?;
    cluster.launch(&[])?;
    cluster.wait_ready()?;
    ready(k, "pod/staged pod/published")?;
    growth(k, "expanded", "3Mi  ")?;
    k.run("-n drivers wait --for=delete pod/unpublished pod/unstaged")?;
    for name in ["data", "staged", "published", "expanded"] {
        let text = k.run(&format!("-n drivers exec {name} -- cat /data/file"))?;
        ensure!(text.trim() == name, "the volume of {name} has {text:?}");
    }
    Ok(())
}

/// Unpublishes, detaches and deletes the volumes, and checks that nothing is left.
fn gone(k: &Kubectl, driver: &Driver) -> anyhow::Result<()> {
    let calls = ["NodeUnpublishVolume", "NodeUnstageVolume", "ControllerUnpublishVolume", "DeleteVolume"];
    driver.end_in(&calls)?;
    // Both at once: no volume may be deleted before its node has released it.
    k.run("-n drivers delete pvc,pods --all")?;
    k.until("get volumeattachments -o name", |text| !text.contains("csi-"))?;
    k.until("get pv -o name", |text| !text.contains("/pvc-"))?;
    driver.ended_in(&calls)?;
    k.run(&format!("delete csidriver/{NAME} storageclass/folders"))?;
    let node = "get node node-1 -o 'jsonpath={.status.volumesInUse}{.status.volumesAttached}'";
    k.until(node, |text| text.is_empty())?;
    let volumes: Vec<_> =
        fs::read_dir(driver.state.join("volumes"))?.flatten().map(|entry| entry.file_name()).collect();
    ensure!(volumes.is_empty(), "the driver still has {volumes:?}");
    let mounts = fs::read_to_string("/proc/mounts")?;
    let left = mounts.lines().filter(|line| line.contains("kubernetes.io/csi") || line.contains("kubernetes.io~csi"));
    ensure!(left.count() == 0, "mounts are left: {mounts}");
    let devices = devices(&driver.state);
    ensure!(devices.is_empty(), "devices are left: {devices}");
    Ok(())
}
