//! Volumes that need more than a directory on the node: disks, images, mounts from other containers, certificates.

use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use k8s_openapi::jiff::Timestamp;
use pki::inspect::certificate_facts;
use serde_json::json;

use super::claims::{AFFINITY, claim, fresh_directory, pod, remove};
use super::in_namespace;
use crate::cluster::Cluster;
use crate::host::{self, shell};
use crate::kubectl::{Kubectl, eventually};

/// A file attached as a disk of the machine. Dropping this detaches it.
struct Disk {
    file: PathBuf,
    device: String,
}

impl Disk {
    fn new(directory: &Path, bytes: u64) -> anyhow::Result<Self> {
        let file = directory.join("disk");
        File::create(&file)?.set_len(bytes)?;
        let device = shell(&format!("losetup --find --show {}", file.display()))?.trim().to_owned();
        Ok(Self { file, device })
    }

    fn grow(&self, bytes: u64) -> anyhow::Result<()> {
        File::options().write(true).open(&self.file)?.set_len(bytes)?;
        shell(&format!("losetup --set-capacity {}", self.device)).map(drop)
    }

    fn is_mounted(&self) -> anyhow::Result<bool> {
        let start = format!("{} ", self.device);
        Ok(fs::read_to_string("/proc/mounts")?.lines().any(|line| line.starts_with(&start)))
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = shell(&format!("losetup --detach {}", self.device));
    }
}

/// Waits for a warning with this text in the pod's Events.
fn warned(k: &Kubectl, namespace: &str, pod: &str, text: &str) -> anyhow::Result<()> {
    let events = format!(
        "-n {namespace} get events --field-selector type=Warning,involvedObject.name={pod} -o 'jsonpath={{.items[*].message}}'"
    );
    k.until(&events, |told| told.contains(text)).map(drop)
}

pub fn disks(cluster: &mut Cluster) -> anyhow::Result<()> {
    in_namespace(cluster, "disks", |cluster| {
        let k = cluster.kubectl.clone();
        let disk = Disk::new(&fresh_directory("disks")?, 320 << 20)?;
        let (fs_type, grows) = growing_type()?;
        let affinity = AFFINITY.replace("HOST", "node-1");
        let local = |path: &str| format!("local: {{path: {path}, fsType: {fs_type}}}\n  {affinity}");
        k.apply(&claim("disks", "data", &local(&disk.device)))?;
        let volume = "persistentVolumeClaim: {claimName: data}";
        k.apply(&pod("disks", "first", volume, "echo kept > /data/file"))?;
        k.run("-n disks wait --for=condition=Ready pod/first")?;
        k.apply(&pod("disks", "second", volume, "true"))?;
        k.until("-n disks exec second -- cat /data/file", |text| text.trim() == "kept")?;
        let mounts = k.run("-n disks exec second -- grep /data /proc/mounts")?;
        ensure!(mounts.contains(&format!(" /data {fs_type} rw")), "the disk is mounted as {mounts:?}");

        if grows {
            disk.grow(640 << 20)?;
            k.run(r#"patch pv disks-data -p '{"spec":{"capacity":{"storage":"2Mi"}}}'"#)?;
            k.until("-n disks get pvc data -o 'jsonpath={.status.capacity.storage}'", |size| size == "2Mi")?;
            let room = k.run("-n disks exec first -- df -m /data")?;
            let megabytes = room.split_whitespace().filter_map(|word| word.parse::<u32>().ok()).next();
            ensure!(megabytes.is_some_and(|size| size > 500), "the file system has not grown: {room}");
        } else {
            testkit::skip("growth, since this machine has no xfs_growfs and may not grow ext4");
        }

        cluster.terminate()?;
        cluster.launch(&[])?;
        cluster.wait_ready()?;
        k.run("-n disks delete pod first")?;
        k.until("-n disks exec second -- cat /data/file", |text| text.trim() == "kept")?;
        k.run("-n disks delete pod second")?;
        // Without a grace period, the pod disappears before its volumes are unmounted.
        eventually(|| {
            ensure!(!disk.is_mounted()?, "the disk is still mounted");
            Ok(())
        })?;
        k.apply(&pod("disks", "third", volume, "true"))?;
        k.until("-n disks exec third -- cat /data/file", |text| text.trim() == "kept")?;

        k.apply(&claim("disks", "wrong", &local("/dev/null")))?;
        k.apply(&pod("disks", "wrong", "persistentVolumeClaim: {claimName: wrong}", "true"))?;
        warned(
            &k,
            "disks",
            "wrong",
            "failed for volume \"disks-wrong\" : only directory and block device are supported",
        )?;
        unreachable_target(&k)?;
        k.run("-n disks delete pods --all")?;
        let types = host::work_dir().join("data/agent/kubelet/plugins/kubernetes.io");
        for name in ["local-volume", "iscsi"] {
            eventually(|| {
                let left = fs::read_dir(types.join(name).join("pods"))?.count();
                ensure!(left == 0, "{left} pods still have disks of the type {name}");
                Ok(())
            })?;
        }
        remove(&k, "disks", &["data", "wrong"])
    })
}

/// Returns a file system that can be grown on this machine, if any. Growing the default one needs a capability that
/// containers may lack.
fn growing_type() -> anyhow::Result<(&'static str, bool)> {
    const SYS_RESOURCE: u64 = 1 << 24;
    let status = fs::read_to_string("/proc/self/status")?;
    let able = status.lines().find_map(|line| line.strip_prefix("CapEff:")).context("there are no capabilities")?;
    if u64::from_str_radix(able.trim(), 16)? & SYS_RESOURCE != 0 {
        return Ok(("ext4", true));
    }
    Ok(if is_installed("xfs_growfs") { ("xfs", true) } else { ("ext4", false) })
}

fn is_installed(tool: &str) -> bool {
    ["/usr/sbin", "/sbin", "/usr/bin"].iter().any(|directory| Path::new(directory).join(tool).exists())
}

/// An iSCSI target that nobody serves, with and without the tool for it.
fn unreachable_target(k: &Kubectl) -> anyhow::Result<()> {
    // The port is closed again at once, so it refuses connections.
    let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.port();
    let target = format!("iscsi: {{targetPortal: '127.0.0.1:{port}', iqn: 'iqn.2001-04.com.example:a', lun: 0}}");
    k.apply(&pod("disks", "remote", &target, "true"))?;
    let why = if is_installed("iscsiadm") {
        "failed to get any path"
    } else {
        "iscsiadm is not installed on this node: install open-iscsi"
    };
    warned(k, "disks", "remote", &format!("MountVolume.WaitForAttach failed for volume \"data\" : {why}"))
}

pub fn images(cluster: &mut Cluster) -> anyhow::Result<()> {
    in_namespace(cluster, "images", |cluster| {
        let k = &cluster.kubectl;
        let image = "image: {reference: 'coracle.invalid/busybox:test', pullPolicy: IfNotPresent}";
        k.apply(&pod("images", "whole", image, "true"))?;
        let runtime = k.run("get node node-1 -o 'jsonpath={.status.nodeInfo.containerRuntimeVersion}'")?;
        let version = runtime.strip_prefix("containerd://").context("the runtime is another one")?;
        let mut numbers = version.trim_start_matches('v').split('.').map_while(|part| part.parse::<u32>().ok());
        let numbers = (numbers.next(), numbers.next());
        if numbers < (Some(2), Some(1)) {
            testkit::skip("the mount, which needs containerd 2.1");
            let waiting = "-n images get pod whole -o 'jsonpath={.status.containerStatuses[0].state.waiting.reason}: {.status.containerStatuses[0].state.waiting.message}'";
            let why = format!(
                "CreateContainerConfigError: volumes of the type image need containerd 2.1 or later, and this node has {version}"
            );
            k.until(waiting, |text| text == why)?;
            return warned(k, "images", "whole", &why.replace("CreateContainerConfigError", "Error"));
        }
        k.run("-n images wait --for=condition=Ready pod/whole")?;
        k.run("-n images exec whole -- test -x /data/bin/busybox")?;
        let refused = k.refused("-n images exec whole -- touch /data/x")?;
        ensure!(refused.contains("Read-only file system"), "writing to an image says {refused:?}");
        let part = pod("images", "part", image, "true").replace("mountPath: /data", "mountPath: /data, subPath: bin");
        k.apply(&part)?;
        if numbers < (Some(2), Some(2)) {
            testkit::skip("the subPath, which needs containerd 2.2");
            let why = "Error: volumes of the type image with a subPath need containerd 2.2 or later";
            warned(k, "images", "part", &format!("{why}, and this node has {version}"))?;
        } else {
            k.run("-n images wait --for=condition=Ready pod/part")?;
            k.run("-n images exec part -- test -x /data/busybox")?;
        }
        let missing = image.replace("busybox:test", "busybox:none").replace("IfNotPresent", "Never");
        k.apply(&pod("images", "missing", &missing, "true"))?;
        warned(k, "images", "missing", "Error: ErrImageNeverPull")
    })
}

pub fn shared_mounts(cluster: &mut Cluster) -> anyhow::Result<()> {
    in_namespace(cluster, "shared", |cluster| {
        let k = &cluster.kubectl;
        let kubelet = host::work_dir().canonicalize()?.join("data/agent/kubelet");
        let at = kubelet.join("plugins/shared.example/mount");
        let volume = format!("hostPath: {{path: {}}}", kubelet.display());
        let driver = pod("shared", "driver", &volume, "true")
            .replace("mountPath: /data", "mountPath: /data, mountPropagation: Bidirectional")
            .replace("  - name: main\n", "  - name: main\n    securityContext: {privileged: true}\n");
        k.apply(&driver)?;
        k.run("-n shared wait --for=condition=Ready pod/driver")?;
        let inside = "/data/plugins/shared.example/mount";
        k.run(&format!("-n shared exec driver -- mkdir -p {inside}"))?;
        k.run(&format!("-n shared exec driver -- mount -t tmpfs shared {inside}"))?;
        let is_there =
            || Ok::<_, anyhow::Error>(fs::read_to_string("/proc/mounts")?.contains(&at.display().to_string()));
        ensure!(is_there()?, "what the container mounts does not reach the node");
        k.run(&format!("-n shared exec driver -- umount {inside}"))?;
        ensure!(!is_there()?, "what the container unmounts stays on the node");
        k.run("-n shared delete pod driver")?;
        fs::remove_dir_all(kubelet.join("plugins/shared.example"))?;

        let media = fresh_directory("media")?.display().to_string();
        shell(&format!("mount -t tmpfs --make-shared media {media}"))?;
        let outcome = the_machine_keeps_its_disks(k, &media);
        shell(&format!("umount --lazy {media}")).and(outcome)
    })
}

/// The machine mounts disks below and on the sources of a subPath and of a local volume, while their pods run.
fn the_machine_keeps_its_disks(k: &Kubectl, media: &str) -> anyhow::Result<()> {
    shell(&format!("mkdir -p {media}/part/usb {media}/local/usb"))?;
    let local = format!("local: {{path: {media}/local}}\n  {}", AFFINITY.replace("HOST", "node-1"));
    k.apply(&claim("shared", "local", &local))?;
    let host_path = format!("hostPath: {{path: {media}}}");
    for (name, volume, more) in
        [("part", &*host_path, ", subPath: part"), ("local", "persistentVolumeClaim: {claimName: local}", "")]
    {
        let script = "trap exit TERM; sleep 3600 & wait";
        let mount = format!("mountPath: /data, mountPropagation: HostToContainer{more}");
        k.apply(&pod("shared", name, volume, script).replace("mountPath: /data", &mount))?;
    }
    k.run("-n shared wait --for=condition=Ready pod/part pod/local")?;

    let mount = |path: &str| {
        shell(&format!("mount -t tmpfs disk {media}/{path}")).and(Ok(fs::write(format!("{media}/{path}/film"), "")?))
    };
    let disks = || {
        let table = fs::read_to_string("/proc/mounts")?;
        Ok::<_, anyhow::Error>(table.lines().filter(|line| line.starts_with(&format!("disk {media}/"))).count())
    };
    for name in ["part", "local"] {
        mount(&format!("{name}/usb"))?;
        k.run(&format!("-n shared exec {name} -- ls /data/usb/film"))?;
    }
    // The command may end with its container.
    let _ = k.run("-n shared exec part -- kill 1");
    k.until("-n shared get pod part -o 'jsonpath={..restartCount} {..ready}'", |text| text == "1 true")?;
    ensure!(disks()? == 2, "the restart of a container has unmounted a disk");

    mount("part")?;
    k.run("-n shared delete pod part local")?;
    k.run("-n shared delete pvc local")?;
    k.run("delete pv shared-local")?;
    eventually(|| {
        let table = fs::read_to_string("/proc/mounts")?;
        ensure!(
            !table.lines().any(|line| line.starts_with("media ") && line.contains("/pods/")),
            "mounts of pods stay"
        );
        Ok(())
    })?;
    ensure!(disks()? == 3, "the end of a pod has unmounted a disk");
    Ok(())
}

pub fn certificates(cluster: &mut Cluster) -> anyhow::Result<()> {
    in_namespace(cluster, "certificates", |cluster| {
        let k = &cluster.kubectl;
        let source = "{signerName: example.com/pods, keyType: ECDSAP256, credentialBundlePath: bundle.pem}";
        let volume = format!("projected: {{sources: [{{podCertificate: {source}}}]}}");
        k.apply(&pod("certificates", "client", &volume, "true"))?;
        warned(k, "certificates", "client", "credential bundle is not issued yet")?;
        sign(k, &fresh_directory("certificates")?)?;
        k.run("-n certificates wait --for=condition=Ready pod/client")?;
        let bundle = k.run("-n certificates exec client -- cat /data/bundle.pem")?;
        let key = pki::KeyPair::from_pem(bundle.as_bytes())?;
        let blocks = pki::inspect::pem_blocks(&bundle);
        let leaf = blocks.get(1).and_then(|block| certificate_facts(&block.der)).context("there is no certificate")?;
        ensure!(leaf.public_key == key.spki(), "the certificate is for another key");
        Ok(())
    })
}

/// Signs the only request, as a signer would.
fn sign(k: &Kubectl, directory: &Path) -> anyhow::Result<()> {
    let get = |field: &str| {
        let line = format!("-n certificates get podcertificaterequests -o 'jsonpath={{.items[0].{field}}}'");
        k.until(&line, |text| !text.is_empty())
    };
    let request = get("spec.stubPKCS10Request")?;
    let authority = pki::CertificateAuthority::generate("pods")?;
    fs::write(directory.join("request"), base64::engine::general_purpose::STANDARD.decode(request)?)?;
    fs::write(directory.join("ca.pem"), authority.cert_pem())?;
    fs::write(directory.join("ca.key"), authority.key().to_pem())?;
    let at = |name: &str| directory.join(name).display().to_string();
    let request = at("request");
    let ca = at("ca.pem");
    let key = at("ca.key");
    let chain =
        shell(&format!("openssl x509 -req -inform DER -in {request} -CA {ca} -CAkey {key} -set_serial 1 -days 1"))?;
    let leaf = pki::inspect::pem_blocks(&chain).first().and_then(|block| certificate_facts(&block.der));
    let leaf = leaf.context("openssl made no certificate")?;
    let time = |seconds: i64| Timestamp::from_second(seconds).map(|time| time.to_string());
    let condition = json!({"type": "Issued", "status": "True", "reason": "Signed", "message": "by the test",
        "lastTransitionTime": time(leaf.not_before)?});
    let status = json!({"status": {"certificateChain": chain, "notBefore": time(leaf.not_before)?,
        "notAfter": time(leaf.not_after)?, "beginRefreshAt": time(leaf.not_after - 3600)?, "conditions": [condition]}});
    let name = get("metadata.name")?;
    k.run(&format!(
        "-n certificates patch podcertificaterequest {name} --subresource=status --type=merge -p '{status}'"
    ))?;
    Ok(())
}
