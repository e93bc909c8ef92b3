//! The matching rules: capacity, smallest fit, modes, classes, selectors and volumes reserved for a claim.
//! See <https://kubernetes.io/docs/concepts/storage/persistent-volumes/>.

use std::fmt;
use std::sync::Arc;

use compact_str::CompactString;

use crate::claim::Claim;
use crate::volume::Volume;

/// Why a claim cannot have the volume that it requests by name, in upstream's words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VolumeMismatch {
    Deleting(String),
    TooSmall,
    Class,
    AttributesClass,
    VolumeMode,
    AccessMode,
}

impl fmt::Display for VolumeMismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Deleting(name) => write!(f, "the volume is marked for deletion {name:?}"),
            Self::TooSmall => f.write_str("requested PV is too small"),
            Self::Class => f.write_str("storageClassName does not match"),
            Self::AttributesClass => f.write_str("volumeAttributesClassName does not match"),
            Self::VolumeMode => f.write_str("incompatible volumeMode"),
            Self::AccessMode => f.write_str("incompatible accessMode"),
        }
    }
}

/// Checks whether a free volume may be bound to the claim that requests it by name.
pub fn satisfies(volume: &Volume, claim: &Claim) -> Result<(), VolumeMismatch> {
    let faults = [
        (volume.is_deleting, VolumeMismatch::Deleting(volume.name.to_string())),
        (volume.bytes.unwrap_or(0) < claim.request, VolumeMismatch::TooSmall),
        (volume.class != claim.class_name(), VolumeMismatch::Class),
        (volume.attributes_class != claim.attributes_class, VolumeMismatch::AttributesClass),
        (volume.is_block != claim.is_block, VolumeMismatch::VolumeMode),
        (!volume.modes.contains(claim.modes), VolumeMismatch::AccessMode),
    ];
    faults.into_iter().find(|(is_fault, _)| *is_fault).map_or(Ok(()), |(_, fault)| Err(fault))
}

/// Requirements that also apply to volumes reserved for the claim.
pub(crate) fn can_hold(volume: &Volume, claim: &Claim) -> bool {
    volume.bytes.unwrap_or(0) >= claim.request
        && volume.is_block == claim.is_block
        && volume.attributes_class == claim.attributes_class
        && !volume.is_deleting
}

/// Whether any claim like this one may have the volume.
pub(crate) fn is_on_offer(volume: &Volume, claim: &Claim) -> bool {
    volume.is_free()
        && volume.class == claim.class_name()
        && volume.modes.contains(claim.modes)
        && claim.selector.as_ref().is_none_or(|selector| selector.matches(&|key| volume.label(key)))
}

/// Whether the volume waits for this claim, and suits it.
pub(crate) fn is_reserved_for(volume: &Volume, claim: &Claim) -> bool {
    volume.is_bound_to(claim) && can_hold(volume, claim) && volume.modes.contains(claim.modes)
}

/// Sorts first the volume that claims get first.
pub(crate) type VolumePreference = (u32, Option<i64>, CompactString);

pub(crate) fn preference(volume: &Volume) -> VolumePreference {
    (volume.modes.count(), volume.bytes, volume.name.clone())
}

/// The volumes that the scheduler may choose from for one claim. Created once per pod and queried for each node.
#[derive(Clone, Debug, Default)]
pub struct VolumeCandidates {
    /// A volume reserved for the claim, which excludes all others.
    kept: Option<Arc<Volume>>,
    /// Smallest first.
    free: Vec<Arc<Volume>>,
}

impl VolumeCandidates {
    pub fn new<'a>(claim: &Claim, volumes: impl Iterator<Item = &'a Arc<Volume>>) -> Self {
        let mut found = Self::default();
        for volume in volumes.filter(|volume| can_hold(volume, claim)) {
            if volume.is_bound_to(claim) && volume.class == claim.class_name() {
                found.kept = Some(volume.clone());
            } else if is_on_offer(volume, claim) {
                found.free.push(volume.clone());
            }
        }
        found.free.sort_by(|a, b| (a.bytes, &a.name).cmp(&(b.bytes, &b.name)));
        found
    }

    /// The volume for a node with this name and these labels, excluding those for which `is_taken` returns true.
    pub fn on_node<'a>(
        &self,
        node: &'a str,
        label: &impl Fn(&str) -> Option<&'a str>,
        is_taken: impl Fn(&Volume) -> bool,
    ) -> Option<&Arc<Volume>> {
        let mut choice = if self.kept.is_some() { self.kept.as_slice() } else { &self.free }.iter();
        choice.find(|volume| !is_taken(volume) && volume.is_reachable(node, label))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn merge(into: &mut Value, from: Value) {
        match (into, from) {
            (Value::Object(into), Value::Object(from)) => {
                from.into_iter().for_each(|(key, value)| merge(into.entry(key).or_insert(Value::Null), value));
            }
            (into, from) => *into = from,
        }
    }

    fn volume(name: &str, size: &str, more: Value) -> Arc<Volume> {
        let mut volume = json!({
            "metadata": { "name": name, "labels": { "disk": name } },
            "spec": { "capacity": { "storage": size }, "accessModes": ["ReadWriteOnce"], "storageClassName": "slow" },
            "status": { "phase": "Available" },
        });
        merge(&mut volume, more);
        Arc::new(serde_json::from_value(volume).unwrap())
    }

    fn claim(more: Value) -> Claim {
        let mut claim = json!({
            "metadata": { "namespace": "ns", "name": "c", "uid": "1" },
            "spec": { "resources": { "requests": { "storage": "10Gi" } }, "accessModes": ["ReadWriteOnce"], "storageClassName": "slow" },
        });
        merge(&mut claim, more);
        serde_json::from_value(claim).unwrap()
    }

    fn kept_for(name: &str, uid: &str) -> Value {
        json!({ "spec": { "claimRef": { "namespace": "ns", "name": name, "uid": uid } } })
    }

    fn spec(spec: Value) -> Value {
        json!({ "spec": spec })
    }

    /// Expected results are those of upstream's `FindMatchingVolume` and its index of access modes.
    #[test]
    fn the_controllers_choice() {
        let both =
            || vec![volume("a", "20Gi", json!({})), volume("b", "15Gi", json!({})), volume("s", "5Gi", json!({}))];
        let only = |more: Value| vec![volume("x", "20Gi", more)];
        let plus = |more: Value| [both(), only(more)].concat();
        let none = json!({});
        for (case, claim_more, volumes, delayed, expected) in [
            ("the smallest that is large enough", none.clone(), both(), false, Some("b")),
            (
                "exactly as large",
                spec(json!({ "resources": { "requests": { "storage": "20Gi" } } })),
                both(),
                false,
                Some("a"),
            ),
            (
                "too large a wish",
                spec(json!({ "resources": { "requests": { "storage": "21Gi" } } })),
                both(),
                false,
                None,
            ),
            ("left to the scheduler", none.clone(), both(), true, None),
            ("kept by name", none.clone(), plus(kept_for("c", "")), false, Some("x")),
            ("kept by name and UID, also when delayed", none.clone(), plus(kept_for("c", "1")), true, Some("x")),
            ("of an earlier claim of that name", none.clone(), only(kept_for("c", "0")), false, None),
            ("another's", none.clone(), only(kept_for("d", "")), false, None),
            ("kept, but too small", none.clone(), vec![volume("x", "5Gi", kept_for("c", ""))], false, None),
            (
                "kept, of another class",
                spec(json!({ "storageClassName": "fast" })),
                only(kept_for("c", "")),
                false,
                Some("x"),
            ),
            ("another class", spec(json!({ "storageClassName": "fast" })), both(), false, None),
            ("no class", spec(json!({ "storageClassName": "" })), both(), false, None),
            (
                "the old annotation counts more",
                json!({ "metadata": { "annotations": { "volume.beta.kubernetes.io/storage-class": "slow" } }, "spec": { "storageClassName": "fast" } }),
                both(),
                false,
                Some("b"),
            ),
            (
                "more modes than asked for",
                none.clone(),
                only(spec(json!({ "accessModes": ["ReadWriteOnce", "ReadOnlyMany"] }))),
                false,
                Some("x"),
            ),
            (
                "fewer modes go before a smaller size",
                none.clone(),
                vec![
                    volume("a", "20Gi", none.clone()),
                    volume("x", "11Gi", spec(json!({ "accessModes": ["ReadWriteOnce", "ReadOnlyMany"] }))),
                ],
                false,
                Some("a"),
            ),
            ("a mode that no volume has", spec(json!({ "accessModes": ["ReadWriteMany"] })), both(), false, None),
            ("a device for files", none.clone(), only(spec(json!({ "volumeMode": "Block" }))), false, None),
            ("files for a device", spec(json!({ "volumeMode": "Block" })), both(), false, None),
            (
                "a device",
                spec(json!({ "volumeMode": "Block" })),
                only(spec(json!({ "volumeMode": "Block" }))),
                false,
                Some("x"),
            ),
            ("by label", spec(json!({ "selector": { "matchLabels": { "disk": "a" } } })), both(), false, Some("a")),
            (
                "by a label that none has",
                spec(json!({ "selector": { "matchLabels": { "disk": "z" } } })),
                both(),
                false,
                None,
            ),
            ("other attributes", spec(json!({ "volumeAttributesClassName": "gold" })), both(), false, None),
            (
                "the same attributes",
                spec(json!({ "volumeAttributesClassName": "gold" })),
                only(spec(json!({ "volumeAttributesClassName": "gold" }))),
                false,
                Some("x"),
            ),
            (
                "on its way out",
                none.clone(),
                only(json!({ "metadata": { "deletionTimestamp": "2026-01-01T00:00:00Z" } })),
                false,
                None,
            ),
            ("not yet on offer", none.clone(), only(json!({ "status": { "phase": "Pending" } })), false, None),
            ("released", none, only(json!({ "status": { "phase": "Released" } })), false, None),
        ] {
            let mut index = crate::VolumeIndex::default();
            volumes.into_iter().for_each(|volume| index.set(volume));
            let found = index.best_for(&claim(claim_more), delayed);
            assert_eq!(found.map(|volume| volume.name.as_str()), expected, "{case}");
        }
    }

    #[test]
    fn the_schedulers_choice_is_reachable() {
        let on = |node: &str, more: Value| {
            let term = json!({ "matchExpressions": [{ "key": "host", "operator": "In", "values": [node] }] });
            let mut volume = spec(json!({ "nodeAffinity": { "required": { "nodeSelectorTerms": [term] } } }));
            merge(&mut volume, more);
            volume
        };
        let label = |key: &str| (key == "host").then_some("n");
        let choose = |volumes: &[Arc<Volume>], taken: &str| {
            let candidates = VolumeCandidates::new(&claim(json!({})), volumes.iter());
            let found = candidates.on_node("n", &label, |volume| volume.name == taken);
            found.map(|volume| volume.name.to_string())
        };
        let here = volume("here", "20Gi", on("n", json!({})));
        let there = volume("there", "10Gi", on("m", json!({})));
        let anywhere = volume("anywhere", "30Gi", json!({}));
        let volumes = [here, there, anywhere];
        assert_eq!(choose(&volumes, "").as_deref(), Some("here"));
        assert_eq!(choose(&volumes, "here").as_deref(), Some("anywhere"));
        assert_eq!(choose(&volumes[..2], "here"), None);
        let kept = volume("kept", "40Gi", on("m", kept_for("c", "")));
        assert_eq!(choose(&[kept, volumes[0].clone()], ""), None, "the reserved volume is on another node");
    }

    #[test]
    fn a_volume_asked_for_by_name_has_to_do() {
        let block = || spec(json!({ "volumeMode": "Block" }));
        for (volume, more, expected) in [
            (volume("v", "10Gi", json!({})), json!({}), None),
            (volume("v", "1Gi", json!({})), json!({}), Some("requested PV is too small")),
            (
                volume("v", "10Gi", spec(json!({ "storageClassName": "" }))),
                json!({}),
                Some("storageClassName does not match"),
            ),
            (volume("v", "10Gi", block()), json!({}), Some("incompatible volumeMode")),
            (volume("v", "10Gi", block()), block(), None),
            (
                volume("v", "10Gi", spec(json!({ "accessModes": ["ReadOnlyMany"] }))),
                json!({}),
                Some("incompatible accessMode"),
            ),
            (
                volume("v", "10Gi", json!({})),
                spec(json!({ "volumeAttributesClassName": "gold" })),
                Some("volumeAttributesClassName does not match"),
            ),
            (
                volume("v", "10Gi", json!({ "metadata": { "deletionTimestamp": "2026-01-01T00:00:00Z" } })),
                json!({}),
                Some(r#"the volume is marked for deletion "v""#),
            ),
        ] {
            let outcome = satisfies(&volume, &claim(more)).err().map(|fault| fault.to_string());
            assert_eq!(outcome.as_deref(), expected);
        }
    }

    #[test]
    fn is_slim() {
        // Without heap data: names, a selector, a node affinity.
        assert!(size_of::<Volume>() <= 256, "{}", size_of::<Volume>());
        assert!(size_of::<Claim>() <= 392, "{}", size_of::<Claim>());
    }
}
