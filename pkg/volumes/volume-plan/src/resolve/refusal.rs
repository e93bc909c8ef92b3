//! The reasons why an operation does not begin.

use client::ObjectKey;

/// The texts name the flags of `coracle volume`. The fields of a VolumeOperation have the same names, and it needs none
/// for `--together`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("there is no claim {0}; -n names its namespace")]
    NoClaim(ObjectKey),
    #[error("the claim {0} has no volume yet")]
    NoVolume(ObjectKey),
    #[error("the claim {0} names the volume {1}, which belongs to another claim")]
    ForeignVolume(ObjectKey, String),
    #[error("the volume of the claim {0} is not a directory of the provisioner {provisioner}", provisioner = volume_binding::LOCAL_PATH)]
    NotLocal(ObjectKey),
    #[error("the claim {0} is being deleted; wait until it is gone")]
    Deleting(ObjectKey),
    #[error("--as: the claim {0} exists; choose another name")]
    NameTaken(ObjectKey),
    #[error("{0} is an ephemeral volume, which ends with its pod")]
    Ephemeral(ObjectKey),
    #[error("the operation {1} on {0} is under way; wait for it, or run `coracle volume cancel -n {namespace} {name}`", namespace = .0.namespace, name = .0.name)]
    Busy(ObjectKey, String),
    #[error("the volumes {0} and {1} share a directory")]
    SharedDirectory(String, String),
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
    #[error("node {0} runs an earlier version, which cannot do this; upgrade it first")]
    NodeTooOld(String),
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
    #[error("node {1} of {0} is lost; use `coracle volume restore` or `promote`")]
    SourceLost(ObjectKey, String),
    #[error("node {1} of {0} is lost, and may return with newer data; if it stays off, give --machine-is-off")]
    MayReturn(ObjectKey, String),
    #[error(
        "node {1} of {0} is not lost yet, and has the data; wait a few seconds if it has just failed, or use `coracle volume move`"
    )]
    NotLost(ObjectKey, String),
    #[error("the data of {0} is missing on {1}; `coracle recover` takes its newest copy")]
    Missing(ObjectKey, String),
    #[error("{0} has two versions; see `coracle volume ls`, and take one with `coracle volume choose`")]
    Doubled(ObjectKey),
    #[error(
        "node {1} has an earlier directory of {0}, which may be newer than the backup; take it with `coracle volume choose`, or the backup with `coracle volume restore`"
    )]
    EarlierDirectory(ObjectKey, String),
    #[error("node {node} has another volume of {claim}, which may be newer; to take it, create the claim again without its pod, and run `coracle volume restore -n {} {} --from-volume {volume}`; to take the backup, leave the claim and omit that flag", .claim.namespace, .claim.name)]
    ForgottenVolume { claim: ObjectKey, node: String, volume: String },
    #[error("node {1} has no version of {0} to choose")]
    NoDirectory(ObjectKey, String),
    #[error("{0} has no standby copy; `coracle recover` takes a backup")]
    NoStandby(ObjectKey),
    #[error(
        "the pod also needs {0}, which has no standby copy on {1}; `coracle recover` takes the newest source of each claim"
    )]
    PartnerWithoutStandby(ObjectKey, String),
    #[error(
        "the standby copy of {0} on {1} is newer than the backup; promote that, or give --replace to take the backup"
    )]
    NewerStandby(ObjectKey, String),
    #[error("the newest copy of {0} is on {1}, which is out of reach; bring that node back, or delete its Node")]
    CopyOutOfReach(ObjectKey, String),

    #[error("{0} has no backup; see `coracle volume backups`")]
    NoBackup(ObjectKey),
    #[error(
        "node {1} has the data of {0}, but no backup describes the claim; create the claim without its pod, and repeat this"
    )]
    Undescribed(ObjectKey, String),
    #[error("{0} has no backup up to that time; see `coracle volume backups`")]
    NoBackupInTime(ObjectKey),
    #[error("{0} has no such backup of a volume {1}; see `coracle volume backups`")]
    NoBackupOfVolume(ObjectKey, String),
    #[error("the backups of {0} cannot be read: {1}")]
    Unreadable(ObjectKey, String),
    #[error("{claim} has had unrelated volumes, first {} and then {}; choose with --from-volume or --time", .volumes[0], .volumes[1])]
    SeveralVolumes { claim: ObjectKey, volumes: [String; 2] },
    #[error("{0} began empty, and now has data; to return to the backup of its earlier volume, run `coracle volume restore -n {namespace} {name} --replace --from-volume {1}`, or keep it with `coracle volume acknowledge`", namespace = .0.namespace, name = .0.name)]
    BeganBlank(ObjectKey, String),
    #[error(
        "the retained volume {1} has newer data of {0} than its backup; delete the claim and restore it to bind that volume, or give --from-volume to take the backup"
    )]
    Retained(ObjectKey, String),
    #[error(
        "{0} has data of a later instant than the backup of {1}, and they share a pod; `coracle volume restore` takes both back with --replace --together, or one with --alone"
    )]
    Split(ObjectKey, ObjectKey),
    #[error(
        "{0} has data of a later instant than the standby copy of {1}, and they share a pod; `coracle volume promote` takes both back"
    )]
    SplitStandby(ObjectKey, ObjectKey),
}

impl Refusal {
    /// Whether the cause usually passes within seconds.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::NodeSilent(_) | Self::Unsettled(_))
    }
}
