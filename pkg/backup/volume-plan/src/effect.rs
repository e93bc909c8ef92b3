//! The changes that a plan asks for.

use std::time::Duration;

use client::{EventType, ObjectReference};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use volume_api::files::RepositoryName;
use volume_api::job::Task;
use volume_api::location::VolumeLocation;
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::{OperationStatus, VolumeOperation};

use crate::facts::PodFacts;

/// The caller carries out a list in order, stops at the first failure, and then asks the plan again. A crash may come between
/// any two effects.
#[derive(Clone, Debug)]
pub enum Effect {
    Job(Box<PlannedJob>),
    /// Creates an object that has no resource version. Otherwise fails if the object has changed.
    WriteVolume(Box<LocalVolume>),
    /// The same for a claim.
    WriteClaim(Box<PersistentVolumeClaim>),
    /// The status of the operation that the plan was asked about.
    WriteStatus(Box<OperationStatus>),
    /// Like [`Self::WriteVolume`].
    WriteOperation(Box<VolumeOperation>),
    DeleteOperation(Box<VolumeOperation>),
    DeletePod(PodFacts),
    /// Deletes a pod without its kubelet, because its machine is off.
    RemovePod(PodFacts),
    Event {
        subject: Box<ObjectReference>,
        kind: EventType,
        reason: &'static str,
        text: String,
    },
    /// Asks again after this time, even if nothing changes.
    Wait(Duration),
}

#[derive(Clone, Debug)]
pub struct PlannedJob {
    pub volume: LocalVolume,
    pub node: String,
    pub task: Task,
    pub files: JobFiles,
    /// The job waits for the end of the volume's pods. A scheduler with an old cache may bind further ones, so the caller keeps
    /// deleting them.
    pub deletes_pods: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobFiles {
    None,
    /// The caller adds the password to the task.
    Backup(RepositoryName),
    /// The volume's repository on this node.
    Node(String),
    /// The standby copy of any volume on this node.
    Standby(String, VolumeLocation),
}

impl PlannedJob {
    pub(crate) fn new(volume: &LocalVolume, node: &str, task: Task) -> Self {
        Self { volume: volume.clone(), node: node.to_owned(), task, files: JobFiles::None, deletes_pods: false }
    }
}

impl Effect {
    pub(crate) fn job(volume: &LocalVolume, node: &str, task: Task) -> Self {
        Self::Job(Box::new(PlannedJob::new(volume, node, task)))
    }

    pub(crate) fn change(volume: &LocalVolume, change: impl FnOnce(&mut LocalVolume)) -> Self {
        let mut volume = Box::new(volume.clone());
        change(&mut volume);
        Self::WriteVolume(volume)
    }

    pub(crate) fn warning(volume: &LocalVolume, reason: &'static str, text: String) -> Self {
        Self::Event { subject: Box::new(volume.event_subject()), kind: EventType::Warning, reason, text }
    }
}
