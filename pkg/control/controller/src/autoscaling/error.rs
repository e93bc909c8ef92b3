//! The failures that an autoscaler's conditions and Events show, in upstream's words.

use crate::skeleton::Error;

/// Why a scale or a metric is not available.
#[derive(Debug, thiserror::Error)]
pub enum AutoscalerError {
    #[error(transparent)]
    Api(#[from] Error),
    #[error("no matches for kind {kind:?} in group {group:?}")]
    UnknownKind { group: String, kind: String },
    #[error("unable to get {subject}: unable to fetch metrics from {api} metrics API: {cause}")]
    Fetch { subject: String, api: &'static str, cause: Error },
    #[error("unable to get metric {metric}: {object}/unable to fetch metrics from custom metrics API: {cause}")]
    FetchObject { metric: String, object: String, cause: Error },
    #[error("unable to get {subject}: no metrics returned from {api} metrics API")]
    NoMetrics { subject: String, api: &'static str },
    #[error("no value of {metric} was returned")]
    NoValue { metric: String },
    #[error("failed to get {resource} utilization: {cause}")]
    Utilization { resource: String, cause: Box<Self> },
    #[error("missing request for {resource} in container {container} of Pod {pod}")]
    MissingRequest { resource: String, container: String, pod: String },
    #[error("unknown metric source type {0:?}")]
    UnknownSource(String),
    #[error("the metric has no source")]
    NoSource,
    #[error(
        "invalid resource metric source: neither an average utilization target nor an average value target was set"
    )]
    NoResourceTarget,
    #[error("neither a value target nor an average value target was set")]
    NoValueTarget,
    #[error("no pods returned by selector while calculating replica count")]
    NoPods,
    #[error("did not receive metrics for any ready pods")]
    NoReadyPods,
    #[error("no metrics returned matched known pods")]
    NoKnownPods,
}
