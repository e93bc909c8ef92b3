//! The failures of extenders.

/// Why an extender made no decision.
#[derive(Debug, thiserror::Error)]
pub enum ExtenderError {
    #[error("{}", client::raw::root_cause(.0))]
    ReadPod(#[from] kube::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("failed {verb} with extender at URL {url}, {cause}")]
    Request { verb: String, url: String, cause: tower::BoxError },
    /// The extender's own text.
    #[error("{0}")]
    Reported(String),
    #[error("extender {url:?} returned the node {node:?}, which was not in the question")]
    UnaskedNode { url: String, node: String },
    #[error("there is no node {0:?}")]
    UnknownNode(String),
    #[error("the pod with UID {uid:?} is not on node {node:?}")]
    UnknownVictim { uid: String, node: String },
    #[error("expected at least one victim pod on node {node:?}")]
    NoVictim { node: String },
}
