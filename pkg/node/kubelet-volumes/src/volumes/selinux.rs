//! Mounts a volume with its pod's SELinux label, which saves the runtime from labelling every file.

use k8s_openapi::api::core::v1::{Container, Pod, SELinuxOptions};
use kubelet_base::pod::PodExt as _;

use super::VolumeError;

/// Whether SELinux is enabled.
pub fn has_selinux() -> bool {
    std::path::Path::new("/sys/fs/selinux/enforce").exists()
}

/// The label for the files of a volume; empty if the runtime has to label them, or if there is no SELinux.
pub fn mount_context(pod: &Pod, volume: &str) -> String {
    has_selinux().then(|| label(pod, volume)).flatten().unwrap_or_default()
}

/// The label is known only if all containers that use the volume have the same level.
fn label(pod: &Pod, volume: &str) -> Option<String> {
    let of_pod = pod.pod_spec().security_context.as_ref();
    if of_pod.and_then(|context| context.se_linux_change_policy.as_deref()) == Some("Recursive") {
        return None;
    }
    let of = |container: &Container| {
        let own = container.security_context.as_ref().and_then(|context| context.se_linux_options.as_ref());
        let SELinuxOptions { user, level, .. } = own.or(of_pod?.se_linux_options.as_ref())?;
        let user = user.as_deref().filter(|user| !user.is_empty()).unwrap_or("system_u");
        // A quote would end the mount option.
        let label = format!("{user}:object_r:container_file_t:{}", level.as_deref().filter(|level| !level.is_empty())?);
        (!label.contains('"')).then_some(label)
    };
    let uses = |container: &&Container| container.volume_mounts.iter().flatten().any(|mount| mount.name == volume);
    let mut labels = pod.all_containers().filter(uses).map(of);
    let first = labels.next()??;
    labels.all(|label| label.as_ref() == Some(&first)).then_some(first)
}

/// The label to mount with, if the node has already `staged` the volume with another label or without one.
pub fn agree(wanted: String, staged: Option<String>) -> Result<String, VolumeError> {
    match staged {
        None => Ok(wanted),
        Some(staged) if staged.is_empty() || staged == wanted => Ok(staged),
        Some(staged) => Err(VolumeError::Refused(format!(
            "conflicting SELinux labels of volume: another pod uses it with {staged:?}, and this pod needs {wanted:?}"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn the_label_is_that_of_all_users_of_the_volume() {
        let label_of = |of_pod: Value, of_second: Value| {
            let mounts = json!([{"name": "v", "mountPath": "/v"}]);
            let second = json!({"name": "b", "volumeMounts": mounts, "securityContext": of_second});
            let containers = json!([{"name": "a", "volumeMounts": mounts}, second]);
            let pod = json!({"spec": {"securityContext": of_pod, "containers": containers}});
            label(&serde_json::from_value(pod).expect("a pod"), "v")
        };
        let level = |level: &str| json!({"seLinuxOptions": {"level": level}});
        assert_eq!(
            label_of(level("s0:c1,c2"), json!({})).as_deref(),
            Some("system_u:object_r:container_file_t:s0:c1,c2")
        );
        assert_eq!(label_of(level("s0:c1,c2"), level("s0:c3,c4")), None);
        assert_eq!(label_of(level("s0\",suid"), json!({})), None);
        assert_eq!(label_of(json!({}), json!({})), None);
        assert_eq!(
            label_of(json!({"seLinuxOptions": {"level": "s0"}, "seLinuxChangePolicy": "Recursive"}), json!({})),
            None
        );
    }

    #[test]
    fn a_staged_volume_keeps_its_label() {
        assert_eq!(agree("a".into(), None).ok(), Some("a".into()));
        assert_eq!(agree("a".into(), Some(String::new())).ok(), Some(String::new()));
        assert!(agree("a".into(), Some("b".into())).is_err() && agree(String::new(), Some("b".into())).is_err());
    }
}
