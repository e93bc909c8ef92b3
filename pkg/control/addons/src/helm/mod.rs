//! HelmCharts, as in k3s: a Job runs the real Helm for each. See <https://docs.k3s.io/add-ons/helm>.
//!
//! [`job`] says what a chart needs (pure), and [`sync`] makes the cluster match. Until the cluster has such an object, this
//! costs two watches and no Lease.

mod chart;
pub mod disabled;
mod job;
mod requests;
mod retries;
mod sync;

use std::time::Duration;

use apimachinery::meta::ObjectExt as _;
use client::election::{self, Election};
use client::{Client, Informers, WatchScope, raw};
use component_base::Shutdown;
use component_base::backoff::Backoff;
use component_helpers::helm::{HelmChartConfig, TRAEFIK_CONFIG};
use futures::future::BoxFuture;
use serde_json::Value;

use self::chart::HelmChart;
pub use self::chart::{CHART_LABEL, INSTALLED, UNMANAGED};
pub use self::job::{DEFAULT_IMAGE, HelmJobSettings, job_image};

const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub struct HelmControllerConfig {
    /// May do everything, because it lets the Jobs do so.
    pub client: Client,
    pub election: Election,
    pub node: String,
    pub jobs: HelmJobSettings,
}

/// Runs until `shutdown`.
pub fn run(config: HelmControllerConfig, shutdown: Shutdown) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let informers = Informers::new(config.client.clone(), shutdown.clone());
        let waiting = async {
            if !define_kinds(&config.client).await {
                tracing::info!("another controller has defined HelmCharts; leaving them to it");
                std::future::pending::<()>().await;
            }
            wait_for_work(&informers).await;
        };
        if shutdown.race(waiting).await.is_none() {
            return;
        }
        let lead = |term: Shutdown| {
            let config = config.clone();
            async move { _ = term.race(sync::run(&config, &term)).await }
        };
        election::run(config.client.clone(), config.election.clone(), shutdown, lead).await;
    })
}

/// Returns false if somebody else has defined the kinds.
async fn define_kinds(client: &Client) -> bool {
    let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
    loop {
        match try_to_define(client).await {
            Ok(is_own) => return is_own,
            Err(error) if backoff.failures() > 2 && client::should_log("kinds of Helm") => {
                tracing::warn!(cause = raw::root_cause(&error), "cannot define HelmCharts; retrying");
            }
            Err(_) => {}
        }
        backoff.wait().await;
    }
}

fn definitions() -> Vec<Value> {
    let documents = apimachinery::decode::decode_yaml_documents(include_str!("crds.yaml")).unwrap_or_default();
    documents.iter().flat_map(apimachinery::tree::items).cloned().collect()
}

fn is_own_definition(definition: &Value) -> bool {
    definition["metadata"]["labels"]["app.kubernetes.io/managed-by"] == "coracle"
}

async fn try_to_define(client: &Client) -> Result<bool, kube::Error> {
    let definitions = definitions();
    for definition in &definitions {
        match raw::get(client, &format!("{CRDS}/{}", definition.name())).await {
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            found => {
                let found: Value = serde_json::from_str(&found?).map_err(kube::Error::SerdeError)?;
                if !is_own_definition(&found) {
                    return Ok(false);
                }
            }
        }
    }
    for definition in &definitions {
        sync::apply(client, CRDS, definition).await?;
    }
    Ok(true)
}

/// The gateway reads the configuration of Traefik by itself.
fn is_for_gateway(config: &HelmChartConfig) -> bool {
    (config.metadata.namespace.as_str(), config.metadata.name.as_str()) == TRAEFIK_CONFIG
}

async fn wait_for_work(informers: &Informers) {
    let mut charts = informers.get::<HelmChart>(WatchScope::all()).subscribe();
    let mut configs = informers.get::<HelmChartConfig>(WatchScope::all()).subscribe();
    loop {
        tokio::select! {
            _ = charts.next() => return,
            Some(change) = configs.next() => if change.new.is_some_and(|config| !is_for_gateway(&config)) { return },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chart_has_the_fields_of_a_config() {
        let fields = |definition: &Value| {
            definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"].clone()
        };
        let [config, chart] = &definitions().iter().map(fields).collect::<Vec<_>>()[..] else {
            panic!("not two kinds")
        };
        assert!(config.as_object().unwrap().iter().all(|(name, schema)| chart[name] == *schema));
    }
}
