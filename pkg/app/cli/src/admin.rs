//! Access to the cluster as its administrator.

use anyhow::{Context as _, anyhow};
use client::{Client, raw};
use config::joining::AdminOptions;
use serde::de::DeserializeOwned;

pub async fn connect(admin: &AdminOptions) -> anyhow::Result<Client> {
    let client = client::from_kubeconfig_with_agent(&admin.kubeconfig, "coracle").await;
    client.map_err(explain_kubeconfig)
}

fn explain_kubeconfig(error: client::Error) -> anyhow::Error {
    if let client::Error::Kubeconfig { source, .. } = &error
        && let kube::config::KubeconfigError::ReadConfig(cause, file) = &**source
    {
        let advice = "Run this on a server as root, or give the administrator's kubeconfig with --kubeconfig";
        return anyhow!("cannot read {}: {cause}. {advice}", file.display());
    }
    error.into()
}

/// Reads JSON at `path` from the server in the kubeconfig.
pub async fn get<T: DeserializeOwned>(admin: &AdminOptions, path: &str) -> anyhow::Result<T> {
    let client = connect(admin).await?;
    let text = raw::get(&client, path).await.map_err(|error| explain(admin, error))?;
    apimachinery::json::from_str(&text).with_context(|| format!("response of {path}"))
}

pub fn explain(admin: &AdminOptions, error: kube::Error) -> anyhow::Error {
    let server = format!("the server of --kubeconfig {}", admin.kubeconfig.display());
    match error {
        kube::Error::Api(status) => anyhow!("{server}: {}", status.message),
        kube::Error::SerdeError(error) => anyhow!("{server} sent an unknown response: {error}"),
        error => anyhow!("{server} does not answer; is it running? ({})", raw::root_cause(&error)),
    }
}

/// The kubeconfig without the credentials of other clusters.
pub fn current_context(admin: &AdminOptions) -> anyhow::Result<kube::config::Kubeconfig> {
    let mut config = client::read_kubeconfig(&admin.kubeconfig).map_err(explain_kubeconfig)?;
    config.contexts.retain(|named| Some(&named.name) == config.current_context.as_ref());
    let context = config.contexts.first().and_then(|named| named.context.clone()).unwrap_or_default();
    config.clusters.retain(|named| named.name == context.cluster);
    config.auth_infos.retain(|named| Some(&named.name) == context.user.as_ref());
    Ok(config)
}

/// The host and the port of a URL or an address.
pub fn split_url(url: &str) -> (&str, Option<&str>) {
    fleet::host_and_port(url.trim_start_matches("https://").trim_end_matches('/'))
}
