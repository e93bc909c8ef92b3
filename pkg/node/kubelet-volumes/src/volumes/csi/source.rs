//! Derives the parameters of driver calls from the API objects that describe a volume.

use std::collections::BTreeMap;

use csi::Capabilities;
use csi::v1::VolumeCapability;
use csi::v1::volume_capability::access_mode::Mode;
use csi::v1::volume_capability::{AccessMode, AccessType, BlockVolume, MountVolume};
use k8s_openapi::api::core::v1::{CSIPersistentVolumeSource, PersistentVolume, Pod, SecretReference};
use k8s_openapi::api::storage::v1::CSIDriver;
use kubelet_base::pod::PodExt as _;
use volume_binding::in_tree::{InTree, SourceOwner};

use super::places::ephemeral_handle;
use crate::volumes::VolumeSpec;

type Strings = BTreeMap<String, String>;

/// A CSI volume, either from a claim or defined inline in the pod.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CsiSource {
    pub driver: String,
    pub handle: String,
    pub fs_type: String,
    pub read_only: bool,
    pub attributes: Strings,
    pub is_ephemeral: bool,
    pub is_device: bool,
    pub modes: Vec<String>,
    pub mount_options: Vec<String>,
    pub stage_secret: Option<SecretReference>,
    pub publish_secret: Option<SecretReference>,
    pub expand_secret: Option<SecretReference>,
    /// Empty unless the volume is mounted with an SELinux label.
    pub selinux_context: String,
}

/// The driver does not support volumes with this lifecycle. The messages are upstream's.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum LifecycleError {
    #[error("volume mode {mode:?} not supported by driver {driver} (no CSIDriver object)")]
    NoDriverObject { mode: &'static str, driver: String },
    #[error("volume mode {mode:?} not supported by driver {driver} (only supports [{}])", quoted(supported))]
    Unsupported { mode: &'static str, driver: String, supported: Vec<String> },
}

fn quoted(modes: &[String]) -> String {
    modes.iter().map(|mode| format!("{mode:?}")).collect::<Vec<_>>().join(" ")
}

impl CsiSource {
    pub fn of(spec: &VolumeSpec<'_>, pod: &Pod) -> Option<Self> {
        let inline = || InTree::of(spec.volume).inline(&spec.volume.name, pod.namespace());
        let inline = (spec.persistent.is_none() && spec.volume.csi.is_none()).then(inline).flatten();
        match spec.persistent_spec().or(inline.as_ref()) {
            Some(persistent) => {
                let source = persistent.csi.clone().or_else(|| translated(&spec.persistent.as_ref()?.volume))?;
                Some(Self {
                    driver: source.driver,
                    handle: source.volume_handle,
                    fs_type: source.fs_type.unwrap_or_default(),
                    read_only: source.read_only.unwrap_or(false) || spec.is_read_only(),
                    attributes: source.volume_attributes.unwrap_or_default(),
                    is_ephemeral: false,
                    is_device: spec.is_device(),
                    modes: persistent.access_modes.clone().unwrap_or_default(),
                    mount_options: spec.mount_options().to_vec(),
                    stage_secret: source.node_stage_secret_ref,
                    publish_secret: source.node_publish_secret_ref,
                    expand_secret: source.node_expand_secret_ref,
                    selinux_context: String::new(),
                })
            }
            None => {
                let source = spec.volume.csi.clone()?;
                let secret = source.node_publish_secret_ref.map(|reference| SecretReference {
                    name: Some(reference.name),
                    namespace: Some(pod.namespace().to_owned()),
                });
                Some(Self {
                    driver: source.driver,
                    handle: ephemeral_handle(pod.uid(), &spec.volume.name),
                    fs_type: source.fs_type.unwrap_or_default(),
                    read_only: source.read_only.unwrap_or(false),
                    attributes: source.volume_attributes.unwrap_or_default(),
                    is_ephemeral: true,
                    publish_secret: secret,
                    ..Self::default()
                })
            }
        }
    }

    /// Adds the mount option for an SELinux label, unless it is empty.
    pub fn mount_with(&mut self, context: String) {
        self.mount_options.extend((!context.is_empty()).then(|| format!("context=\"{context}\"")));
        self.selinux_context = context;
    }

    pub fn lifecycle(&self) -> &'static str {
        if self.is_ephemeral { "Ephemeral" } else { "Persistent" }
    }

    /// Checks the lifecycles that the driver supports; the default is persistent volumes only.
    pub fn check_lifecycle(&self, object: Option<&CSIDriver>) -> Result<(), LifecycleError> {
        let mode = self.lifecycle();
        let driver = &self.driver;
        let Some(object) = object else {
            let missing = || LifecycleError::NoDriverObject { mode, driver: driver.clone() };
            return if self.is_ephemeral { Err(missing()) } else { Ok(()) };
        };
        let supported = object.spec.volume_lifecycle_modes.clone().unwrap_or_else(|| vec!["Persistent".to_owned()]);
        if supported.iter().any(|supported| supported == mode) {
            return Ok(());
        }
        Err(LifecycleError::Unsupported { mode, driver: driver.clone(), supported })
    }

    /// `group` is set only if the driver applies the fsGroup itself.
    pub fn capability(&self, capabilities: Capabilities, group: Option<i64>) -> VolumeCapability {
        let mode = mode(self.modes.first().map(String::as_str), capabilities.counts_writers);
        let access_type = if self.is_device {
            AccessType::Block(BlockVolume {})
        } else {
            AccessType::Mount(MountVolume {
                fs_type: self.fs_type.clone(),
                mount_flags: self.mount_options.clone(),
                volume_mount_group: group.map(|group| group.to_string()).unwrap_or_default(),
            })
        };
        VolumeCapability { access_type: Some(access_type), access_mode: Some(AccessMode { mode: mode as i32 }) }
    }

    /// Whether the kubelet applies the pod's fsGroup to the volume, according to the driver's policy.
    pub fn is_for_group(&self, object: Option<&CSIDriver>) -> bool {
        let policy = object.and_then(|object| object.spec.fs_group_policy.as_deref());
        match policy.unwrap_or("ReadWriteOnceWithFSType") {
            _ if self.read_only || self.is_device => false,
            "None" => false,
            "File" => true,
            _ if self.fs_type.is_empty() => false,
            _ => {
                self.is_ephemeral || self.modes.iter().any(|mode| mode == "ReadWriteOnce" || mode == "ReadWriteOncePod")
            }
        }
    }

    /// The volume's attributes, with facts about the pod if the driver requests them.
    pub fn context(&self, object: Option<&CSIDriver>, pod: &Pod) -> Strings {
        let mut context = self.attributes.clone();
        if object.and_then(|object| object.spec.pod_info_on_mount) == Some(true) {
            let account = pod.pod_spec().service_account_name.clone().unwrap_or_default();
            let facts = [
                ("pod.name", pod.name().to_owned()),
                ("pod.namespace", pod.namespace().to_owned()),
                ("pod.uid", pod.uid().to_owned()),
                ("serviceAccount.name", account),
                ("ephemeral", self.is_ephemeral.to_string()),
            ];
            context.extend(facts.into_iter().map(|(name, value)| (format!("csi.storage.k8s.io/{name}"), value)));
        }
        context
    }
}

/// A PersistentVolume of a type that a driver has replaced.
fn translated(volume: &PersistentVolume) -> Option<CSIPersistentVolumeSource> {
    let metadata = &volume.metadata;
    let spec = volume.spec.as_ref()?;
    let mark = |key: &str| {
        [&metadata.labels, &metadata.annotations].into_iter().find_map(|map| map.as_ref()?.get(key).cloned())
    };
    let namespace = spec.claim_ref.as_ref().and_then(|claim| claim.namespace.as_deref()).unwrap_or_default();
    InTree::of(spec).as_csi(&SourceOwner { name: metadata.name.as_deref()?, namespace, mark: &mark })
}

fn mode(mode: Option<&str>, counts_writers: bool) -> Mode {
    match mode.unwrap_or("ReadWriteOnce") {
        "ReadWriteOnce" if counts_writers => Mode::SingleNodeMultiWriter,
        "ReadWriteOncePod" if counts_writers => Mode::SingleNodeSingleWriter,
        "ReadWriteOnce" | "ReadWriteOncePod" => Mode::SingleNodeWriter,
        "ReadOnlyMany" => Mode::MultiNodeReaderOnly,
        "ReadWriteMany" => Mode::MultiNodeMultiWriter,
        _ => Mode::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn driver(spec: Value) -> CSIDriver {
        serde_json::from_value(json!({"metadata": {"name": "d"}, "spec": spec})).expect("a driver")
    }

    #[test]
    fn access_modes_are_those_that_the_driver_knows() {
        for (name, plain, counting) in [
            ("ReadWriteOnce", Mode::SingleNodeWriter, Mode::SingleNodeMultiWriter),
            ("ReadWriteOncePod", Mode::SingleNodeWriter, Mode::SingleNodeSingleWriter),
            ("ReadOnlyMany", Mode::MultiNodeReaderOnly, Mode::MultiNodeReaderOnly),
            ("ReadWriteMany", Mode::MultiNodeMultiWriter, Mode::MultiNodeMultiWriter),
        ] {
            assert_eq!((mode(Some(name), false), mode(Some(name), true)), (plain, counting), "{name}");
        }
        assert_eq!(mode(None, false), Mode::SingleNodeWriter);
    }

    #[test]
    fn drivers_say_which_volumes_they_are_for() {
        let persistent = CsiSource { driver: "d".into(), ..CsiSource::default() };
        let ephemeral = CsiSource { driver: "d".into(), is_ephemeral: true, ..CsiSource::default() };
        let both = driver(json!({"volumeLifecycleModes": ["Persistent", "Ephemeral"]}));
        let one = driver(json!({}));
        assert_eq!((persistent.check_lifecycle(None), persistent.check_lifecycle(Some(&one))), (Ok(()), Ok(())));
        assert_eq!((persistent.check_lifecycle(Some(&both)), ephemeral.check_lifecycle(Some(&both))), (Ok(()), Ok(())));
        for (object, expected) in [(None, "no CSIDriver object"), (Some(&one), "only supports [\"Persistent\"]")] {
            let refusal = ephemeral.check_lifecycle(object).expect_err("not supported").to_string();
            assert_eq!(refusal, format!("volume mode \"Ephemeral\" not supported by driver d ({expected})"));
        }
    }

    #[test]
    fn groups_get_volumes_by_the_drivers_policy() {
        let of = |policy: &str, fs_type: &str, mode: &str, read_only| {
            let source =
                CsiSource { fs_type: fs_type.into(), modes: vec![mode.into()], read_only, ..CsiSource::default() };
            source.is_for_group(Some(&driver(json!({"fsGroupPolicy": policy}))))
        };
        assert!(
            of("ReadWriteOnceWithFSType", "ext4", "ReadWriteOnce", false) && of("File", "", "ReadWriteMany", false)
        );
        assert!(of("ReadWriteOnceWithFSType", "ext4", "ReadWriteOncePod", false));
        assert!(CsiSource { fs_type: "ext4".into(), is_ephemeral: true, ..CsiSource::default() }.is_for_group(None));
        assert!(!of("ReadWriteOnceWithFSType", "", "ReadWriteOnce", false));
        assert!(!of("ReadWriteOnceWithFSType", "ext4", "ReadWriteMany", false));
        assert!(!of("None", "ext4", "ReadWriteOnce", false) && !of("File", "ext4", "ReadWriteOnce", true));
    }

    #[test]
    fn a_driver_learns_of_the_pod_if_it_asks() {
        let pod: Pod = serde_json::from_value(json!({"metadata": {"name": "p", "namespace": "n", "uid": "u"},
            "spec": {"containers": [], "serviceAccountName": "sa"}}))
        .expect("a pod");
        let source = CsiSource { attributes: BTreeMap::from([("a".into(), "b".into())]), ..CsiSource::default() };
        assert_eq!(source.context(None, &pod).len(), 1);
        let context = source.context(Some(&driver(json!({"podInfoOnMount": true}))), &pod);
        let get = |name: &str| context.get(&format!("csi.storage.k8s.io/{name}")).map(String::as_str);
        assert_eq!(
            (get("pod.uid"), get("serviceAccount.name"), get("ephemeral")),
            (Some("u"), Some("sa"), Some("false"))
        );
        assert_eq!(context.len(), 6);
    }
}
