//! Why a recovery does not begin, or does not finish.

use std::io;
use std::path::PathBuf;

use backup_coverage::unfinished::way_out;
use client::ObjectKey;
use jiff::Timestamp;

#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    #[error("{}", explain(.0))]
    Api(Box<kube::Error>),
    #[error(transparent)]
    Objects(#[from] import::ImportError),
    #[error(transparent)]
    Bucket(#[from] offsite::Error),
    #[error(transparent)]
    Store(#[from] backup::Error),
    #[error(transparent)]
    Backups(#[from] volume_api::files::FileError),
    #[error(transparent)]
    Volume(#[from] volume_api::volume::VolumeError),
    #[error(transparent)]
    Keys(#[from] pki::Error),
    #[error(transparent)]
    Succession(#[from] succession::Error),
    #[error(transparent)]
    Write(#[from] component_base::durable::WriteError),
    #[error("an object cannot be packed: {0}")]
    Packing(#[from] io::Error),
    #[error("an object cannot be read: {0}")]
    Malformed(#[from] serde_json::Error),
    #[error("{}: {cause}", .path.display())]
    File { path: PathBuf, cause: io::Error },
    #[error("{0} cannot be decrypted; if the servers had --secrets-encryption-key-file, give it here too")]
    Undecryptable(String),

    #[error("no snapshot has the namespace {name}; this command reads {} and the bucket, but no directory of another machine", .directory.display())]
    UnknownNamespace { name: String, directory: PathBuf },
    #[error(
        "no backup has {name} in the namespace {namespace}; check its name and -n. `coracle recover --dry-run` lists the recent deletions of all namespaces"
    )]
    UnknownApplication { namespace: String, name: String },
    #[error(
        "the namespace {namespace} has no backup {id:?}; `coracle backup ls -n {namespace}` lists its backups. For another version of a PVC, name it as pvc/NAME"
    )]
    UnknownVersion { namespace: String, id: String },
    #[error(
        "the backup {id} lacks {lacking}; `{command} --to {end}` takes the objects of that time, and the last backup of each PVC up to then"
    )]
    PartialBackup { id: String, lacking: String, command: String, end: Timestamp },
    #[error(
        "the PVCs of a pod go back together, but others use {claims} too; to take that back as well, run `{command}`"
    )]
    SharedClaims { claims: String, command: String },
    #[error("{state} has no {wanted}")]
    NotInState { state: String, wanted: String },
    #[error("the state with which this recovery began is out of reach; --to TIME begins again with another one")]
    StateGone,
    #[error("the {0} is being deleted; wait until it is gone")]
    Deleting(String),
    #[error(
        "the PVC {claim} is being deleted, and waits for the pods of {user}; delete those pods, and repeat this command"
    )]
    ClaimInUse { claim: ObjectKey, user: String },
    #[error("the {0} exists; choose another namespace")]
    Occupied(String),
    #[error("a copy of {name} could harm the original, because {why}; name its PVCs instead, to copy only their data")]
    UnsafeCopy { name: String, why: String },
    #[error("an operator makes {name} from {owner}; `{command}` takes both back")]
    Operated { name: String, owner: String, command: String },
    #[error("a record of Helm for {0} cannot be read")]
    HelmRecord(String),

    #[error("some PVCs cannot get their data")]
    Refused,
    #[error("the cluster would refuse these objects:\n{}", .0.join("\n"))]
    ObjectsRefused(Vec<String>),
    #[error("the plan has changed: {}", .0.join("; "))]
    PlanChanged(Vec<String>),
    #[error("{}", .0.join("; "))]
    OtherData(Vec<String>),
    #[error("some objects have not returned:\n{}", .0.join("\n"))]
    Incomplete(Vec<String>),
    #[error(
        "something has applied a later version of {0} again, so its pods still wait; suspend Flux, Argo CD or its operator"
    )]
    AppliedAgain(String),
    #[error("{0} came later and would start on the restored data, so the pods still wait; stop or delete it")]
    LaterWorkload(String),
    #[error("interrupted")]
    Interrupted,
    #[error(transparent)]
    NoController(#[from] volume_api::volume_operation::NoController),

    #[error("`coracle recover {0}` has not finished; repeat it, or give it up with `{way}`", way = way_out(None))]
    OtherUnfinished(String),
    #[error("`{command}` has not finished; repeat it, or give it up with `{}`", way_out(Some(.namespace.as_str())))]
    OtherUndo { namespace: String, command: String },
    #[error("--kubeconfig names another server")]
    OtherServer,
    #[error("the state has no token")]
    NoToken,
    #[error("node {0} does not become ready")]
    NodeNotReady(String),
    #[error(
        "node {0} runs and may have newer data, but has not joined the restored cluster; give it this machine as --server, or switch it off"
    )]
    NodeAstray(String),
    #[error(
        "the machine of node {0} is on, so its pods may still write to their PVCs; let it join this cluster, or run `coracle-killall` there and give --machine-is-off"
    )]
    MachineIsOn(String),
}

impl RecoveryError {
    /// Whether more of the cluster's history could help.
    pub fn lacks_history(&self) -> bool {
        use RecoveryError::{StateGone, UnknownApplication, UnknownNamespace};
        matches!(self, UnknownNamespace { .. } | UnknownApplication { .. } | StateGone)
    }
}

impl From<kube::Error> for RecoveryError {
    fn from(error: kube::Error) -> Self {
        Self::Api(Box::new(error))
    }
}

fn explain(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => status.message.clone(),
        other => format!("the server does not answer; is it running? ({})", client::raw::root_cause(other)),
    }
}
