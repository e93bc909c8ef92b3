//! The view of HelmCharts, and of the Jobs that run Helm for them.

use std::collections::BTreeMap;

use component_helpers::helm::HelmChartConfigSpec;
use component_helpers::meta::{Condition, DetailedMeta};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The name that k3s uses, so that its objects keep their meaning here.
pub const FINALIZER: &str = "wrangler.cattle.io/on-helm-chart-remove";
/// A HelmChart with this annotation gets no Job.
pub const UNMANAGED: &str = "helmcharts.helm.cattle.io/unmanaged";
/// The annotation with the name of the controller that has claimed a HelmChart.
pub const MANAGED_BY: &str = "helmcharts.cattle.io/managed-by";
/// The name of this controller, and of that of k3s.
pub const MANAGER: &str = "helm-controller";
/// A HelmChart with this annotation has its release already, and gets its first Job when its inputs change. The loop replaces
/// the value `true` with the hash of the inputs that it finds.
pub const INSTALLED: &str = "coracle.io/installed";
/// The label of Jobs and bindings, with the name of their HelmChart.
pub const CHART_LABEL: &str = "helmcharts.helm.cattle.io/chart";
/// The annotation of a Job, with the hash of its inputs.
pub const HASH: &str = "helmcharts.helm.cattle.io/configHash";
const BACKOFF_LIMIT: i32 = 1000;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct HelmChart {
    pub metadata: HelmChartMeta,
    pub spec: HelmChartSpec,
    pub status: Value,
}

client::cached!(HelmChart, "helm.cattle.io", "v1", "helmcharts", at metadata);

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct HelmChartMeta {
    #[serde(flatten)]
    common: DetailedMeta,
    pub finalizers: Vec<String>,
}

impl std::ops::Deref for HelmChartMeta {
    type Target = DetailedMeta;

    fn deref(&self) -> &DetailedMeta {
        &self.common
    }
}

/// `crds.yaml` describes the fields.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HelmChartSpec {
    #[serde(flatten)]
    pub shared: HelmChartConfigSpec,
    pub chart: String,
    pub chart_content: String,
    pub repo: String,
    pub version: String,
    pub target_namespace: String,
    pub create_namespace: bool,
    pub take_ownership: bool,
    pub set: BTreeMap<String, Value>,
    #[serde(rename = "repoCA")]
    pub repo_ca: String,
    #[serde(rename = "repoCAConfigMap")]
    pub repo_ca_config_map: Option<LocalObjectReference>,
    pub auth_secret: Option<LocalObjectReference>,
    pub docker_registry_secret: Option<LocalObjectReference>,
    pub auth_pass_credentials: bool,
    #[serde(rename = "insecureSkipTLSVerify")]
    pub insecure_skip_tls_verify: bool,
    #[serde(rename = "plainHTTP")]
    pub plain_http: bool,
    pub helm_version: String,
    pub bootstrap: bool,
    pub job_image: String,
    pub back_off_limit: Option<i32>,
    pub timeout: String,
    pub pod_security_context: Option<Value>,
    pub security_context: Option<Value>,
    pub driver: Option<String>,
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct LocalObjectReference {
    pub name: String,
}

impl HelmChart {
    pub fn is_deleting(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }

    pub fn is_claimed_by_another(&self) -> bool {
        self.metadata.annotations.get(MANAGED_BY).is_some_and(|name| name != MANAGER)
    }

    pub fn has_finalizer(&self) -> bool {
        self.metadata.finalizers.iter().any(|one| one == FINALIZER)
    }

    pub fn back_off_limit(&self) -> i32 {
        self.spec.back_off_limit.unwrap_or(BACKOFF_LIMIT)
    }

    pub fn target_namespace(&self) -> &str {
        if self.spec.target_namespace.is_empty() { &self.metadata.namespace } else { &self.spec.target_namespace }
    }

    /// Why no Job can install the chart.
    pub fn find_fault(&self) -> Option<&'static str> {
        let spec = &self.spec;
        if spec.chart.is_empty() && spec.chart_content.is_empty() {
            Some("it needs spec.chart or spec.chartContent")
        } else if !matches!(spec.helm_version.as_str(), "" | "v3") {
            Some("only Helm v3 charts are supported")
        } else if spec.chart_content.is_empty() && spec.chart.contains("%{KUBERNETES_API}%/static/") {
            Some("Coracle serves no static charts; put the archive into spec.chartContent")
        } else {
            None
        }
    }

    /// The name of the Job that installs or uninstalls the release.
    pub fn job_name(&self, uninstalls: bool) -> String {
        format!("helm-{}-{}", if uninstalls { "delete" } else { "install" }, self.metadata.name)
    }

    /// No namespace has a colon, so no two charts share this name.
    pub fn binding_name(&self) -> String {
        format!("helm:{}:{}", self.metadata.namespace, self.metadata.name)
    }
}

/// A second view of Jobs, without their pods.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct HelmJob {
    pub metadata: DetailedMeta,
    status: HelmJobStatus,
}

client::cached!(HelmJob, "batch", "v1", "jobs", at metadata);

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct HelmJobStatus {
    conditions: Vec<Condition>,
}

impl HelmJob {
    /// `kind` is `Complete` or `Failed`.
    pub fn has_ended_as(&self, kind: &str) -> bool {
        self.status.conditions.iter().any(|condition| condition.kind == kind && condition.status == "True")
    }

    pub fn has_ended(&self) -> bool {
        self.has_ended_as("Complete") || self.has_ended_as("Failed")
    }

    pub fn annotation(&self, key: &str) -> &str {
        self.metadata.annotations.get(key).map_or("", String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_charts_of_k3s_are_ours_and_those_of_other_controllers_are_not() {
        for (key, name, expected) in
            [(MANAGED_BY, "helm-controller", false), (MANAGED_BY, "another", true), ("a", "b", false)]
        {
            let chart = serde_json::json!({"metadata": {"name": "web", "annotations": {key: name}}, "spec": {}});
            assert_eq!(serde_json::from_value::<HelmChart>(chart).unwrap().is_claimed_by_another(), expected, "{name}");
        }
    }
}
