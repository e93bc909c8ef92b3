//! The whole kubelet with a real private containerd. Skipped with a message if containerd is missing or the test does
//! not run as root.
#![allow(clippy::disallowed_methods)]

use std::path::{Path, PathBuf};

use component_base::Shutdown;
use kubelet::{Config, RuntimeChoice, containerd};
use testkit::{Wait, bail};

fn usable() -> bool {
    let on_path = |program: &str| {
        ["/usr/bin", "/usr/sbin", "/usr/local/bin"].iter().any(|directory| Path::new(directory).join(program).is_file())
    };
    let usable = rustix::process::geteuid().is_root() && on_path("containerd") && on_path("runc");
    if !usable {
        eprintln!("SKIPPED: this test needs root, containerd and runc (apt-get install containerd runc)");
    }
    usable
}

/// Writes a `docker save` archive with the machine's static busybox; false if there is none.
fn busybox_archive(path: &Path) -> bool {
    let Ok(busybox) = std::fs::read("/bin/busybox") else {
        eprintln!("SKIPPED: this test needs a static busybox (apt-get install busybox-static)");
        return false;
    };
    let file = |archive: &mut tar::Builder<Vec<u8>>, name: &str, data: &[u8], mode: u32| {
        let mut header = tar::Header::new_ustar();
        header.set_size(data.len() as u64);
        header.set_mode(mode);
        archive.append_data(&mut header, name, data).expect("appended");
    };
    let mut layer = tar::Builder::new(Vec::new());
    file(&mut layer, "bin/busybox", &busybox, 0o755);
    file(&mut layer, "bin/sh", &busybox, 0o755);
    let layer = layer.into_inner().expect("a layer");
    let config = serde_json::json!({"architecture": component_base::version::architecture(), "os": "linux",
        "rootfs": {"type": "layers", "diff_ids": [kubelet::pause::digest(&layer)]}, "config": {}});
    let manifest =
        serde_json::json!([{"Config": "config.json", "RepoTags": ["test/busybox:1"], "Layers": ["layer.tar"]}]);
    let mut archive = tar::Builder::new(Vec::new());
    file(&mut archive, "config.json", config.to_string().as_bytes(), 0o644);
    file(&mut archive, "layer.tar", &layer, 0o644);
    file(&mut archive, "manifest.json", manifest.to_string().as_bytes(), 0o644);
    std::fs::write(path, archive.into_inner().expect("an archive")).expect("written");
    true
}

async fn until<T>(what: &str, mut find: impl FnMut() -> Option<T>) -> T {
    let check = async || {
        let Some(found) = find() else { bail!("in vain: {what}") };
        Ok(found)
    };
    Wait::polling().until(check).await.expect("it comes to be")
}

/// The logs of the pod's container, by attempt.
fn logs(name: &str) -> Vec<PathBuf> {
    let prefix = format!("default_{name}-kubelet-test_");
    let pods = std::fs::read_dir("/var/log/pods").into_iter().flatten().flatten();
    let mine = pods.filter(|p| p.file_name().to_string_lossy().starts_with(&prefix));
    let mut logs: Vec<PathBuf> = mine
        .flat_map(|p| std::fs::read_dir(p.path().join("main")).into_iter().flatten().flatten())
        .map(|e| e.path())
        .collect();
    logs.sort();
    logs
}

fn write_manifest(path: &Path, name: &str) {
    let manifest = serde_json::json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {
        "hostNetwork": true, "terminationGracePeriodSeconds": 1, "containers": [{"name": "main", "image": "test/busybox:1",
        "command": ["/bin/sh", "-c", "echo hello $(WHO); exec /bin/busybox sleep 1000"],
        "env": [{"name": "WHO", "value": "world"}]}]}});
    std::fs::write(path, manifest.to_string()).expect("written");
}

fn greeting(name: &str) -> Option<String> {
    std::fs::read_to_string(logs(name).pop()?).ok().filter(|text| text.contains("stdout F hello world"))
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_run_on_a_private_containerd_and_survive_our_restart() {
    if !usable() {
        return;
    }
    let data = tempfile::tempdir().expect("a directory");
    let images = data.path().join("images");
    let manifests = data.path().join("manifests");
    std::fs::create_dir_all(&images).expect("a directory");
    std::fs::create_dir_all(&manifests).expect("a directory");
    if !busybox_archive(&images.join("busybox.tar")) {
        return;
    }
    let mut options = containerd::ContainerdOptions::below(data.path());
    options.state = data.path().join("run");
    let mut config =
        Config::new("kubelet-test", data.path().join("kubelet"), RuntimeChoice::Private(Box::new(options.clone())));
    config.node_ips = vec![[127, 0, 0, 1].into()];
    config.images_dir = Some(images);
    config.static_pods_dir = Some(manifests.clone());

    let name = format!("t{:08x}", std::process::id());
    write_manifest(&manifests.join("pod.json"), &name);

    let first = Shutdown::new();
    let running = tokio::spawn(kubelet::run(config.clone(), first.clone()));
    until("the pod's first words", || greeting(&name)).await;
    // containerd 2.1 finds the image of a volume by its id.
    let mut ctr = std::process::Command::new("ctr");
    let names = ctr.arg("--address").arg(options.socket()).args(["--namespace", "k8s.io", "images", "ls"]).output();
    let names = String::from_utf8(names.expect("ctr runs").stdout).expect("text");
    let digest = |name: &str| {
        names
            .lines()
            .filter(|line| line.starts_with(name))
            .map(|line| line.split_whitespace().nth(2))
            .collect::<Vec<_>>()
    };
    assert!(digest("sha256:").contains(&digest("docker.io/test/busybox:1")[0]), "{names}");
    first.trigger();
    running.await.expect("no panic").expect("a clean end");

    // After a restart of the kubelet, the same containerd and the same container are still running.
    // The start of another pod shows that the new kubelet has read the manifests.
    let later = format!("{name}-later");
    write_manifest(&manifests.join("later.json"), &later);
    let second = Shutdown::new();
    let running = tokio::spawn(kubelet::run(config, second.clone()));
    until("the later pod's first words", || greeting(&later)).await;
    assert_eq!(logs(&name).len(), 1, "the container was started again");
    for (file, pod) in [("pod.json", &name), ("later.json", &later)] {
        std::fs::remove_file(manifests.join(file)).expect("removed");
        until("the pod's end", || logs(pod).is_empty().then_some(())).await;
    }
    second.trigger();
    running.await.expect("no panic").expect("a clean end");
    containerd::stop(&options).await.expect("stopped");
}
