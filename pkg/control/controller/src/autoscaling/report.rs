//! The status and the Events of one review, with upstream's reasons and texts.

use client::EventType;
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{
    HorizontalPodAutoscaler, HorizontalPodAutoscalerCondition, HorizontalPodAutoscalerStatus,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::Event;
use super::behavior::NormalizedReplicas;
use crate::skeleton::Error;

const ABLE: &str = "AbleToScale";
const ACTIVE: &str = "ScalingActive";
const SCALED_TO_ZERO: &str = "ScaledToZero";
const LIMITED: &str = "ScalingLimited";

pub struct AutoscalerReport {
    pub status: HorizontalPodAutoscalerStatus,
    pub events: Vec<Event>,
}

impl AutoscalerReport {
    /// Begins with the present status.
    pub fn of(autoscaler: &HorizontalPodAutoscaler) -> Self {
        let mut status = autoscaler.status.clone().unwrap_or_default();
        status.observed_generation = autoscaler.metadata.generation;
        Self { status, events: Vec::new() }
    }

    fn set(&mut self, kind: &str, holds: bool, reason: &str, text: String) {
        let conditions = self.status.conditions.get_or_insert_default();
        let status = if holds { "True" } else { "False" };
        let index = conditions.iter().position(|condition| condition.type_ == kind).unwrap_or_else(|| {
            let new = HorizontalPodAutoscalerCondition {
                type_: kind.to_owned(),
                ..HorizontalPodAutoscalerCondition::default()
            };
            conditions.push(new);
            conditions.len() - 1
        });
        let condition = &mut conditions[index];
        if condition.status != status {
            condition.last_transition_time = Some(Time(Timestamp::now()));
            status.clone_into(&mut condition.status);
        }
        condition.reason = Some(reason.to_owned());
        condition.message = Some(text);
    }

    fn warn(&mut self, reason: &'static str, text: String) {
        self.events.push((EventType::Warning, reason, text));
    }

    pub fn no_scale(&mut self, why: &str) {
        self.warn("FailedGetScale", why.to_owned());
        let text = format!("the HPA controller was unable to get the target's current scale: {why}");
        self.set(ABLE, false, "FailedGetScale", text);
    }

    pub fn has_scale(&mut self, replicas: i32) {
        self.status.current_replicas = Some(replicas);
        let text = "the HPA controller was able to get the target's current scale";
        self.set(ABLE, true, "SucceededGetScale", text.to_owned());
    }

    /// Whether the autoscaler itself took the last replica away. If a person did, the workload is meant to stay off.
    pub fn has_scaled_to_zero(&self) -> bool {
        let mut conditions = self.status.conditions.iter().flatten();
        conditions.any(|condition| condition.type_ == SCALED_TO_ZERO && condition.status == "True")
    }

    pub fn is_disabled(&mut self) {
        self.status.desired_replicas = 0;
        let text = "scaling is disabled since the replica count of the target is zero";
        self.set(ACTIVE, false, "ScalingDisabled", text.to_owned());
    }

    /// A metric cannot be used.
    pub fn no_metric(&mut self, reason: &'static str, why: &str) {
        self.warn(reason, why.to_owned());
        self.set(ACTIVE, false, reason, format!("the HPA was unable to compute the replica count: {why}"));
    }

    /// No metric leads to a number.
    pub fn no_metrics(&mut self, reason: &'static str, why: &str) {
        self.no_metric(reason, why);
        self.warn("FailedComputeMetricsReplicas", why.to_owned());
    }

    pub fn is_active(&mut self, metric: &str) {
        let text = format!("the HPA was able to successfully calculate a replica count from {metric}");
        self.set(ACTIVE, true, "ValidMetricFound", text);
    }

    pub fn settled(&mut self, settled: &NormalizedReplicas) {
        let (reason, text) = settled.stabilized;
        let (is_limited, (why, limit)) = settled.limited;
        self.set(ABLE, true, reason, text.to_owned());
        self.set(LIMITED, is_limited, why, limit.to_owned());
    }

    pub fn stays(&mut self, replicas: i32) {
        self.status.desired_replicas = replicas;
    }

    pub fn rescaled(&mut self, replicas: i32, reason: &str, outcome: Result<(), Error>) {
        match outcome {
            Ok(()) => {
                self.status.desired_replicas = replicas;
                self.status.last_scale_time = Some(Time(Timestamp::now()));
                let text = format!("the HPA controller was able to update the target scale to {replicas}");
                self.set(ABLE, true, "SucceededRescale", text);
                let (why, verb) =
                    if replicas == 0 { (SCALED_TO_ZERO, "scaled") } else { ("NotScaledToZero", "did not scale") };
                self.set(SCALED_TO_ZERO, replicas == 0, why, format!("the HPA controller {verb} the workload to zero"));
                let text = format!("New size: {replicas}; reason: {reason}");
                self.events.push((EventType::Normal, "SuccessfulRescale", text));
            }
            Err(error) => {
                self.warn("FailedRescale", format!("New size: {replicas}; reason: {reason}; error: {error}"));
                let text = format!("the HPA controller was unable to update the target scale: {error}");
                self.set(ABLE, false, "FailedUpdateScale", text);
            }
        }
    }
}
