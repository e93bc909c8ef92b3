//! What becomes of one pod of a lost node, and the words for it. The command and the Events share these texts.

use std::time::Duration;

use failover::choice::ANNOTATION;
use failover::spare::Refusal;

const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute";
const SHORTER_TOLERATION: &str =
    "give it a toleration of node.kubernetes.io/unreachable with a lower tolerationSeconds";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fate {
    /// Another pod starts elsewhere, about `after` the loss. It may push the pods `preempts` off its node.
    Returns {
        after: Duration,
        way: Way,
        preempts: Vec<String>,
    },
    StaysDown(Obstacle),
    /// The pod of a DaemonSet, or a static pod: no other node needs it.
    EndsWithNode,
    /// A controller of this kind, whose rules are not known, owns the pod.
    Unknown(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Way {
    Spare,
    /// Kubernetes' own way, when the toleration of an unreachable node ends.
    Eviction(NoSpare),
}

/// Why a pod has to wait for its eviction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NoSpare {
    Refused(Refusal),
    SwitchedOff,
    NoDeployment,
    MassFailure,
    /// The named quota has no room for both pods.
    Quota(String),
    /// No node takes the spare while the old pod counts; with the scheduler's reasons.
    Placement(String),
    /// It writes to this folder of its node.
    HostPath(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    NoMajority,
    BarePod,
    /// With the name of the claim.
    LocalVolume(String),
    /// With the name of the claim.
    AttachedVolume(String),
    NodeName,
    StatefulSet,
    NeverEvicted,
    EvictionsHalted,
    JobWaits,
    JobFails,
    Quota(String),
    /// With the scheduler's reasons.
    NoRoom(String),
    /// With the scheduler's reasons.
    NoMatchingNode(String),
    Image {
        image: String,
        missing_on: Vec<String>,
        is_never_pulled: bool,
    },
}

/// A reason for programs, and the same with its remedy for people.
pub struct Explanation {
    pub reason: &'static str,
    pub message: String,
    pub remedy: Option<String>,
}

fn explained(reason: &'static str, message: impl Into<String>, remedy: impl Into<String>) -> Explanation {
    Explanation { reason, message: message.into(), remedy: Some(remedy.into()) }
}

fn declare_off(node: &str) -> String {
    format!("once the machine is surely off, run `kubectl taint node {node} {OUT_OF_SERVICE}`")
}

impl Fate {
    pub fn explain(&self, node: &str) -> Explanation {
        let plain = |reason, message: &str| Explanation { reason, message: message.to_owned(), remedy: None };
        match self {
            Self::Returns { way, preempts, .. } => {
                let mut explanation = match way {
                    Way::Spare => plain("Spare", "a spare starts on another node"),
                    Way::Eviction(why) => why.explain(),
                };
                if !preempts.is_empty() {
                    explanation.message += &format!("; it takes the room of {}", preempts.join(", "));
                }
                explanation
            }
            Self::StaysDown(obstacle) => obstacle.explain(node),
            Self::EndsWithNode => plain("PartOfNode", "it serves only its own node"),
            Self::Unknown(kind) => explained(
                "OtherController",
                format!("the controller of its {kind} decides whether it is replaced"),
                "see that controller's manual, or run a second replica",
            ),
        }
    }
}

impl NoSpare {
    fn explain(&self) -> Explanation {
        let second_replica = "run a second replica".to_owned();
        let (reason, why, remedy) = match self {
            Self::Refused(refusal) => ("NoSpare", refusal.to_string(), remedy_for(refusal)),
            Self::SwitchedOff => {
                ("NoSpare", "spares are switched off".into(), "take spare-pods out of --disable".into())
            }
            Self::NoDeployment => ("NoSpare", "only Deployments get spares".into(), SHORTER_TOLERATION.into()),
            Self::MassFailure => {
                ("MassFailure", "most nodes would be lost".into(), "repair or delete the lost nodes".into())
            }
            Self::Quota(quota) => (
                "Quota",
                format!("the quota {quota:?} has no room for a spare"),
                "raise the quota by one pod's share".into(),
            ),
            Self::Placement(reasons) => (
                "NoSpare",
                format!("no node takes a spare beside the old pod ({reasons})"),
                format!("relax its spread or affinity rules, or {second_replica}"),
            ),
            Self::HostPath(volume) => (
                "HostPath",
                format!("it writes to the hostPath volume {volume:?}, whose data stays behind"),
                "mount the volume read-only, or keep the data on storage that other nodes reach".into(),
            ),
        };
        explained(reason, format!("it is replaced only after its eviction, because {why}"), remedy)
    }
}

fn remedy_for(refusal: &Refusal) -> String {
    match refusal {
        Refusal::OptedOut | Refusal::UnknownChoice(_) => format!("set {ANNOTATION} to \"spare\""),
        Refusal::Recreate | Refusal::NoSurge => {
            format!("if two pods may overlap, use RollingUpdate with a surge; if not, {SHORTER_TOLERATION}")
        }
        Refusal::WritableVolume(_) => format!("mount the volume read-only, or {SHORTER_TOLERATION}"),
        Refusal::LongToleration => "shorten or remove its toleration of node.kubernetes.io/unreachable".into(),
        Refusal::NodeName => "remove nodeName from the template".into(),
    }
}

impl Obstacle {
    fn explain(&self, node: &str) -> Explanation {
        match self {
            Self::NoMajority => explained(
                "NoMajority",
                "no majority of the servers is left to move it",
                "run three voting servers, and repair those that are down",
            ),
            Self::BarePod => {
                explained("BarePod", "no controller replaces it", "run it in a Deployment or a StatefulSet")
            }
            Self::LocalVolume(claim) => explained(
                "LocalVolume",
                format!("the data of its claim {claim:?} is only on this node"),
                "bring the node back or restore the data; for the future, use storage that other nodes reach",
            ),
            Self::AttachedVolume(claim) => explained(
                "AttachedVolume",
                format!("the volume of its claim {claim:?} stays attached to this node"),
                declare_off(node),
            ),
            Self::NodeName => {
                explained("NodeName", "its template names this node", "remove nodeName from the template")
            }
            Self::StatefulSet => explained(
                "StatefulSet",
                "a StatefulSet's pod is not replaced while it may still run",
                declare_off(node),
            ),
            Self::NeverEvicted => explained(
                "Toleration",
                "it tolerates an unreachable node without a time limit",
                "give its toleration of node.kubernetes.io/unreachable a tolerationSeconds, or remove it",
            ),
            Self::EvictionsHalted => explained(
                "MassFailure",
                "evictions stop while most nodes are lost",
                format!("repair or delete the lost nodes; or, {}", declare_off(node)),
            ),
            Self::JobWaits => {
                explained("JobWaits", "its Job replaces a pod only when that has surely ended", declare_off(node))
            }
            Self::JobFails => explained("JobFails", "its Job has no retries left", "raise the Job's backoffLimit"),
            Self::Quota(quota) => explained(
                "Quota",
                format!("the quota {quota:?} has no room for its replacement"),
                "raise the quota by one pod's share",
            ),
            Self::NoRoom(reasons) => explained(
                "NoRoom",
                format!("no other node has room for it ({reasons})"),
                "add a node, lower the requests, or give it a higher priority",
            ),
            Self::NoMatchingNode(reasons) => explained(
                "NoMatchingNode",
                format!("no other node suits it ({reasons})"),
                "add or prepare a node that suits it, or relax its rules",
            ),
            Self::Image { image, missing_on, is_never_pulled } => explain_image(image, missing_on, *is_never_pulled),
        }
    }
}

fn explain_image(image: &str, missing_on: &[String], is_never_pulled: bool) -> Explanation {
    const NAMED_MAX: usize = 3;
    let mut nodes = missing_on[..missing_on.len().min(NAMED_MAX)].join(", ");
    if missing_on.len() > NAMED_MAX {
        nodes += &format!(" and {} more", missing_on.len() - NAMED_MAX);
    }
    let (why, other_remedy) = match is_never_pulled {
        true => ("its imagePullPolicy is Never", "let it be pulled"),
        false => ("it did not come from a registry", "push it to a registry"),
    };
    explained(
        "Image",
        format!("its image {image} is missing on {nodes}, and {why}"),
        format!("run `coracle image import` on the other nodes, or {other_remedy}"),
    )
}
