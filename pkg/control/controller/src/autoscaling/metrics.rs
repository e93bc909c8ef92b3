//! Reads metrics from the three metrics APIs. Whoever serves them is the same to us.

use std::collections::HashMap;
use std::time::Duration;

use apimachinery::json;
use apimachinery::quantity::Quantity;
use client::{Client, raw};
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::CrossVersionObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::error::AutoscalerError;
use super::replicas::{PodSample, Samples};
use crate::skeleton::Error;

/// The window of custom metrics that name none.
const WINDOW: Duration = Duration::from_secs(60);

#[derive(Deserialize)]
struct MetricList<T> {
    #[serde(default = "Vec::new")]
    items: Vec<T>,
}

#[derive(Deserialize)]
struct PodMetrics {
    metadata: ObjectName,
    timestamp: Timestamp,
    #[serde(default)]
    window: String,
    #[serde(default)]
    containers: Vec<ContainerMetrics>,
}

#[derive(Default, Deserialize)]
struct ObjectName {
    #[serde(default)]
    name: String,
}

#[derive(Deserialize)]
struct ContainerMetrics {
    name: String,
    #[serde(default)]
    usage: HashMap<String, String>,
}

/// A value of a custom or an external metric.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct MetricValue {
    #[serde(default)]
    described_object: ObjectName,
    value: String,
    timestamp: Timestamp,
    window_seconds: Option<u64>,
}

async fn read<T: DeserializeOwned>(client: &Client, path: &str) -> Result<Vec<T>, Error> {
    let text = raw::get(client, path).await?;
    let list: MetricList<T> = json::from_str(&text)?;
    Ok(list.items)
}

/// Like [`read`], but an empty list is an error.
async fn read_some<T: DeserializeOwned>(
    client: &Client,
    path: &str,
    api: &'static str,
    subject: String,
) -> Result<Vec<T>, AutoscalerError> {
    match read(client, path).await {
        Ok(items) if items.is_empty() => Err(AutoscalerError::NoMetrics { subject, api }),
        read => read.map_err(|cause| AutoscalerError::Fetch { subject, api, cause }),
    }
}

fn milli(text: &str) -> Option<i64> {
    Quantity::parse(text).ok().map(|quantity| quantity.milli_value())
}

/// Escapes a selector for a query.
fn escaped(text: &str) -> String {
    let mut escaped = String::new();
    client::percent_encode(text, &mut escaped);
    escaped
}

fn selector_text(selector: Option<&LabelSelector>) -> Result<String, Error> {
    let Some(selector) = selector else { return Ok(String::new()) };
    let value = serde_json::to_value(selector)?;
    Ok(apimachinery::labels::LabelSelector::from_value(Some(&value))?.to_string())
}

/// The usage of a resource by pods, or by one container of each.
pub async fn of_resource(
    client: &Client,
    namespace: &str,
    selector: &str,
    resource: &str,
    container: Option<&str>,
) -> Result<Samples, AutoscalerError> {
    let path = format!("/apis/metrics.k8s.io/v1beta1/namespaces/{namespace}/pods?labelSelector={}", escaped(selector));
    let pods: Vec<PodMetrics> =
        read_some(client, &path, "resource", format!("metrics for resource {resource}")).await?;
    let sample = |pod: PodMetrics| {
        let chosen = pod.containers.iter().filter(|own| container.is_none_or(|name| own.name == name));
        // A pod with a container that lacks the metric counts as one without.
        let values: Option<Vec<i64>> = chosen.map(|own| milli(own.usage.get(resource)?)).collect();
        let values = values.filter(|values| !values.is_empty())?;
        let window = apimachinery::duration::parse_go_duration(&pod.window).and_then(|nanos| u64::try_from(nanos).ok());
        let window = window.map_or(WINDOW, Duration::from_nanos);
        Some((pod.metadata.name, PodSample { value: values.iter().sum(), at: pod.timestamp, window }))
    };
    Ok(pods.into_iter().filter_map(sample).collect())
}

/// A custom metric of each pod.
pub async fn of_pods(
    client: &Client,
    namespace: &str,
    selector: &str,
    metric: &str,
    metric_selector: Option<&LabelSelector>,
) -> Result<Samples, AutoscalerError> {
    let path = format!(
        "/apis/custom.metrics.k8s.io/v1beta2/namespaces/{namespace}/pods/*/{metric}?labelSelector={}&metricLabelSelector={}",
        escaped(selector),
        escaped(&selector_text(metric_selector)?)
    );
    let values: Vec<MetricValue> = read(client, &path).await.map_err(|cause| AutoscalerError::Fetch {
        subject: format!("metric {metric}"),
        api: "custom",
        cause,
    })?;
    let sample = |one: MetricValue| {
        let window = one.window_seconds.map_or(WINDOW, Duration::from_secs);
        Some((one.described_object.name, PodSample { value: milli(&one.value)?, at: one.timestamp, window }))
    };
    Ok(values.into_iter().filter_map(sample).collect())
}

/// A custom metric of one object. `resource` is its plural, with its group after a dot.
pub async fn of_object(
    client: &Client,
    namespace: &str,
    object: &CrossVersionObjectReference,
    resource: &str,
    metric: &str,
    metric_selector: Option<&LabelSelector>,
) -> Result<i64, AutoscalerError> {
    let place = match object.kind.as_str() {
        "Namespace" => format!("namespaces/{}/metrics", object.name),
        _ => format!("namespaces/{namespace}/{resource}/{}", object.name),
    };
    let path = format!(
        "/apis/custom.metrics.k8s.io/v1beta2/{place}/{metric}?metricLabelSelector={}",
        escaped(&selector_text(metric_selector)?)
    );
    let values: Vec<MetricValue> = read(client, &path).await.map_err(|cause| AutoscalerError::FetchObject {
        metric: metric.to_owned(),
        object: format!("{} on {namespace} {}", object.kind, object.name),
        cause,
    })?;
    values
        .first()
        .and_then(|one| milli(&one.value))
        .ok_or_else(|| AutoscalerError::NoValue { metric: metric.to_owned() })
}

/// The sum of an external metric.
pub async fn of_elsewhere(
    client: &Client,
    namespace: &str,
    metric: &str,
    metric_selector: Option<&LabelSelector>,
) -> Result<i64, AutoscalerError> {
    let path = format!(
        "/apis/external.metrics.k8s.io/v1beta1/namespaces/{namespace}/{metric}?labelSelector={}",
        escaped(&selector_text(metric_selector)?)
    );
    let values: Vec<MetricValue> =
        read_some(client, &path, "external", format!("external metric {namespace}/{metric}")).await?;
    Ok(values.iter().filter_map(|one| milli(&one.value)).fold(0, i64::saturating_add))
}
