//! The problems of HelmCharts.

use admin_api::problem::{Problem, area};
use client::{Client, raw};
use serde::Deserialize;

/// The controller's own type has the whole archive of each chart.
#[derive(Default, Deserialize)]
#[serde(default)]
struct ChartList {
    items: Vec<Chart>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Chart {
    metadata: ChartMeta,
    status: ChartStatus,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ChartMeta {
    deletion_timestamp: Option<String>,
    namespace: String,
    name: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ChartStatus {
    job_name: String,
    conditions: Vec<ChartCondition>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ChartCondition {
    r#type: String,
    status: String,
    message: String,
}

pub async fn check(client: &Client) -> kube::Result<Vec<Problem>> {
    let charts: Option<ChartList> = raw::get_object(client, "/apis/helm.cattle.io/v1/helmcharts").await?;
    Ok(charts.unwrap_or_default().items.iter().filter_map(judge).collect())
}

/// A chart without conditions belongs to no controller of ours.
fn judge(Chart { metadata: ChartMeta { namespace, name, deletion_timestamp }, status }: &Chart) -> Option<Problem> {
    let find = |kind: &str, value: &str| status.conditions.iter().find(|it| it.r#type == kind && it.status == value);
    let (reason, cause) = match find("Failed", "True") {
        Some(failed) => ("ChartFailed", &*failed.message),
        None if deletion_timestamp.is_some() => {
            ("ChartNotRemoved", "it is deleted, and Helm has not uninstalled it yet")
        }
        None => find("Ready", "False").map(|_| ("ChartNotReady", "Helm has not succeeded yet"))?,
    };
    let edit = format!("`coracle kubectl edit helmchart -n {namespace} {name}`");
    let remedy = match &*status.job_name {
        "" => format!("Correct it: {edit}."),
        job => format!(
            "If this lasts, run `coracle kubectl describe pod -n {namespace} -l job-name={job}`. If the pod has started, \
             `coracle kubectl logs -n {namespace} job/{job}` shows Helm's output. Helm runs again after a correction \
             with {edit}, or in its manifest if it has one."
        ),
    };
    let subject = format!("{namespace}/{name}");
    Some(Problem::new(area::CHARTS, reason, &subject, format!("HelmChart {subject}: {cause}"), &remedy))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_chart_is_a_problem_until_helm_has_succeeded() {
        for (failed, ready, expected) in
            [("False", "True", None), ("False", "False", Some("ChartNotReady")), ("True", "False", Some("ChartFailed"))]
        {
            let conditions = json!([{"type": "Failed", "status": failed}, {"type": "Ready", "status": ready}]);
            let chart = from_value(json!({"status": {"conditions": conditions}})).unwrap();
            assert_eq!(judge(&chart).map(|problem| problem.reason).as_deref(), expected);
        }
    }
}
