//! The reasons why an operation does not begin.

use std::fmt;

use client::ObjectKey;
use volume_api::data_report::{cancel_command, choice, list_command};
use workload_needs::{Storage, UserName};

/// The texts name only the flags of `coracle recover`. The fields of a VolumeOperation have the same names.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("there is no PVC {0}; -n names its namespace")]
    NoClaim(ObjectKey),
    #[error("the PVC {0} has no volume yet")]
    NoVolume(ObjectKey),
    #[error("the claim {0} names the volume {1}, which belongs to another claim")]
    ForeignVolume(ObjectKey, String),
    #[error("the volume of the PVC {0} is not a directory of the provisioner {provisioner}", provisioner = volume_binding::LOCAL_PATH)]
    NotLocal(ObjectKey),
    #[error("{0} has a hand-written volume, which stays on {1} unless that node is lost")]
    HandWritten(ObjectKey, String),
    #[error("the deleted PVC {0} is still getting its last backup; try again, or see `coracle status`")]
    LastBackupPending(ObjectKey),
    #[error("the PVC {0} is being deleted; wait until it is gone")]
    Deleting(ObjectKey),
    #[error("--as: the PVC {0} exists; choose another name")]
    NameTaken(ObjectKey),
    #[error("{0} is an ephemeral volume, which ends with its pod")]
    Ephemeral(ObjectKey),
    #[error("the operation {1} on {0} is under way; wait for it, or run `{cancel}`", cancel = cancel_command(&.0.namespace))]
    Busy(ObjectKey, String),
    #[error("{0}")]
    Shared(Box<SharedDirectory>),
    #[error("the volumes {0} and {1} would share a directory on {2}; `coracle recover` with --node takes another node")]
    PathTaken(String, String, String),
    #[error("no controller would replace the pod {0}; delete it first")]
    BarePod(ObjectKey),
    #[error("the pod {0} may still run on {1}; once that is surely off, give --machine-is-off")]
    MayStillRun(ObjectKey, String),

    #[error("there is no node {0}")]
    NoNode(String),
    #[error("node {0} is lost")]
    NodeLost(String),
    #[error("node {0} has not reported its volumes")]
    NodeSilent(String),
    #[error("node {0} runs another kubelet than Coracle's, which cannot copy volumes")]
    OtherKubelet(String),
    #[error("node {1} does not suit {0}: {2}")]
    Misfit(ObjectKey, String, String),
    #[error("no ready node suits {0}")]
    NoFit(ObjectKey),
    #[error("no other node can take the copy; add one that its class allows, or bring a lost one back")]
    NoStandbyNode,
    #[error("the annotation coracle.io/standby-node names no node: {0:?}")]
    NoChosenNode(String),

    #[error("the controller is still comparing {0} with the disks")]
    Unsettled(ObjectKey),
    #[error("node {1} of {0} is lost; if it stays off, run `coracle recover --machine-is-off`")]
    SourceLost(ObjectKey, String),
    #[error("node {1} of {0} is lost, and may return with newer data; if it stays off, give --machine-is-off")]
    MayReturn(ObjectKey, String),
    #[error(
        "node {1} of {0} is not lost yet, and has the data; wait a few seconds if it has just failed, or use `coracle volume move`"
    )]
    NotLost(ObjectKey, String),
    #[error("the data of {0} is missing on {1}; `coracle recover` takes its newest copy")]
    Missing(ObjectKey, String),
    #[error("the directory of {0} has gone back to older data; `coracle recover` takes the newer data")]
    WentBack(ObjectKey),
    #[error("{0} has two versions; {remedy}", remedy = choice(.0))]
    Doubled(ObjectKey),
    #[error(
        "node {1} has an earlier directory of {0}, which may be newer than the backup; {remedy}", remedy = choice(.0)
    )]
    EarlierDirectory(ObjectKey, String),
    #[error("node {node} has another volume of {claim}, {volume}, which may be newer; {}", choice(.claim))]
    ForgottenVolume { claim: ObjectKey, node: String, volume: String },
    #[error("node {1} has no version of {0} to choose; {remedy}", remedy = choice(.0))]
    NoDirectory(ObjectKey, String),
    #[error("{0} has no version {1:?} among its backups or on a node that answers; see `{list}`", list = list_command(.0))]
    NoVersion(ObjectKey, String),
    #[error(
        "the pod also needs {0}, which has no version of that instant and is not on {1}; restore each PVC by itself"
    )]
    PartnerWithoutVersion(ObjectKey, String),
    #[error("{0} has no standby copy; `coracle recover` takes a backup")]
    NoStandby(ObjectKey),
    #[error(
        "the pod also needs {0}, which has no standby copy on {1}; `coracle recover` takes the newest source of each PVC"
    )]
    PartnerWithoutStandby(ObjectKey, String),
    #[error("the standby copy of {0} on {1} is newer than the backup; `coracle recover` takes that; {remedy}", remedy = choice(.0))]
    NewerStandby(ObjectKey, String),
    #[error("the newest copy of {0} is on {1}, which is out of reach; bring that node back, or delete its Node")]
    CopyOutOfReach(ObjectKey, String),

    #[error("{0} has no backup; see `coracle backup ls`")]
    NoBackup(ObjectKey),
    #[error(
        "node {1} has the data of {0}, but no backup describes the PVC; create the PVC without its pod, and repeat this"
    )]
    Undescribed(ObjectKey, String),
    #[error("{0} has no backup up to that time; see `coracle backup ls`")]
    NoBackupInTime(ObjectKey),
    #[error("{0} has no such backup of a volume {1}; see `coracle backup ls`")]
    NoBackupOfVolume(ObjectKey, String),
    #[error("the backups of {0} cannot be read: {1}")]
    Unreadable(ObjectKey, String),
    #[error(
        "{0} began empty in place of its earlier volume {1}, and has data of its own by now; `coracle status` says how to get the earlier data back"
    )]
    BeganBlank(ObjectKey, String),
    #[error(
        "the retained volume {1} has newer data of {0} than its backup; {remedy}", remedy = choice(.0)
    )]
    Retained(ObjectKey, String),
    #[error(
        "{0} has data of a later instant than the backup of {1}, and they share a pod; to take it back too, {remedy}", remedy = choice(.0)
    )]
    Split(ObjectKey, ObjectKey),
    #[error(
        "{0} has data of a later instant than the standby copy of {1}, and they share a pod; to take it back too, {remedy}", remedy = choice(.0)
    )]
    SplitStandby(ObjectKey, ObjectKey),
}

impl Refusal {
    /// Whether the cause usually passes within seconds.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::NodeSilent(_) | Self::Unsettled(_) | Self::LastBackupPending(_))
    }
}

/// The directory of a PVC, and another user of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedDirectory {
    pub claim: ObjectKey,
    pub path: String,
    pub node: String,
    pub user: UserName,
    /// The other user's volume.
    pub storage: Storage,
    pub is_move: bool,
}

impl fmt::Display for SharedDirectory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { claim, path, node, user, storage, is_move } = self;
        write!(
            f,
            "{claim} shares its directory {path} on {node} with {user}, which uses {storage} and would lose its files there; "
        )?;
        match user {
            UserName::Volume { name, claim: None } => write!(f, "run `kubectl delete pv {name}` if nobody needs it")?,
            UserName::Volume { .. } => write!(f, "give that PVC a directory of its own")?,
            UserName::Workload { .. } => write!(f, "remove that mount, or tie those pods to another node")?,
        }
        if !is_move {
            let ObjectKey { namespace, name } = claim;
            write!(f, ", or restore into a new PVC with `coracle recover -n {namespace} pvc/{name} --as {name}-old`")?;
        }
        Ok(())
    }
}
