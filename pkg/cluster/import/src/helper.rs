//! A pod that holds one directory of a node, and the commands for it. They need busybox, and [`GnuTar`].

use std::time::Duration;

use apimachinery::meta::ObjectExt as _;
use client::Api;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::{DeleteParams, ListParams};
use serde_json::{Value, json};

use crate::cluster::{Awaited, ClusterApi, wait_for};
use crate::error::ImportError;
use crate::exec::PodCommand;
use crate::selection::SYSTEM;
use crate::tar::{COVERED, GnuTar, NODE};

/// Pod Security and quotas seldom apply there.
const PODS: &str = "/api/v1/namespaces/kube-system/pods";
const NAME: &str = "coracle-import";
/// It includes the pull of the image.
const START_LIMIT: Duration = Duration::from_secs(300);
/// The names, kinds, owners, modes and contents of all entries, and the targets of links. tar leaves out sockets.
const LISTING: &str = "cd /data; \
    find . -path ./lost+found -prune -o ! -type s ! -type l -exec stat -c '%n %u %g %f' {} +; \
    find . -path ./lost+found -prune -o -type l -exec stat -c %N {} +; \
    find . -path ./lost+found -prune -o -type f -exec sha256sum {} +";
const ENTRIES: &str = "find /data -mindepth 1 -maxdepth 1 ! -name lost+found";

#[derive(Clone, Copy, PartialEq)]
pub enum DirectoryUse {
    Read,
    Write,
}

pub struct HelperPod<'a> {
    cluster: &'a ClusterApi,
    name: String,
    tar: GnuTar,
}

/// Removes the pods of this run and of an interrupted one. Their commands must not write any more afterwards.
pub async fn remove_all(cluster: &ClusterApi) -> Result<(), ImportError> {
    let api = Api::<Pod>::namespaced(cluster.client.clone(), SYSTEM);
    let own = ListParams::default().labels(&format!("app.kubernetes.io/name={NAME}"));
    wait_for(START_LIMIT, async || {
        let pods = cluster.answer(api.list(&own)).await?;
        for pod in pods.iter().filter(|pod| pod.metadata.deletion_timestamp.is_none()) {
            // A pod that has not started may wait for a node that is gone.
            let options = DeleteParams::default().grace_period(u32::from(phase(pod) != "Pending"));
            match cluster.answer(api.delete(&pod.name_any(), &options)).await {
                Err(error) if error.code() != Some(404) => return Err(error),
                _ => {}
            }
        }
        Ok(match pods.iter().find(|pod| can_write(pod)) {
            Some(pod) => Awaited::Pending(format!("the pod kube-system/{} does not end", pod.name_any())),
            None => Awaited::Ready(()),
        })
    })
    .await
}

fn phase(pod: &Pod) -> &str {
    pod.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or("Pending")
}

fn can_write(pod: &Pod) -> bool {
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    containers.flat_map(|container| container.volume_mounts.iter().flatten()).any(|mount| mount.read_only != Some(true))
}

fn pod(image: &str, node: &str, directory: &str, access: DirectoryUse) -> Value {
    let kind = if access == DirectoryUse::Read { "Directory" } else { "DirectoryOrCreate" };
    let mount = |name: &str, path: &str| json!({"name": name, "mountPath": path, "readOnly": name != "data" || access == DirectoryUse::Read});
    let mut mounts = vec![mount("data", "/data"), mount("node", NODE), mount("data", &format!("{NODE}/tmp"))];
    mounts.extend(COVERED.map(|directory| mount("nothing", &format!("{NODE}/{directory}"))));

    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"generateName": format!("{NAME}-"), "labels": {"app.kubernetes.io/name": NAME}},
        "spec": {
            "nodeName": node,
            // It needs no network, and the pod network may be among the stopped workloads.
            "hostNetwork": true,
            "automountServiceAccountToken": false,
            "restartPolicy": "Never",
            "tolerations": [{"operator": "Exists"}],
            "securityContext": {"runAsUser": 0, "runAsGroup": 0, "seLinuxOptions": {"type": "spc_t"}},
            "volumes": [
                {"name": "data", "hostPath": {"path": directory, "type": kind}},
                {"name": "node", "hostPath": {"path": "/"}},
                {"name": "nothing", "emptyDir": {}},
            ],
            "containers": [{
                "name": "copy",
                "image": image,
                "imagePullPolicy": "IfNotPresent",
                "command": ["sh", "-c", "trap exit TERM; sleep 604800 & wait"],
                // Without it, the kernel hides the attributes `trusted.*`.
                "securityContext": {"capabilities": {"add": ["SYS_ADMIN"]}},
                "volumeMounts": mounts,
            }],
        },
    })
}

impl<'a> HelperPod<'a> {
    pub async fn start(
        cluster: &'a ClusterApi,
        image: &str,
        node: &str,
        directory: &str,
        access: DirectoryUse,
    ) -> Result<Self, ImportError> {
        let created = cluster.send("POST", PODS, &pod(image, node, directory, access)).await?;
        let name = created.name().to_owned();
        let api = Api::<Pod>::namespaced(cluster.client.clone(), SYSTEM);
        let problem =
            |cause: &str| format!("the pod kube-system/{name} does not run {image} with {node}:{directory}: {cause}");
        wait_for(START_LIMIT, async || {
            let pod = cluster.answer(api.get(&name)).await?;
            let status = pod.status.clone().unwrap_or_default();
            let state = status.container_statuses.into_iter().flatten().find_map(|one| one.state).unwrap_or_default();
            match (phase(&pod), state.waiting.and_then(|waiting| waiting.reason).unwrap_or_default().as_str()) {
                ("Running", _) => Ok(Awaited::Ready(())),
                ("Pending", "ImagePullBackOff" | "InvalidImageName") => Err(ImportError::Blocked(problem(
                    "the node cannot pull the image; name another with --helper-image",
                ))),
                ("Pending", _) => Ok(Awaited::Pending(problem("the node or the directory may be gone"))),
                _ => {
                    let message = status.message.or(state.terminated.and_then(|end| end.message));
                    Err(ImportError::Blocked(problem(message.as_deref().unwrap_or("it has ended"))))
                }
            }
        })
        .await?;

        for tar in GnuTar::ALL {
            let pod = Self { cluster, name: name.clone(), tar };
            if pod.run(&tar.trial()).await? == "usable" {
                return Ok(pod);
            }
        }
        Err(ImportError::Blocked(format!(
            "only GNU tar copies extended attributes and ACLs, and neither the node {node} nor the image {image} has it; \
             install it on the node, or name another image with --helper-image"
        )))
    }

    async fn run(&self, script: &str) -> Result<String, ImportError> {
        PodCommand::start(self.cluster, &self.name, script, false).await?.finish().await
    }

    pub async fn checksum(&self) -> Result<String, ImportError> {
        let script = format!("{{ {LISTING}; {}; }} | LC_ALL=C sort | sha256sum", self.tar.list_attributes());
        let line = self.run(&script).await?;
        match line.split(' ').next().filter(|digits| digits.len() == 64) {
            Some(digits) => Ok(format!("sha256:{digits}")),
            None => Err(ImportError::Command { pod: self.name.clone(), cause: format!("{line:?} is no checksum") }),
        }
    }

    pub async fn is_empty(&self) -> Result<bool, ImportError> {
        Ok(self.run(&format!("{ENTRIES} | wc -l")).await? == "0")
    }

    /// A share of a NAS may have the same path on an old and a new node. Clearing it would delete the only copy.
    pub async fn shares_directory_with(&self, other: &Self) -> Result<bool, ImportError> {
        let probe = format!("/data/.{}", self.name);
        self.run(&format!("rm -f /data/.{NAME}-*; touch {probe}")).await?;
        let answer = other.run(&format!("if [ -e {probe} ]; then echo yes; else echo no; fi")).await;
        self.run(&format!("rm {probe}")).await?;
        Ok(answer? != "no")
    }

    /// The word of a line at this place, as a number of KiB.
    async fn bytes(&self, script: &str, place: usize) -> Result<u64, ImportError> {
        let line = self.run(script).await?;
        let kibibytes = line.split_whitespace().nth(place).and_then(|word| word.parse::<u64>().ok());
        let cause = || format!("{line:?} has no size");
        kibibytes.map(|size| size << 10).ok_or_else(|| ImportError::Command { pod: self.name.clone(), cause: cause() })
    }

    pub async fn used_bytes(&self) -> Result<u64, ImportError> {
        self.bytes("du -sk /data", 0).await
    }

    /// Empties the directory, and returns the free space of its disk.
    pub async fn clear(&self) -> Result<u64, ImportError> {
        self.bytes(&format!("{ENTRIES} -exec rm -rf {{}} +; df -Pk /data"), 3).await
    }

    pub async fn pack(&self) -> Result<PodCommand, ImportError> {
        PodCommand::start_source(self.cluster, &self.name, &self.tar.pack()).await
    }

    pub async fn unpack(&self) -> Result<PodCommand, ImportError> {
        PodCommand::start(self.cluster, &self.name, &format!("{}; sync -f /data", self.tar.unpack()), true).await
    }
}
