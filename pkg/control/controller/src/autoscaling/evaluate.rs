//! From the metrics of an autoscaler to the number of replicas that they ask for.

use std::collections::HashMap;

use apimachinery::quantity::{Quantity as Amount, QuantityFormat};
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{
    ContainerResourceMetricStatus, ExternalMetricStatus, HorizontalPodAutoscalerSpec, MetricSpec, MetricStatus,
    MetricTarget, MetricValueStatus, ObjectMetricStatus, PodsMetricStatus, ResourceMetricStatus,
};
use k8s_openapi::api::core::v1::{Container, Pod};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use super::error::AutoscalerError;
use super::replicas::{self, ReplicaProposal, Samples, ScalingTolerance};
use super::report::AutoscalerReport;
use super::{Autoscaler, ScaleTarget, metrics};

/// A change of less than a tenth is not worth it.
const TOLERANCE: f64 = 0.1;

pub struct MetricEvaluation<'a> {
    pub autoscaler: &'a Autoscaler,
    pub namespace: &'a str,
    pub target: &'a ScaleTarget,
    pub pods: &'a [Pod],
}

/// The replicas that one metric asks for, its name for messages, and its status.
type Evaluated = (i32, String, MetricStatus);
/// The reason for the condition, and the cause.
type Failure = (&'static str, AutoscalerError);

fn milli(quantity: &Quantity) -> i64 {
    Amount::parse(&quantity.0).map_or(0, |amount| amount.milli_value())
}

fn quantity(milli: i64) -> Quantity {
    Quantity(Amount::from_milli(milli, QuantityFormat::DecimalSi).to_string())
}

fn current(proposal: &ReplicaProposal) -> MetricValueStatus {
    MetricValueStatus {
        average_utilization: proposal.utilization,
        average_value: Some(quantity(proposal.average)),
        value: None,
    }
}

/// Like [`current`], but memory is shown in Ki and Mi.
pub(super) fn current_usage(resource: &str, proposal: &ReplicaProposal) -> MetricValueStatus {
    let mut status = current(proposal);
    if resource == "memory" {
        status.average_value =
            Some(Quantity(Amount::new(proposal.average / 1000, QuantityFormat::BinarySi).to_string()));
    }
    status
}

fn value(milli: i64) -> MetricValueStatus {
    MetricValueStatus { value: Some(quantity(milli)), ..MetricValueStatus::default() }
}

/// The tolerances of an autoscaler.
fn tolerance(spec: &HorizontalPodAutoscalerSpec) -> ScalingTolerance {
    let behavior = spec.behavior.as_ref();
    let up = behavior.and_then(|behavior| behavior.scale_up.as_ref()?.tolerance.as_ref());
    let down = behavior.and_then(|behavior| behavior.scale_down.as_ref()?.tolerance.as_ref());
    let share = |given: Option<&Quantity>| given.map_or(TOLERANCE, |given| milli(given) as f64 / 1000.0);
    ScalingTolerance { up: share(up), down: share(down) }
}

/// The requests of each pod, or of one container in each. A pod's own request stands for those of its containers.
pub(super) fn requests(
    pods: &[Pod],
    resource: &str,
    container: Option<&str>,
) -> Result<HashMap<String, i64>, AutoscalerError> {
    let of_container = |own: &Container, pod: &str| {
        let requests = own.resources.as_ref().and_then(|resources| resources.requests.as_ref());
        let request = requests.and_then(|requests| requests.get(resource));
        request.map(milli).ok_or_else(|| AutoscalerError::MissingRequest {
            resource: resource.to_owned(),
            container: own.name.clone(),
            pod: pod.to_owned(),
        })
    };
    let of_pod = |pod: &Pod| {
        let name = pod.metadata.name.clone().unwrap_or_default();
        let spec = pod.spec.as_ref();
        let pod_level = spec.and_then(|spec| spec.resources.as_ref()?.requests.as_ref()?.get(resource));
        if let (Some(request), None) = (pod_level, container) {
            let overhead = spec.and_then(|spec| spec.overhead.as_ref()?.get(resource));
            return Ok((name, milli(request).saturating_add(overhead.map_or(0, milli))));
        }
        let sidecars = spec.into_iter().flat_map(|spec| spec.init_containers.iter().flatten());
        let sidecars = sidecars.filter(|own| pod_rules::is_sidecar(own.restart_policy.as_deref()));
        let all = spec.into_iter().flat_map(|spec| &spec.containers).chain(sidecars);
        let chosen = all.filter(|own| container.is_none_or(|container| own.name == container));
        let sum: Result<i64, AutoscalerError> = chosen.map(|own| of_container(own, &name)).sum();
        Ok((name, sum?))
    };
    pods.iter().map(of_pod).collect()
}

impl MetricEvaluation<'_> {
    /// Returns the largest number that a metric asks for, and the metric's name. If a metric fails, the others may only
    /// let the number grow.
    pub async fn of_all(
        &self,
        spec: &HorizontalPodAutoscalerSpec,
        report: &mut AutoscalerReport,
    ) -> Option<(i32, String)> {
        let metrics = spec.metrics.as_deref().unwrap_or_default();
        let mut best: Option<(i32, String)> = None;
        let mut statuses = Vec::new();
        let mut failures: Vec<Failure> = Vec::new();
        for metric in metrics {
            match self.of(metric, tolerance(spec)).await {
                Ok((replicas, name, status)) => {
                    statuses.push(status);
                    if best.as_ref().is_none_or(|(most, _)| replicas > *most) {
                        best = Some((replicas, name));
                    }
                }
                Err(failure) => failures.push(failure),
            }
        }
        report.status.current_metrics = Some(statuses);
        let shrinks = best.as_ref().is_none_or(|(replicas, _)| *replicas < self.target.replicas);
        if let Some((reason, why)) = failures.first().filter(|_| shrinks) {
            let failed = failures.len();
            let all = metrics.len();
            report.no_metric(reason, &why.to_string());
            let why = format!("invalid metrics ({failed} invalid out of {all}), first error is: {why}");
            report.events.push((client::EventType::Warning, "FailedComputeMetricsReplicas", why));
            return None;
        }
        let best = best?;
        report.is_active(&best.1);
        Some(best)
    }

    async fn of(&self, metric: &MetricSpec, tolerance: ScalingTolerance) -> Result<Evaluated, Failure> {
        match metric.type_.as_str() {
            "Resource" => self.resource(metric, tolerance).await.map_err(|why| ("FailedGetResourceMetric", why)),
            "ContainerResource" => {
                self.container(metric, tolerance).await.map_err(|why| ("FailedGetContainerResourceMetric", why))
            }
            "Pods" => self.custom(metric, tolerance).await.map_err(|why| ("FailedGetPodsMetric", why)),
            "Object" => self.object(metric, tolerance).await.map_err(|why| ("FailedGetObjectMetric", why)),
            "External" => self.external(metric, tolerance).await.map_err(|why| ("FailedGetExternalMetric", why)),
            other => Err(("InvalidMetricSourceType", AutoscalerError::UnknownSource(other.to_owned()))),
        }
    }

    fn by_pods(
        &self,
        samples: &Samples,
        target: &replicas::UsageTarget,
        is_cpu: bool,
        tolerance: ScalingTolerance,
    ) -> Result<ReplicaProposal, AutoscalerError> {
        replicas::by_pods(self.target.replicas, self.pods, samples, target, is_cpu, tolerance, Timestamp::now())
    }

    /// A resource of pods, or of one container in each.
    async fn usage(
        &self,
        resource: &str,
        container: Option<&str>,
        target: &MetricTarget,
        tolerance: ScalingTolerance,
    ) -> Result<ReplicaProposal, AutoscalerError> {
        let client = self.autoscaler.client();
        let samples = metrics::of_resource(client, self.namespace, &self.target.selector, resource, container).await?;
        let target = match (&target.average_value, target.average_utilization) {
            (Some(average), _) => replicas::UsageTarget::Average(milli(average)),
            (None, Some(percent)) => {
                replicas::UsageTarget::Utilization(percent, requests(self.pods, resource, container)?)
            }
            _ => {
                return Err(AutoscalerError::NoResourceTarget);
            }
        };
        self.by_pods(&samples, &target, resource == "cpu", tolerance)
    }

    async fn resource(&self, metric: &MetricSpec, tolerance: ScalingTolerance) -> Result<Evaluated, AutoscalerError> {
        let source = metric.resource.as_ref().ok_or(AutoscalerError::NoSource)?;
        let failed = |cause| AutoscalerError::Utilization { resource: source.name.clone(), cause: Box::new(cause) };
        let proposal = self.usage(&source.name, None, &source.target, tolerance).await.map_err(failed)?;
        let of_request = if proposal.utilization.is_some() { " utilization (percentage of request)" } else { "" };
        let status =
            ResourceMetricStatus { name: source.name.clone(), current: current_usage(&source.name, &proposal) };
        let status = MetricStatus { type_: "Resource".to_owned(), resource: Some(status), ..MetricStatus::default() };
        Ok((proposal.replicas, format!("{} resource{of_request}", source.name), status))
    }

    async fn container(&self, metric: &MetricSpec, tolerance: ScalingTolerance) -> Result<Evaluated, AutoscalerError> {
        let source = metric.container_resource.as_ref().ok_or(AutoscalerError::NoSource)?;
        let failed = |cause| AutoscalerError::Utilization { resource: source.name.clone(), cause: Box::new(cause) };
        let container = Some(source.container.as_str());
        let proposal = self.usage(&source.name, container, &source.target, tolerance).await.map_err(failed)?;
        let of_request = if proposal.utilization.is_some() { " utilization (percentage of request)" } else { "" };
        let status = ContainerResourceMetricStatus {
            name: source.name.clone(),
            container: source.container.clone(),
            current: current_usage(&source.name, &proposal),
        };
        let status = MetricStatus {
            type_: "ContainerResource".to_owned(),
            container_resource: Some(status),
            ..MetricStatus::default()
        };
        Ok((proposal.replicas, format!("{} container resource{of_request}", source.name), status))
    }

    async fn custom(&self, metric: &MetricSpec, tolerance: ScalingTolerance) -> Result<Evaluated, AutoscalerError> {
        let source = metric.pods.as_ref().ok_or(AutoscalerError::NoSource)?;
        let name = &source.metric.name;
        let selector = source.metric.selector.as_ref();
        let client = self.autoscaler.client();
        let samples = metrics::of_pods(client, self.namespace, &self.target.selector, name, selector).await?;
        let target = replicas::UsageTarget::Average(source.target.average_value.as_ref().map_or(0, milli));
        let proposal = self.by_pods(&samples, &target, false, tolerance)?;
        let status = PodsMetricStatus { metric: source.metric.clone(), current: current(&proposal) };
        let status = MetricStatus { type_: "Pods".to_owned(), pods: Some(status), ..MetricStatus::default() };
        Ok((proposal.replicas, format!("pods metric {name}"), status))
    }

    /// The replicas for a value that is not measured per pod, and the value for the status.
    fn shared(
        &self,
        total: i64,
        target: &MetricTarget,
        tolerance: ScalingTolerance,
    ) -> Result<(i32, MetricValueStatus), AutoscalerError> {
        let running = self.target.scale["status"]["replicas"].as_i64().and_then(|n| i32::try_from(n).ok()).unwrap_or(0);
        match (&target.value, &target.average_value) {
            (_, Some(average)) => {
                let proposal = replicas::by_share(running, total, milli(average), tolerance);
                Ok((proposal.replicas, current(&proposal)))
            }
            (Some(whole), None) => {
                let replicas = replicas::by_value(self.target.replicas, self.pods, total, milli(whole), tolerance);
                Ok((replicas, value(total)))
            }
            _ => Err(AutoscalerError::NoValueTarget),
        }
    }

    async fn object(&self, metric: &MetricSpec, tolerance: ScalingTolerance) -> Result<Evaluated, AutoscalerError> {
        let source = metric.object.as_ref().ok_or(AutoscalerError::NoSource)?;
        let object = &source.described_object;
        let name = &source.metric.name;
        let selector = source.metric.selector.as_ref();
        let api_version = object.api_version.as_deref().unwrap_or_default();
        let group = api_version.split_once('/').map_or("", |(group, _)| group);
        let known = self.autoscaler.find_kind(group, &object.kind).await?;
        let resource = if group.is_empty() { known.plural } else { format!("{}.{group}", known.plural) };
        let client = self.autoscaler.client();
        let total = metrics::of_object(client, self.namespace, object, &resource, name, selector).await?;
        let (replicas, current) = self.shared(total, &source.target, tolerance)?;
        let status = ObjectMetricStatus { described_object: object.clone(), metric: source.metric.clone(), current };
        let status = MetricStatus { type_: "Object".to_owned(), object: Some(status), ..MetricStatus::default() };
        Ok((replicas, format!("{} metric {name}", object.kind), status))
    }

    async fn external(&self, metric: &MetricSpec, tolerance: ScalingTolerance) -> Result<Evaluated, AutoscalerError> {
        let source = metric.external.as_ref().ok_or(AutoscalerError::NoSource)?;
        let name = &source.metric.name;
        let selector = source.metric.selector.as_ref();
        let total = metrics::of_elsewhere(self.autoscaler.client(), self.namespace, name, selector).await?;
        let (replicas, current) = self.shared(total, &source.target, tolerance)?;
        let status = ExternalMetricStatus { metric: source.metric.clone(), current };
        let status = MetricStatus { type_: "External".to_owned(), external: Some(status), ..MetricStatus::default() };
        Ok((replicas, format!("external metric {name}"), status))
    }
}
