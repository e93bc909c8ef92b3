//! What becomes of one pod of a lost node, and the words for it. The command and the Events share these texts.

use std::time::Duration;

use failover::choice::ANNOTATION;
use failover::permit;
use failover::spare::SpareRefusal;
use volume_api::standby::PromotionObstacle;

const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PodForecast {
    /// Another pod starts elsewhere, about `after` the loss. It may push the pods `preempts` off its node.
    Returns {
        after: Duration,
        way: FailoverMethod,
        preempts: Vec<String>,
    },
    StaysDown(FailoverObstacle),
    /// The pod of a DaemonSet, or a static pod: no other node needs it.
    EndsWithNode,
    /// A controller of this kind, whose rules are not known, owns the pod.
    Unknown(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FailoverMethod {
    Spare,
    Permit,
    /// With a permit, and from the standby copy of this claim.
    Standby(ClaimCopy),
    /// Kubernetes' own way, when the toleration of an unreachable node ends.
    Eviction(NoSpare),
}

const RECOVER: &str = "bring the node back, or once it is off, run `coracle recover --machine-is-off`";

/// The last backup or standby copy of a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimCopy {
    pub namespace: String,
    pub claim: String,
    /// Empty for a backup.
    pub node: String,
    pub time: String,
}

impl ClaimCopy {
    fn explain_misfit(&self, why: &str) -> Explanation {
        explained(
            "NoMatchingNode",
            format!("the standby copy of its PVC {:?} is on {}, but {why}", self.claim, self.node),
            "add or prepare a node that suits it, or relax its rules",
        )
    }

    fn describe_standby(&self) -> String {
        format!(
            "the standby copy of its PVC {:?} on {}, which lacks the writes after {}",
            self.claim, self.node, self.time
        )
    }
}

/// Why a pod has to wait for its eviction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NoSpare {
    Refused(SpareRefusal),
    SwitchedOff,
    NoDeployment,
    MassFailure,
    /// The named quota has no room for both pods.
    Quota(String),
    /// No node takes the spare while the old pod counts; with the scheduler's reasons.
    Placement(String),
    /// It writes to this directory of its node.
    HostPath(String),
    /// It asks for a permit, but has none, for this reason.
    PermitRefused(permit::PermitRefusal),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FailoverObstacle {
    NoQuorum,
    /// The pod is on another node, which cannot renew its permit.
    PermitEnds,
    BarePod,
    /// With the name of the claim.
    LocalVolume(String),
    BackedUpVolume(ClaimCopy),
    /// With the reason why a person has to promote the copy.
    StandbyVolume(ClaimCopy, PromotionObstacle),
    /// With the reason why the node of the copy does not suit the pod.
    StandbyMisfit(ClaimCopy, String),
    /// With the name of the claim.
    AttachedVolume(String),
    NodeName,
    NoPermit,
    PermitRefused(permit::PermitRefusal),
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

fn ask_for_permit() -> String {
    format!("annotate the workload with {ANNOTATION}=permit while its node runs")
}

fn declare_off(node: &str) -> String {
    format!("once the machine is surely off, run `kubectl taint node {node} {OUT_OF_SERVICE}`")
}

impl PodForecast {
    pub fn explain(&self, node: &str) -> Explanation {
        let plain = |reason, message: &str| Explanation { reason, message: message.to_owned(), remedy: None };
        match self {
            Self::Returns { way, preempts, .. } => {
                let mut explanation = match way {
                    FailoverMethod::Spare => plain("Spare", "a spare starts on another node"),
                    FailoverMethod::Permit => plain("Permit", "it starts on another node when its permit has ended"),
                    FailoverMethod::Standby(copy) => {
                        plain("Standby", &format!("it starts from {}", copy.describe_standby()))
                    }
                    FailoverMethod::Eviction(why) => why.explain(),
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
                "see that controller's manual for its replicas and the time of its failover",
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
            Self::NoDeployment => ("NoSpare", "only Deployments get spares".into(), ask_for_permit()),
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
                format!("make room, relax its spread or affinity rules, or {second_replica}"),
            ),
            Self::HostPath(volume) => (
                "HostPath",
                format!("it writes to the hostPath volume {volume:?}, whose data stays behind"),
                "mount the volume read-only, or keep the data on storage that other nodes reach".into(),
            ),
            Self::PermitRefused(refusal) => {
                let (why, remedy) = split(refusal);
                ("PermitRefused", format!("it has no permit: {why}"), remedy)
            }
        };
        explained(reason, format!("it is replaced only after its eviction, because {why}"), remedy)
    }
}

/// The refusal of a permit names its remedy after a semicolon.
fn split(refusal: &permit::PermitRefusal) -> (String, String) {
    let text = refusal.to_string();
    let (why, remedy) = text.rsplit_once("; ").unwrap_or((&text, "see the pod's Events"));
    (why.to_owned(), remedy.to_owned())
}

fn remedy_for(refusal: &SpareRefusal) -> String {
    match refusal {
        SpareRefusal::OptedOut | SpareRefusal::UnknownChoice(_) => {
            format!("set {ANNOTATION} to \"spare\" or \"permit\"")
        }
        SpareRefusal::Recreate | SpareRefusal::NoSurge => {
            format!("if two pods may overlap, use RollingUpdate with a surge; if not, {}", ask_for_permit())
        }
        SpareRefusal::WritableVolume(_) => format!("mount the volume read-only, or {}", ask_for_permit()),
        SpareRefusal::LongToleration => "shorten or remove its toleration of node.kubernetes.io/unreachable".into(),
        SpareRefusal::NodeName => "remove nodeName from the template".into(),
        SpareRefusal::Permit => "wait until the pod has the annotation too, or put it into the template".into(),
    }
}

impl FailoverObstacle {
    fn explain(&self, node: &str) -> Explanation {
        const MORE_SERVERS: &str = "run three voting servers, and repair those that are down";
        match self {
            Self::NoQuorum => explained("NoMajority", "no quorum of the servers is left to move it", MORE_SERVERS),
            Self::PermitEnds => {
                explained("NoMajority", "no quorum of the servers is left to renew its permit", MORE_SERVERS)
            }
            Self::BarePod => {
                explained("BarePod", "no controller replaces it", "run it in a Deployment or a StatefulSet")
            }
            Self::LocalVolume(claim) => explained(
                "LocalVolume",
                format!("the data of its PVC {claim:?} is only on this node"),
                "bring the node back; for the future, run `coracle backup setup URL`, or use the class standby",
            ),
            Self::BackedUpVolume(copy) => explained(
                "LocalVolume",
                format!("the data of its PVC {:?} is only on this node and in the backup of {}", copy.claim, copy.time),
                format!("{RECOVER}; for the future, use the class standby"),
            ),
            Self::StandbyVolume(copy, why) => {
                explained("Standby", format!("it could start from {}, but {why}", copy.describe_standby()), RECOVER)
            }
            Self::StandbyMisfit(copy, why) => copy.explain_misfit(why),
            Self::AttachedVolume(claim) => explained(
                "AttachedVolume",
                format!("the volume of its PVC {claim:?} stays attached to this node"),
                format!("{}; or, {}", ask_for_permit(), declare_off(node)),
            ),
            Self::NodeName => {
                explained("NodeName", "its template names this node", "remove nodeName from the template")
            }
            Self::NoPermit => explained(
                "NoPermit",
                "a StatefulSet's pod without a permit is not replaced while it may still run",
                format!("{}; or, {}", ask_for_permit(), declare_off(node)),
            ),
            Self::PermitRefused(refusal) => {
                let (why, remedy) = split(refusal);
                let remedy = format!("{remedy}; or, {}", declare_off(node));
                explained("PermitRefused", format!("it asks for a permit but has none: {why}"), remedy)
            }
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
            Self::JobWaits => explained(
                "JobWaits",
                "its Job replaces a pod only when that has surely ended",
                format!("{}; or, {}", ask_for_permit(), declare_off(node)),
            ),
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
