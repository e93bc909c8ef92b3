//! The view of HelmChartConfigs, the objects of k3s that change the values of a chart.
//! See <https://docs.k3s.io/add-ons/helm>.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::meta::DetailedMeta;

/// The namespace and the name of the one for k3s' packaged Traefik, which the gateway reads.
pub const TRAEFIK_CONFIG: (&str, &str) = ("kube-system", "traefik");

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct HelmChartConfig {
    pub metadata: DetailedMeta,
    pub spec: HelmChartConfigSpec,
}

client::cached!(HelmChartConfig, "helm.cattle.io", "v1", "helmchartconfigs", at metadata);

/// The fields that a HelmChart has too.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HelmChartConfigSpec {
    #[serde(flatten)]
    pub values: HelmValues,
    pub failure_policy: Option<String>,
    pub server_side: Option<String>,
    pub force_conflicts: Option<bool>,
}

/// Later fields override earlier ones.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HelmValues {
    pub values_content: String,
    pub values: Value,
    pub values_secrets: Vec<ValuesSecret>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ValuesSecret {
    pub name: String,
    pub keys: Vec<String>,
    /// The Secret is optional, and its changes start no upgrade.
    pub ignore_updates: bool,
}
