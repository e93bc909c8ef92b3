//! The things that a recovery would not bring back, and the remedy for each.

use client::ObjectKey;
use jiff::Timestamp;
use serde::Serialize;
use volume_api::volume::HOSTNAME;
use workload_needs::NodeNeed;

use crate::claims::{DataPlace, VolumeData};
use crate::inner_bucket::InnerBucket;
use crate::workload::WorkloadName;

const OWN_TOOLS: &str =
    "Back it up with the tools of that storage. A recovered cluster uses it again if it still exists.";
const USE_A_CLAIM: &str = "Move the data to a PVC of the class local-path, or back it up yourself.";

/// Lost data comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum GapKind {
    Claim,
    ReleasedVolume,
    HostPath,
    RemoteVolume,
    MissingObject,
    Unsaved,
    PodWithoutController,
    Image,
    Node,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CoverageGap {
    pub kind: GapKind,
    /// Such as a claim, a path or an image.
    pub subject: String,
    /// Those that need it.
    pub workloads: Vec<WorkloadName>,
    pub message: String,
    pub remedy: String,
}

impl CoverageGap {
    fn new(kind: GapKind, subject: &str, message: String, remedy: &str) -> Self {
        Self { kind, subject: subject.to_owned(), workloads: Vec::new(), message, remedy: remedy.to_owned() }
    }

    pub(crate) fn of_volume(volume: &VolumeData) -> Self {
        let claim = volume.claim_name();
        if volume.is_released {
            let name = &volume.name;
            let message = format!("the volume {name} keeps the data of the deleted PVC {claim}, and has no backup");
            let remedy = format!("Bind it to a PVC again, or give it up: `coracle kubectl delete pv {name}`.");
            return Self::new(GapKind::ReleasedVolume, name, message, &remedy);
        }

        if volume.backups_have_stopped {
            let message = format!("the data of the PVC {claim} gets no more backups");
            return Self::new(GapKind::Claim, &claim, message, "`coracle backup setup` turns them on again.");
        }

        let (why, remedy) = match &volume.place {
            DataPlace::Local => (String::new(), "`coracle backup now` takes one, or says why it cannot.".to_owned()),
            DataPlace::Bucket => (": it holds the bucket itself".to_owned(), InnerBucket::REMEDY.to_owned()),
            DataPlace::OtherPath(obstacle) => (
                format!(": {obstacle}"),
                format!("To cover it: {}.", obstacle.remedy(&ObjectKey::new(&volume.namespace, &volume.claim))),
            ),
            DataPlace::Remote(storage) => (format!(": it is on {storage}"), OWN_TOOLS.to_owned()),
        };
        Self::new(GapKind::Claim, &claim, format!("the data of the PVC {claim} has no backup{why}"), &remedy)
    }

    pub(crate) fn of_host_path(path: &str) -> Self {
        Self::new(GapKind::HostPath, path, format!("the host path {path} has no backup"), USE_A_CLAIM)
    }

    pub(crate) fn of_remote_volume(storage: &str) -> Self {
        Self::new(GapKind::RemoteVolume, storage, format!("the data on {storage} has no backup"), OWN_TOOLS)
    }

    pub(crate) fn of_missing_object(namespace: &str, (resource, name): &(&str, String)) -> Self {
        let subject = format!("{} {namespace}/{name}", resource.trim_end_matches('s'));
        let remedy = format!("Create it again, or look for it with `coracle recover -n {namespace} --dry-run`.");
        Self::new(GapKind::MissingObject, &subject, format!("the {subject} is deleted, so no new pod starts"), &remedy)
    }

    pub(crate) fn of_unsaved() -> Self {
        let message = "the bucket lacks the objects that are newer than its last snapshot".to_owned();
        let remedy = "Run `coracle backup now`. After `coracle backup setup`, each change is saved within seconds.";
        Self::new(GapKind::Unsaved, "", message, remedy)
    }

    /// A PVC that a state lacks, although it has a later backup.
    pub fn of_later_backup(claim: &ObjectKey, time: Timestamp, is_deleted: bool) -> Self {
        let time = apimachinery::time::format(time);
        let end = if is_deleted { ", from its deletion" } else { "" };
        let message = format!("that state lacks the PVC {claim}, which has a later backup of {time}{end}");
        let remedy = format!("After the recovery, `coracle recover -n {}` brings it back.", claim.namespace);
        Self::new(GapKind::Unsaved, &claim.to_string(), message, &remedy)
    }

    pub(crate) fn of_lone_pod(is_static: bool) -> Self {
        let (subject, message) = if is_static {
            ("static", "the manifest of a static pod is only on its node")
        } else {
            ("", "a pod without a controller ends with its node")
        };
        let remedy = "Run it as a Deployment or a StatefulSet, or keep its manifest to create it again.";
        Self::new(GapKind::PodWithoutController, subject, message.to_owned(), remedy)
    }

    pub(crate) fn of_image(image: &str) -> Self {
        let remedy = "Let the pods pull it from a registry, or keep its archive for `coracle image import FILE`.";
        Self::new(GapKind::Image, image, format!("only nodes have the image {image}"), remedy)
    }

    pub(crate) fn of_node(need: &NodeNeed) -> Self {
        let value = need.values.first().map_or("VALUE", String::as_str);
        if need.key == HOSTNAME {
            let message = format!("a new machine lacks the name {value}");
            let remedy = format!("Give it `node-name: {value}` before it starts, or let the pods run on any node.");
            return Self::new(GapKind::Node, value, message, &remedy);
        }

        let label = format!("{}={value}", need.key);
        let remedy = format!("After a recovery, run `coracle kubectl label node NODE {label}`.");
        Self::new(GapKind::Node, &label, format!("a new machine lacks the label {label}"), &remedy)
    }
}
