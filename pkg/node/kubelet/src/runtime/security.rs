//! Merges the security contexts of the pod and the container into the runtime's settings.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use cri::v1;
use k8s_openapi::api::core::v1::{AppArmorProfile, Container, Pod, SELinuxOptions, SeccompProfile};
use kubelet_base::pod::PodExt as _;
use kubelet_base::pod::run_as_user;

/// Paths that are masked or read-only in a container, unless it is privileged or requests `procMount: Unmasked`.
const MASKED: [&str; 12] = [
    "/proc/asound",
    "/proc/acpi",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/sys/firmware",
    "/sys/devices/virtual/powercap",
];
/// Thermal data of the CPUs is masked too; its path depends on the machine.
static MASKED_HERE: LazyLock<Vec<String>> = LazyLock::new(|| masked(Path::new("/sys/devices/system/cpu")));
const READ_ONLY: [&str; 5] = ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

fn masked(processors: &Path) -> Vec<String> {
    let all = std::fs::read_dir(processors).into_iter().flatten().flatten();
    let mut heat: Vec<PathBuf> = all.map(|one| one.path().join("thermal_throttle")).filter(|p| p.exists()).collect();
    heat.sort();
    MASKED.iter().map(|p| (*p).to_owned()).chain(heat.iter().map(|p| p.display().to_string())).collect()
}

/// The container must not run as root, but would.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum NonRootError {
    #[error("container's runAsUser breaks non-root policy (pod: \"{pod}\", container: {container})")]
    User { pod: String, container: String },
    #[error("container has runAsNonRoot and image will run as root (pod: \"{pod}\", container: {container})")]
    Image { pod: String, container: String },
    #[error(
        "container has runAsNonRoot and image has non-numeric user ({user}), cannot verify user is non-root (pod: \"{pod}\", container: {container})"
    )]
    Name { user: String, pod: String, container: String },
}

/// Checks `runAsNonRoot` against the actual user, which may come from the image.
pub fn verify_non_root(pod: &Pod, container: &Container, image: &v1::Image) -> Result<(), NonRootError> {
    let own = container.security_context.as_ref().and_then(|s| s.run_as_non_root);
    let demanded = own.or(pod.pod_spec().security_context.as_ref().and_then(|s| s.run_as_non_root));
    if demanded != Some(true) {
        return Ok(());
    }
    let name = pod.describe();
    let container_name = container.name.clone();
    match run_as_user(pod, container) {
        Some(0) => return Err(NonRootError::User { pod: name, container: container_name }),
        Some(_) => return Ok(()),
        None => {}
    }
    match (&image.uid, image.username.as_str()) {
        (Some(uid), _) if uid.value == 0 => Err(NonRootError::Image { pod: name, container: container_name }),
        (None, "") => Err(NonRootError::Image { pod: name, container: container_name }),
        (Some(_), _) => Ok(()),
        (None, user) => Err(NonRootError::Name { user: user.to_owned(), pod: name, container: container_name }),
    }
}

fn namespaces(pod: &Pod, target_id: &str, users: &v1::UserNamespace) -> v1::NamespaceOption {
    let spec = pod.pod_spec();
    let host = |on: Option<bool>| on.unwrap_or(false);
    let pid = if host(spec.host_pid) {
        v1::NamespaceMode::Node
    } else if !target_id.is_empty() {
        v1::NamespaceMode::Target
    } else if host(spec.share_process_namespace) {
        v1::NamespaceMode::Pod
    } else {
        v1::NamespaceMode::Container
    };
    let node_or_pod = |on| if host(on) { v1::NamespaceMode::Node } else { v1::NamespaceMode::Pod };
    v1::NamespaceOption {
        network: node_or_pod(spec.host_network) as i32,
        pid: pid as i32,
        ipc: node_or_pod(spec.host_ipc) as i32,
        target_id: target_id.to_owned(),
        userns_options: Some(users.clone()),
    }
}

/// The security context of a container. `target_id` is the container whose processes an ephemeral container can see.
pub fn container_context(
    pod: &Pod,
    container: &Container,
    image: &v1::Image,
    target_id: &str,
    users: &v1::UserNamespace,
) -> v1::LinuxContainerSecurityContext {
    let own = container.security_context.clone().unwrap_or_default();
    let shared = pod.pod_spec().security_context.clone().unwrap_or_default();
    let privileged = own.privileged.unwrap_or(false);
    let unmasked = privileged || own.proc_mount.as_deref() == Some("Unmasked");
    let hidden = |paths: &[String]| if unmasked { Vec::new() } else { paths.to_vec() };
    let capabilities = own.capabilities.clone().unwrap_or_default();
    let value = |value| v1::Int64Value { value };
    let (user, run_as_username) = user(pod, container, image);
    let group = own.run_as_group.or(shared.run_as_group);
    let seccomp = own.seccomp_profile.as_ref().or(shared.seccomp_profile.as_ref());
    let app_armor = own.app_armor_profile.as_ref().or(shared.app_armor_profile.as_ref());
    v1::LinuxContainerSecurityContext {
        capabilities: Some(v1::Capability {
            add_capabilities: capabilities.add.unwrap_or_default(),
            drop_capabilities: capabilities.drop.unwrap_or_default(),
            add_ambient_capabilities: Vec::new(),
        }),
        privileged,
        namespace_options: Some(namespaces(pod, target_id, users)),
        selinux_options: own.se_linux_options.as_ref().or(shared.se_linux_options.as_ref()).map(selinux),
        run_as_user: user.map(value),
        run_as_username,
        run_as_group: group.map(value),
        readonly_rootfs: own.read_only_root_filesystem.unwrap_or(false),
        supplemental_groups: supplemental_groups(pod),
        no_new_privs: own.allow_privilege_escalation == Some(false),
        masked_paths: hidden(&MASKED_HERE),
        readonly_paths: hidden(&READ_ONLY.map(str::to_owned)),
        seccomp: Some(seccomp_profile(seccomp, privileged)),
        apparmor: app_armor.map(app_armor_profile),
        supplemental_groups_policy: groups_policy(shared.supplemental_groups_policy.as_deref()),
        ..Default::default()
    }
}

/// The user's ID, or the name if the image has only that. Defaults to root, because a group requires a user.
fn user(pod: &Pod, container: &Container, image: &v1::Image) -> (Option<i64>, String) {
    match run_as_user(pod, container).or(image.uid.map(|uid| uid.value)) {
        None if !image.username.is_empty() => (None, image.username.clone()),
        id => (Some(id.unwrap_or(0)), String::new()),
    }
}

fn groups_policy(policy: Option<&str>) -> i32 {
    let strict = policy == Some("Strict");
    (if strict { v1::SupplementalGroupsPolicy::Strict } else { v1::SupplementalGroupsPolicy::Merge }) as i32
}

pub fn sandbox_context(pod: &Pod, users: &v1::UserNamespace) -> v1::LinuxSandboxSecurityContext {
    let shared = pod.pod_spec().security_context.clone().unwrap_or_default();
    let is_privileged = |c: &Container| c.security_context.as_ref().and_then(|s| s.privileged) == Some(true);
    let value = |value| v1::Int64Value { value };
    v1::LinuxSandboxSecurityContext {
        namespace_options: Some(namespaces(pod, "", users)),
        selinux_options: shared.se_linux_options.as_ref().map(selinux),
        run_as_user: shared.run_as_user.map(value),
        run_as_group: shared.run_as_group.filter(|_| shared.run_as_user.is_some()).map(value),
        supplemental_groups: supplemental_groups(pod),
        privileged: pod.all_containers().any(is_privileged),
        // The sandbox's own process needs no privileges, so it always runs with the runtime's default profile.
        seccomp: Some(v1::SecurityProfile {
            profile_type: v1::security_profile::ProfileType::RuntimeDefault as i32,
            localhost_ref: String::new(),
        }),
        supplemental_groups_policy: groups_policy(shared.supplemental_groups_policy.as_deref()),
        ..Default::default()
    }
}

fn supplemental_groups(pod: &Pod) -> Vec<i64> {
    let shared = pod.pod_spec().security_context.clone().unwrap_or_default();
    let mut groups: Vec<i64> = shared.fs_group.into_iter().collect();
    groups.extend(shared.supplemental_groups.unwrap_or_default());
    groups
}

fn selinux(options: &SELinuxOptions) -> v1::SeLinuxOption {
    v1::SeLinuxOption {
        user: options.user.clone().unwrap_or_default(),
        role: options.role.clone().unwrap_or_default(),
        r#type: options.type_.clone().unwrap_or_default(),
        level: options.level.clone().unwrap_or_default(),
    }
}

/// Gives a container that names no seccomp profile the default of the runtime, unless it is privileged.
pub fn default_seccomp(pod: &Pod, container: &Container, context: &mut v1::LinuxContainerSecurityContext) {
    let own = container.security_context.as_ref().and_then(|own| own.seccomp_profile.as_ref());
    let shared = pod.pod_spec().security_context.as_ref().and_then(|shared| shared.seccomp_profile.as_ref());
    if own.or(shared).is_none() {
        let default = SeccompProfile { type_: "RuntimeDefault".to_owned(), localhost_profile: None };
        context.seccomp = Some(seccomp_profile(Some(&default), context.privileged));
    }
}

/// The directory of localhost profiles.
const SECCOMP_ROOT: &str = "/var/lib/kubelet/seccomp";

fn seccomp_profile(profile: Option<&SeccompProfile>, privileged: bool) -> v1::SecurityProfile {
    use v1::security_profile::ProfileType;
    let (kind, reference) = match profile {
        _ if privileged => (ProfileType::Unconfined, String::new()),
        Some(profile) if profile.type_ == "RuntimeDefault" => (ProfileType::RuntimeDefault, String::new()),
        Some(profile) if profile.type_ == "Localhost" => {
            let name = profile.localhost_profile.as_deref().unwrap_or_default();
            (ProfileType::Localhost, format!("{SECCOMP_ROOT}/{name}"))
        }
        _ => (ProfileType::Unconfined, String::new()),
    };
    v1::SecurityProfile { profile_type: kind as i32, localhost_ref: reference }
}

fn app_armor_profile(profile: &AppArmorProfile) -> v1::SecurityProfile {
    use v1::security_profile::ProfileType;
    let (kind, reference) = match profile.type_.as_str() {
        "RuntimeDefault" => (ProfileType::RuntimeDefault, String::new()),
        "Localhost" => (ProfileType::Localhost, profile.localhost_profile.clone().unwrap_or_default()),
        _ => (ProfileType::Unconfined, String::new()),
    };
    v1::SecurityProfile { profile_type: kind as i32, localhost_ref: reference }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::userns;

    fn pod(spec: serde_json::Value) -> Pod {
        serde_json::from_value(json!({"metadata": {"name": "p", "namespace": "n", "uid": "u"}, "spec": spec}))
            .expect("a pod")
    }

    #[test]
    fn non_root_is_checked_against_the_user_that_runs() {
        let image = |uid: Option<i64>, name: &str| v1::Image {
            uid: uid.map(|value| v1::Int64Value { value }),
            username: name.into(),
            ..Default::default()
        };
        let demanded = pod(json!({"securityContext": {"runAsNonRoot": true}, "containers": [{"name": "c"}]}));
        let check = |image| verify_non_root(&demanded, &demanded.containers()[0], &image);
        assert!(check(image(Some(1000), "")).is_ok());
        assert!(matches!(check(image(Some(0), "")), Err(NonRootError::Image { .. })));
        assert!(matches!(check(image(None, "")), Err(NonRootError::Image { .. })));
        assert!(matches!(check(image(None, "nobody")), Err(NonRootError::Name { .. })));
        let root =
            pod(json!({"securityContext": {"runAsNonRoot": true, "runAsUser": 0}, "containers": [{"name": "c"}]}));
        let refused = verify_non_root(&root, &root.containers()[0], &image(Some(5), ""));
        assert!(matches!(refused, Err(NonRootError::User { .. })));
    }

    #[test]
    fn the_containers_context_wins_over_the_pods() {
        let both = pod(json!({
            "securityContext": {"runAsUser": 1, "runAsGroup": 2, "fsGroup": 3, "supplementalGroups": [4]},
            "containers": [{"name": "c", "securityContext": {"runAsUser": 9, "allowPrivilegeEscalation": false}}],
        }));
        let context = container_context(&both, &both.containers()[0], &v1::Image::default(), "", &userns::of_node());
        assert_eq!(context.run_as_user.map(|u| u.value), Some(9));
        assert_eq!(context.run_as_group.map(|g| g.value), Some(2));
        assert_eq!(context.supplemental_groups, [3, 4]);
        assert!(context.no_new_privs && !context.masked_paths.is_empty());
    }

    #[test]
    fn what_tells_of_other_tenants_is_hidden() {
        let processors = tempfile::tempdir().expect("a directory");
        std::fs::create_dir_all(processors.path().join("cpu1/thermal_throttle")).expect("a directory");
        std::fs::create_dir_all(processors.path().join("cpufreq")).expect("a directory");
        let masked = masked(processors.path());
        assert!(masked.contains(&"/proc/interrupts".to_owned()));
        assert!(
            masked.last().is_some_and(|p| p.ends_with("/cpu1/thermal_throttle")) && masked.len() == MASKED.len() + 1
        );
    }

    #[test]
    fn a_group_has_a_user_beside_it() {
        let grouped = pod(json!({"securityContext": {"runAsGroup": 2000}, "containers": [{"name": "c"}]}));
        let cases = [(None, "", Some(0), ""), (Some(7), "", Some(7), ""), (None, "nobody", None, "nobody")];
        for (uid, username, user, name) in cases {
            let uid = uid.map(|value| v1::Int64Value { value });
            let image = v1::Image { uid, username: username.into(), ..Default::default() };
            let context = container_context(&grouped, &grouped.containers()[0], &image, "", &userns::of_node());
            assert_eq!((context.run_as_user.map(|u| u.value), context.run_as_username.as_str()), (user, name));
            assert_eq!(context.run_as_group.map(|g| g.value), Some(2000));
        }
    }
}
