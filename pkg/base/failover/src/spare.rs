//! Which Deployments accept a spare beside a pod that may still run.

use k8s_openapi::api::apps::v1::{Deployment, DeploymentStrategy};
use k8s_openapi::api::core::v1::{PodSpec, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use crate::choice::{ANNOTATION, FailoverMode, UnknownChoice};
use crate::storage::{is_writable, outlives_the_pod};

/// An annotation on a spare: the name of the pod that it stands in for.
pub const SPARE_FOR: &str = "coracle.io/spare-for";

const UNREACHABLE: &str = "node.kubernetes.io/unreachable";

/// The reason why a Deployment's pods get no spare.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SpareRefusal {
    #[error("the annotation {ANNOTATION} is \"none\"")]
    OptedOut,
    #[error("it asks for a permit")]
    Permit,
    #[error(transparent)]
    UnknownChoice(#[from] UnknownChoice),
    #[error("its strategy is Recreate")]
    Recreate,
    #[error("its maxSurge is 0")]
    NoSurge,
    #[error("it writes to the volume {0:?}, which outlives the pod")]
    WritableVolume(String),
    #[error("it tolerates an unreachable node for longer than the default")]
    LongToleration,
    #[error("its template names a node")]
    NodeName,
}

/// `default_toleration` is the number of seconds for which admission lets pods stay on an unreachable node.
pub fn refusal(deployment: &Deployment, namespace: &ObjectMeta, default_toleration: i64) -> Option<SpareRefusal> {
    refusal_of_template(deployment, &deployment.spec.template, namespace, default_toleration)
}

/// The same for the pods of any revision of the Deployment.
pub fn refusal_of_template(
    deployment: &Deployment,
    template: &PodTemplateSpec,
    namespace: &ObjectMeta,
    default_toleration: i64,
) -> Option<SpareRefusal> {
    refusal_of_overlap(deployment, template, namespace)
        .or_else(|| refusal_by_pod(template.spec.as_ref()?, default_toleration))
}

/// Why a pod of this template must not run beside its successor, whatever volumes it has.
pub fn refusal_of_overlap(
    deployment: &Deployment,
    template: &PodTemplateSpec,
    namespace: &ObjectMeta,
) -> Option<SpareRefusal> {
    match FailoverMode::first_of(template.metadata.iter().chain([&deployment.metadata, namespace])) {
        Ok(FailoverMode::Spare) => deployment.spec.strategy.as_ref().and_then(refusal_by_strategy),
        Ok(FailoverMode::Permit) => Some(SpareRefusal::Permit),
        Ok(FailoverMode::None) => Some(SpareRefusal::OptedOut),
        Err(unknown) => Some(unknown.into()),
    }
}

fn refusal_by_strategy(strategy: &DeploymentStrategy) -> Option<SpareRefusal> {
    if strategy.type_.as_deref() == Some("Recreate") {
        return Some(SpareRefusal::Recreate);
    }
    let is_zero = match strategy.rolling_update.as_ref()?.max_surge.as_ref()? {
        IntOrString::Int(pods) => *pods == 0,
        IntOrString::String(percent) => percent.trim_end_matches('%').parse() == Ok(0),
    };
    is_zero.then_some(SpareRefusal::NoSurge)
}

fn refusal_by_pod(pod: &PodSpec, default_toleration: i64) -> Option<SpareRefusal> {
    if let Some(volume) = pod.volumes.iter().flatten().find(|it| outlives_the_pod(it) && is_writable(pod, it)) {
        return Some(SpareRefusal::WritableVolume(volume.name.clone()));
    }
    if pod.node_name.as_ref().is_some_and(|name| !name.is_empty()) {
        return Some(SpareRefusal::NodeName);
    }
    let stays_longer = pod.tolerations.iter().flatten().any(|toleration| {
        ["", UNREACHABLE].contains(&toleration.key.as_deref().unwrap_or_default())
            && ["", "NoExecute"].contains(&toleration.effect.as_deref().unwrap_or_default())
            && toleration.toleration_seconds.is_none_or(|seconds| seconds > default_toleration)
    });
    stays_longer.then_some(SpareRefusal::LongToleration)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn judge(spec: Value) -> Option<SpareRefusal> {
        refusal(&from_value(json!({"spec": spec})).unwrap(), &ObjectMeta::default(), 300)
    }

    #[test]
    fn only_a_deployment_that_accepts_overlap_gets_a_spare() {
        let surge = |surge: Value| judge(json!({"strategy": {"rollingUpdate": {"maxSurge": surge}}}));
        assert_eq!(surge(json!("25%")), None);
        assert_eq!(surge(json!("0%")), Some(SpareRefusal::NoSurge));
        assert_eq!(surge(json!(0)), Some(SpareRefusal::NoSurge));
        assert_eq!(judge(json!({"strategy": {"type": "Recreate"}})), Some(SpareRefusal::Recreate));
        let opted_out = json!({"template": {"metadata": {"annotations": {ANNOTATION: "none"}}}});
        assert_eq!(judge(opted_out), Some(SpareRefusal::OptedOut));
    }

    #[test]
    fn lasting_writes_and_long_tolerations_forbid_a_spare() {
        let pod = |pod: Value| judge(json!({"template": {"spec": pod}}));
        let mounted = |read_only: bool| {
            pod(json!({
                "containers": [{"volumeMounts": [{"name": "data", "readOnly": read_only}]}],
                "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
            }))
        };
        assert_eq!(mounted(true), None);
        assert_eq!(mounted(false), Some(SpareRefusal::WritableVolume("data".into())));
        let tolerating = |seconds| pod(json!({"tolerations": [{"key": UNREACHABLE, "tolerationSeconds": seconds}]}));
        assert_eq!(tolerating(Some(300)), None);
        assert_eq!(tolerating(Some(301)), Some(SpareRefusal::LongToleration));
        assert_eq!(tolerating(None), Some(SpareRefusal::LongToleration));
    }
}
