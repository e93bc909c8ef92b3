//! A volume with its source, defined in the pod itself or through a claim.

use std::collections::BTreeSet;
use std::sync::Arc;

use apimachinery::node_selector::NodeSelector;
use k8s_openapi::api::core::v1::{
    HostPathVolumeSource, PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec, Pod, Volume, VolumeDevice,
    VolumeMount,
};
use kubelet_base::objects::ObjectError;
use kubelet_base::pod::PodExt as _;
use kubelet_base::pod::claim_of;

use super::SetUpContext;

/// A claim with its PersistentVolume.
#[derive(Clone, Debug)]
pub struct BoundClaim {
    pub claim: Arc<PersistentVolumeClaim>,
    pub volume: Arc<PersistentVolume>,
    pub read_only: bool,
}

/// A volume as plugins see it.
#[derive(Clone, Debug)]
pub struct VolumeSpec<'a> {
    pub volume: &'a Volume,
    pub persistent: Option<BoundClaim>,
}

static NO_SPEC: std::sync::LazyLock<PersistentVolumeSpec> = std::sync::LazyLock::new(PersistentVolumeSpec::default);

impl VolumeSpec<'_> {
    /// The name in paths and Events: that of the PersistentVolume or, without one, the pod's name for the volume.
    pub fn name(&self) -> &str {
        let persistent = self.persistent.as_ref().and_then(|p| p.volume.metadata.name.as_deref());
        persistent.unwrap_or(&self.volume.name)
    }

    pub fn persistent_spec(&self) -> Option<&PersistentVolumeSpec> {
        self.persistent.as_ref().map(|p| p.volume.spec.as_ref().unwrap_or(&NO_SPEC))
    }

    pub fn is_read_only(&self) -> bool {
        self.persistent.as_ref().is_some_and(|p| p.read_only)
    }

    /// Whether containers get the raw block device.
    pub fn is_device(&self) -> bool {
        self.persistent_spec().and_then(|spec| spec.volume_mode.as_deref()) == Some("Block")
    }

    pub fn host_path(&self) -> Option<&HostPathVolumeSource> {
        match self.persistent_spec() {
            Some(spec) => spec.host_path.as_ref(),
            None => self.volume.host_path.as_ref(),
        }
    }

    pub fn mount_options(&self) -> &[String] {
        self.persistent_spec().and_then(|spec| spec.mount_options.as_deref()).unwrap_or_default()
    }

    /// The type of the source, as named in the API.
    pub fn kind(&self) -> String {
        let tree = match self.persistent_spec() {
            Some(spec) => serde_json::to_value(spec),
            None => serde_json::to_value(self.volume),
        };
        let fields = tree.ok().and_then(|tree| tree.as_object().cloned()).unwrap_or_default();
        const OTHERS: [&str; 10] = [
            "accessModes",
            "capacity",
            "claimRef",
            "mountOptions",
            "name",
            "nodeAffinity",
            "persistentVolumeReclaimPolicy",
            "storageClassName",
            "volumeAttributesClassName",
            "volumeMode",
        ];
        fields.into_iter().map(|(name, _)| name).find(|name| !OTHERS.contains(&name.as_str())).unwrap_or_default()
    }

    /// Whether the PersistentVolume is accessible from a node with this name and these labels.
    pub fn is_reachable<'n>(&self, node: &'n str, label: &impl Fn(&str) -> Option<&'n str>) -> bool {
        let affinity = self.persistent_spec().and_then(|spec| spec.node_affinity.as_ref());
        let required = affinity.and_then(|affinity| serde_json::to_value(affinity.required.as_ref()?).ok());
        required.is_none_or(|required| NodeSelector::from_value(&required).matches(node, label))
    }
}

/// The names of the volumes that containers mount, and of those that they use as block devices.
#[derive(Debug, Default)]
pub struct VolumeUses {
    pub mounts: BTreeSet<String>,
    pub devices: BTreeSet<String>,
}

impl VolumeUses {
    pub fn of(pod: &Pod) -> Self {
        let mut uses = Self::default();
        for container in pod.all_containers() {
            uses.add(container.volume_mounts.as_deref(), container.volume_devices.as_deref());
        }
        for container in pod.ephemeral_containers() {
            uses.add(container.volume_mounts.as_deref(), container.volume_devices.as_deref());
        }
        uses
    }

    fn add(&mut self, mounts: Option<&[VolumeMount]>, devices: Option<&[VolumeDevice]>) {
        self.mounts.extend(mounts.into_iter().flatten().map(|mount| mount.name.clone()));
        self.devices.extend(devices.into_iter().flatten().map(|device| device.name.clone()));
    }

    pub fn contains(&self, volume: &str) -> bool {
        self.mounts.contains(volume) || self.devices.contains(volume)
    }
}

/// The reason why it is unknown what to mount for a volume. The messages are upstream's.
#[derive(Debug, thiserror::Error)]
pub enum ResolveError {
    #[error("error processing PVC {claim}: {source}")]
    Claim { claim: String, source: ClaimError },
    #[error("PVC {claim} was not created for pod {pod} (pod is not owner)")]
    NotOwned { claim: String, pod: String },
    #[error("volume {volume} has volumeMode {mode}, but is specified in {place}")]
    WrongMode { volume: String, mode: String, place: &'static str },
    #[error(
        "failed to get Plugin from volumeSpec for volume {volume:?} err=no volume plugin matched: this node cannot mount volumes of the type {kind}"
    )]
    NoPlugin { volume: String, kind: String },
}

/// The reason why a claim does not lead to a PersistentVolume.
#[derive(Debug, thiserror::Error)]
pub enum ClaimError {
    #[error("failed to fetch PVC from API server: {0}")]
    Claim(ObjectError),
    #[error("PVC is being deleted")]
    Deleting,
    #[error("PVC is not bound")]
    Unbound,
    #[error("PVC has empty pvc.Spec.VolumeName")]
    NoVolumeName,
    #[error("failed to fetch PV {name} from API server: {source}")]
    Volume { name: String, source: ObjectError },
    #[error("found PV object {0} but it has a nil pv.Spec.ClaimRef indicating it is not yet bound to the claim")]
    VolumeUnbound(String),
    #[error("found PV object {volume} but its pv.Spec.ClaimRef.UID {found} does not point to claim.UID {claim}")]
    VolumeOfOther { volume: String, found: String, claim: String },
}

/// Follows the volume's claim, if it has one, to the PersistentVolume.
pub async fn resolve<'a>(
    context: &SetUpContext<'_>,
    uses: &VolumeUses,
    volume: &'a Volume,
) -> Result<VolumeSpec<'a>, ResolveError> {
    let Some(name) = claim_of(context.pod, volume) else { return Ok(VolumeSpec { volume, persistent: None }) };
    let namespace = context.pod.namespace();
    let full_name = format!("{namespace}/{name}");
    let wrong = |source| ResolveError::Claim { claim: full_name.clone(), source };
    let found = context.objects.claim(namespace, &name).await;
    let claim = found.map_err(|error| wrong(ClaimError::Claim(error)))?;
    let bound = bound_volume(&claim).map_err(wrong)?;
    if volume.persistent_volume_claim.is_none() && !is_owned_by(&claim, context.pod) {
        let pod = format!("{namespace}/{}", context.pod.name());
        return Err(ResolveError::NotOwned { claim: full_name, pod });
    }
    let found = context.objects.persistent_volume(bound).await;
    let object = found.map_err(|source| wrong(ClaimError::Volume { name: bound.to_owned(), source }))?;
    check_claim(&object, bound, claim.metadata.uid.as_deref().unwrap_or_default()).map_err(wrong)?;
    let mode = object.spec.as_ref().and_then(|spec| spec.volume_mode.clone());
    check_mode(&volume.name, mode.as_deref().unwrap_or("Filesystem"), uses)?;
    let read_only = volume.persistent_volume_claim.as_ref().and_then(|source| source.read_only).unwrap_or(false);
    Ok(VolumeSpec { volume, persistent: Some(BoundClaim { claim, volume: object, read_only }) })
}

/// The PersistentVolume that a claim is bound to.
fn bound_volume(claim: &PersistentVolumeClaim) -> Result<&str, ClaimError> {
    const PROTECTION: &str = "kubernetes.io/pvc-protection";
    let is_protected = claim.metadata.finalizers.iter().flatten().any(|finalizer| finalizer == PROTECTION);
    if claim.metadata.deletion_timestamp.is_some() && !is_protected {
        return Err(ClaimError::Deleting);
    }
    if claim.status.as_ref().and_then(|status| status.phase.as_deref()) != Some("Bound") {
        return Err(ClaimError::Unbound);
    }
    let volume = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref());
    volume.filter(|name| !name.is_empty()).ok_or(ClaimError::NoVolumeName)
}

fn is_owned_by(claim: &PersistentVolumeClaim, pod: &Pod) -> bool {
    let owners = claim.metadata.owner_references.iter().flatten();
    owners.into_iter().any(|owner| owner.controller == Some(true) && owner.uid == pod.uid())
}

fn check_claim(volume: &PersistentVolume, name: &str, claim: &str) -> Result<(), ClaimError> {
    let Some(reference) = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref()) else {
        return Err(ClaimError::VolumeUnbound(name.to_owned()));
    };
    let found = reference.uid.clone().unwrap_or_default();
    if found == claim {
        return Ok(());
    }
    Err(ClaimError::VolumeOfOther { volume: name.to_owned(), found, claim: claim.to_owned() })
}

fn check_mode(volume: &str, mode: &str, uses: &VolumeUses) -> Result<(), ResolveError> {
    for (names, fits, place) in
        [(&uses.mounts, "Filesystem", "volumeMounts"), (&uses.devices, "Block", "volumeDevices")]
    {
        if names.contains(volume) && mode != fits {
            return Err(ResolveError::WrongMode { volume: volume.to_owned(), mode: mode.to_owned(), place });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_a_bound_claim_leads_to_a_volume() {
        let cases = [
            (json!({"spec": {"volumeName": "pv"}, "status": {"phase": "Bound"}}), Ok("pv")),
            (json!({"spec": {"volumeName": "pv"}, "status": {"phase": "Pending"}}), Err("PVC is not bound")),
            (json!({"spec": {"volumeName": "pv"}, "status": {"phase": "Lost"}}), Err("PVC is not bound")),
            (json!({"spec": {}, "status": {"phase": "Bound"}}), Err("PVC has empty pvc.Spec.VolumeName")),
            (json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}), Err("PVC is being deleted")),
            (
                json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z",
                    "finalizers": ["kubernetes.io/pvc-protection"]},
                    "spec": {"volumeName": "pv"}, "status": {"phase": "Bound"}}),
                Ok("pv"),
            ),
        ];
        for (claim, expected) in cases {
            let parsed: PersistentVolumeClaim = serde_json::from_value(claim.clone()).expect("a claim");
            assert_eq!(
                bound_volume(&parsed).map_err(|error| error.to_string()),
                expected.map_err(str::to_owned),
                "{claim}"
            );
        }
    }

    #[test]
    fn a_volume_belongs_to_its_claim_alone() {
        let check = |claim_ref: Value| {
            let volume = serde_json::from_value(json!({"spec": {"claimRef": claim_ref}})).expect("a volume");
            check_claim(&volume, "pv", "u1").map_err(|error| error.to_string())
        };
        assert_eq!(check(json!({"uid": "u1"})), Ok(()));
        let other = "found PV object pv but its pv.Spec.ClaimRef.UID u2 does not point to claim.UID u1";
        assert_eq!(check(json!({"uid": "u2"})), Err(other.to_owned()));
        assert!(check(Value::Null).is_err_and(|why| why.contains("nil pv.Spec.ClaimRef")));
    }

    #[test]
    fn modes_fit_their_use() {
        let pod = json!({"spec": {"containers": [{"name": "a", "volumeMounts": [{"name": "m", "mountPath": "/m"}],
            "volumeDevices": [{"name": "d", "devicePath": "/d"}]}],
            "ephemeralContainers": [{"name": "e", "volumeMounts": [{"name": "late", "mountPath": "/m"}]}]}});
        let uses = VolumeUses::of(&serde_json::from_value(pod).expect("a pod"));
        assert!(uses.contains("m") && uses.contains("d") && uses.contains("late") && !uses.contains("x"));
        let check_mode =
            |volume: &str, mode: &str| super::check_mode(volume, mode, &uses).map_err(|error| error.to_string());
        assert_eq!((check_mode("m", "Filesystem"), check_mode("d", "Block")), (Ok(()), Ok(())));
        let wrong = "volume m has volumeMode Block, but is specified in volumeMounts";
        assert_eq!(check_mode("m", "Block"), Err(wrong.to_owned()));
        let wrong = "volume d has volumeMode Filesystem, but is specified in volumeDevices";
        assert_eq!(check_mode("d", "Filesystem"), Err(wrong.to_owned()));
    }

    #[test]
    fn sources_are_found_on_either_side() {
        let volume: Volume =
            serde_json::from_value(json!({"name": "v", "persistentVolumeClaim": {"claimName": "c"}})).expect("one");
        let object = json!({"metadata": {"name": "pv"}, "spec": {"hostPath": {"path": "/x"}, "mountOptions": ["ro"],
            "capacity": {"storage": "1Gi"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [
                {"matchExpressions": [{"key": "host", "operator": "In", "values": ["a"]}]}]}}}});
        let object = Arc::new(serde_json::from_value(object).expect("a volume"));
        let persistent = Some(BoundClaim { claim: Arc::default(), volume: object, read_only: true });
        let spec = VolumeSpec { volume: &volume, persistent };
        assert_eq!((spec.name(), spec.kind().as_str(), spec.is_read_only()), ("pv", "hostPath", true));
        assert_eq!((spec.host_path().map(|source| source.path.as_str()), spec.mount_options().len()), (Some("/x"), 1));
        let on = |host: &'static str| spec.is_reachable("n", &|key| (key == "host").then_some(host));
        assert!(on("a") && !on("b"));
        let inline: Volume = serde_json::from_value(json!({"name": "v", "iscsi": {"targetPortal": "x", "iqn": "y",
            "lun": 0}}))
        .expect("one");
        let spec = VolumeSpec { volume: &inline, persistent: None };
        assert_eq!((spec.name(), spec.kind().as_str(), spec.is_read_only()), ("v", "iscsi", false));
        assert!(spec.is_reachable("n", &|_| None));
    }
}
