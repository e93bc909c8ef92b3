//! Clients of kube-rs for scenarios, conformance tests and benchmarks.

use std::path::Path;
use std::time::Duration;

use hyper::header::{CONNECTION, HeaderValue};
use hyper_util::rt::TokioExecutor;
use kube::client::{ClientBuilder, ConfigExt as _};
use kube::config::{KubeConfigOptions, Kubeconfig};
use tower::util::MapRequestLayer;
use tower::{BoxError, ServiceBuilder};

/// The server closes an idle HTTP/1 connection after 32 seconds, and a request sent in that moment is lost. kube's own
/// pool keeps connections for 90 seconds.
const POOL_IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Creates a kube-rs client as its documentation describes.
pub async fn kube_client(kubeconfig: &Path) -> anyhow::Result<kube::Client> {
    Ok(kube::Client::try_from(kube_config(kubeconfig).await?)?)
}

/// Returns the configuration for such a client.
pub async fn kube_config(kubeconfig: &Path) -> anyhow::Result<kube::Config> {
    pki::tls::install_provider();
    let config = Kubeconfig::read_from(kubeconfig)?;
    Ok(kube::Config::from_custom_kubeconfig(config, &KubeConfigOptions::default()).await?)
}

/// A client that returns refusals to the conformance tests instead of retrying.
pub async fn conformance_client(kubeconfig: &Path) -> anyhow::Result<kube::Client> {
    let config = kube_config(kubeconfig).await?;
    let pool = hyper_util::client::legacy::Client::builder(TokioExecutor::new())
        .pool_idle_timeout(POOL_IDLE_TIMEOUT)
        .build(config.rustls_https_connector()?);
    let layers = ServiceBuilder::new().layer(config.base_uri_layer()).option_layer(config.auth_layer()?);
    Ok(kube::Client::new(layers.map_err(BoxError::from).service(pool), config.default_namespace))
}

/// The same with a new connection for each request, so that a balancer sends each to another server.
pub async fn unpooled_client(kubeconfig: &Path) -> anyhow::Result<kube::Client> {
    let close = MapRequestLayer::new(|mut request: hyper::Request<kube::client::Body>| {
        // A request for a WebSocket has this header already.
        request.headers_mut().entry(CONNECTION).or_insert(HeaderValue::from_static("close"));
        request
    });
    let mut config = kube_config(kubeconfig).await?;
    config.default_retry = false;
    Ok(ClientBuilder::try_from(config)?.with_layer(&close).build())
}
