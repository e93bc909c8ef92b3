//! The stand-in for etcd stores nothing. It passes the health check, and tells the API server its data directory. So the
//! data outlives a restart of the API server, and envtest removes it.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use axum::Router;
use axum::body::Bytes;
use axum::http::Request;
use axum::routing::get;
use component_base::http::{self, Body, Client, Handler};
use http_body_util::{BodyExt as _, Limited};
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;

use crate::flags::GoFlags;

const DATA_DIR_PATH: &str = "/coracle/data-dir";
const ANSWER_LIMIT: Duration = Duration::from_secs(10);
const ANSWER_BYTES_MAX: usize = 8 << 10;

pub(crate) async fn run(mut flags: GoFlags) -> anyhow::Result<()> {
    let data_dir = std::path::absolute(flags.require("data-dir")?)?.display().to_string();
    let urls = flags.take_list("listen-client-urls");
    let url = urls.first().context("--listen-client-urls is required")?;
    let address =
        url.strip_prefix("http://").with_context(|| format!("--listen-client-urls {url}: only http works"))?;
    let listener = tokio::net::TcpListener::bind(address.trim_end_matches('/')).await.with_context(|| url.clone())?;
    tracing::info!("Coracle stands in for etcd, and serves none of its API; its other flags have no effect");
    let routes = Router::new()
        .route("/health", get(async || r#"{"health":"true"}"#))
        .route(DATA_DIR_PATH, get(async move || data_dir));
    tokio::select! {
        never = http::serve_all(listener, Handler::of_service(routes)) => match never {},
        signal = host::service::wait_for_signal() => signal,
    }
}

/// Asks the stand-in at `url`.
pub(crate) async fn data_dir(url: &str) -> anyhow::Result<PathBuf> {
    let ask = async {
        let client = Client::new(&legacy::Builder::new(TokioExecutor::new()), HttpConnector::new());
        let request = Request::get(format!("{}{DATA_DIR_PATH}", url.trim_end_matches('/'))).body(Body::default())?;
        let response = client.request(request).await?;
        ensure!(response.status().is_success(), "Coracle cannot use a real etcd; start the one of `coracle envtest`");
        let body = Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect().await;
        let body: Bytes = body.map_err(anyhow::Error::from_boxed)?.to_bytes();
        Ok(PathBuf::from(std::str::from_utf8(&body)?))
    };
    tokio::time::timeout(ANSWER_LIMIT, ask).await?.with_context(|| format!("--etcd-servers {url}"))
}
