//! Clients of kube-rs for scenarios, conformance tests and benchmarks.

use std::path::Path;

use hyper::header::{CONNECTION, HeaderValue};
use kube::client::ClientBuilder;
use kube::config::{KubeConfigOptions, Kubeconfig};
use tower::util::MapRequestLayer;

/// Creates a kube-rs client as its documentation describes.
pub async fn kube_client(kubeconfig: &Path) -> anyhow::Result<kube::Client> {
    Ok(kube::Client::try_from(kube_config(kubeconfig).await?)?)
}

/// Returns the configuration for such a client.
pub async fn kube_config(kubeconfig: &Path) -> anyhow::Result<kube::Config> {
    // Fails if an earlier call has installed the provider.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let config = Kubeconfig::read_from(kubeconfig)?;
    Ok(kube::Config::from_custom_kubeconfig(config, &KubeConfigOptions::default()).await?)
}

/// A client that returns refusals to the conformance tests instead of retrying.
pub async fn conformance_client(kubeconfig: &Path) -> anyhow::Result<kube::Client> {
    Ok(kube::Client::try_from(without_retries(kubeconfig).await?)?)
}

/// The same with a new connection for each request, so that a balancer sends each to another server.
pub async fn unpooled_client(kubeconfig: &Path) -> anyhow::Result<kube::Client> {
    let close = MapRequestLayer::new(|mut request: hyper::Request<kube::client::Body>| {
        // A request for a WebSocket has this header already.
        request.headers_mut().entry(CONNECTION).or_insert(HeaderValue::from_static("close"));
        request
    });
    Ok(ClientBuilder::try_from(without_retries(kubeconfig).await?)?.with_layer(&close).build())
}

async fn without_retries(kubeconfig: &Path) -> anyhow::Result<kube::Config> {
    let mut config = kube_config(kubeconfig).await?;
    config.default_retry = false;
    Ok(config)
}
