//! Creates a [`Client`]: over TLS from a kubeconfig, or directly for a service in this process.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use component_base::http::{Client as Transport, body};
use component_base::proxy;
use futures::future::BoxFuture;
use http::header::USER_AGENT;
use http::{HeaderValue, Request, Response};
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::{Connection, HttpConnector};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use kube::client::{Body, ConfigExt as _};
use kube::config::{AuthInfo, KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use pki::ServerTrust;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use secrecy::ExposeSecret as _;
use tower::{BoxError, Service, ServiceBuilder};

use crate::kubeconfig_file;
use crate::refusals::reporting_client;

const KEEP_ALIVE: Duration = Duration::from_secs(15);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a client could not be created. The kubeconfig is at fault, not the network.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("kubeconfig {path}: {source}")]
    Kubeconfig {
        path: PathBuf,
        #[source]
        source: Box<kube::config::KubeconfigError>,
    },
    #[error("kubeconfig: cannot read {path}: {source}")]
    Read {
        path: String,
        #[source]
        source: std::io::Error,
    },
    #[error("kubeconfig: {field} is not base64: {source}")]
    Base64 {
        field: &'static str,
        #[source]
        source: base64::DecodeError,
    },
    #[error("kubeconfig: {field} is not PEM: {source}")]
    Pem {
        field: &'static str,
        #[source]
        source: rustls::pki_types::pem::Error,
    },
    #[error("kubeconfig: a client certificate and its key must be given together")]
    HalfIdentity,
    #[error("kubeconfig: certificate-authority has no usable certificate")]
    NoAuthority,
    #[error("kubeconfig: tls-server-name must be a host name or an IP address")]
    ServerName,
    #[error("TLS: {0}")]
    Tls(#[from] rustls::Error),
    #[error("kubeconfig: {0}")]
    Auth(#[source] Box<kube::Error>),
}

/// The contents of a kubeconfig, which may be a pipe or a list of files.
pub fn read_kubeconfig(path: &Path) -> Result<Kubeconfig, Error> {
    kubeconfig_file::read(path).map_err(|source| Error::Kubeconfig { path: path.to_owned(), source: Box::new(source) })
}

/// The certificates, in PEM, that verify the server of a kubeconfig's current context.
pub fn authority(path: &Path) -> Result<String, Error> {
    let kubeconfig = read_kubeconfig(path)?;
    let current = kubeconfig.current_context.unwrap_or_default();
    let context = kubeconfig.contexts.into_iter().find(|named| named.name == current).and_then(|named| named.context);
    let name = context.map(|context| context.cluster).unwrap_or_default();
    let cluster = kubeconfig.clusters.into_iter().find(|named| named.name == name).and_then(|named| named.cluster);
    let cluster = cluster.ok_or(Error::NoAuthority)?;
    let inline = cluster.certificate_authority_data.as_deref();
    let file = cluster.certificate_authority.as_deref();
    let pem = inline_or_file("certificate-authority", inline, file)?.ok_or(Error::NoAuthority)?;
    String::from_utf8(pem).map_err(|_| Error::NoAuthority)
}

/// A client for the current context of a kubeconfig: TLS with a client certificate or a token, HTTP/2, no rate limit.
pub fn from_kubeconfig(path: &Path) -> BoxFuture<'_, Result<Client, Error>> {
    from_kubeconfig_with_agent(path, "coracle")
}

/// The same, with the user agent `agent`.
pub fn from_kubeconfig_with_agent<'a>(path: &'a Path, agent: &'a str) -> BoxFuture<'a, Result<Client, Error>> {
    Box::pin(async move { client_of(&read_config(path).await?, agent, HttpVersions::All) })
}

/// A client that speaks only HTTP/1, which a request needs to switch to WebSocket.
pub fn from_kubeconfig_for_upgrades(path: &Path) -> BoxFuture<'_, Result<Client, Error>> {
    Box::pin(async move { client_of(&read_config(path).await?, "coracle", HttpVersions::Http1) })
}

/// A client for a webhook whose kubeconfig has its whole URL as the server, and the path and query of that URL.
pub async fn webhook_from_kubeconfig(path: &Path) -> Result<(Client, String), Error> {
    let mut config = read_config(path).await?;
    let mut url = config.cluster_url.clone().into_parts();
    let target = url.path_and_query.replace(http::uri::PathAndQuery::from_static("/"));
    config.cluster_url = http::Uri::from_parts(url).unwrap_or(config.cluster_url);
    Ok((
        client_of(&config, "kube-apiserver", HttpVersions::All)?,
        target.map_or_else(|| "/".to_owned(), |target| target.to_string()),
    ))
}

fn read_config(path: &Path) -> BoxFuture<'_, Result<Config, Error>> {
    Box::pin(async move {
        let kubeconfig_error = |source| Error::Kubeconfig { path: path.to_owned(), source: Box::new(source) };
        let kubeconfig = read_kubeconfig(path)?;
        Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await.map_err(kubeconfig_error)
    })
}

fn client_of(config: &Config, agent: &str, versions: HttpVersions) -> Result<Client, Error> {
    let mut http = HttpConnector::new();
    http.enforce_http(false);
    http.set_nodelay(true);
    http.set_connect_timeout(Some(CONNECT_TIMEOUT));
    let connector = tower::service_fn(move |url| proxy::connect(http.clone(), url));
    let name = config.tls_server_name.clone().filter(|name| !name.is_empty());
    let name = name.map(ServerName::try_from).transpose().map_err(|_| Error::ServerName)?;
    let transport = transport(tls_config(config)?, name, connector, KEEP_ALIVE, versions);

    let auth = |e| Error::Auth(Box::new(e));
    let agent = HeaderValue::from_str(agent).unwrap_or(HeaderValue::from_static("coracle"));
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.auth_layer().map_err(auth)?)
        .layer(config.extra_headers_layer().map_err(auth)?)
        .map_request(move |mut request: Request<Body>| {
            request.headers_mut().entry(USER_AGENT).or_insert_with(|| agent.clone());
            request
        })
        .map_err(BoxError::from)
        .service_fn(move |request: Request<Body>| transport.request(request.map(body)));
    Ok(reporting_client(service, &config.default_namespace))
}

#[derive(Clone, Copy)]
pub(crate) enum HttpVersions {
    All,
    Http1,
}

/// An HTTP client on the connections that `connector` opens, with HTTP/2 if the server supports it. It probes a
/// connection after `keep_alive` of silence, and closes it if the probe gets no answer for as long again.
pub(crate) fn transport<C>(
    tls: rustls::ClientConfig,
    server_name: Option<ServerName<'static>>,
    connector: C,
    keep_alive: Duration,
    versions: HttpVersions,
) -> Transport
where
    C: Service<http::Uri> + Clone + Send + Sync + 'static,
    C::Response: Connection + hyper::rt::Read + hyper::rt::Write + Send + Unpin + 'static,
    C::Future: Send + 'static,
    C::Error: Into<BoxError>,
{
    let mut builder = hyper_rustls::HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http();
    if let Some(name) = server_name {
        builder = builder.with_server_name_resolver(hyper_rustls::FixedServerNameResolver::new(name));
    }
    let https = match versions {
        HttpVersions::All => builder.enable_all_versions().wrap_connector(connector),
        HttpVersions::Http1 => builder.enable_http1().wrap_connector(connector),
    };
    let mut settings = legacy::Client::builder(TokioExecutor::new());
    settings
        .timer(TokioTimer::new())
        .pool_timer(TokioTimer::new())
        .http2_keep_alive_interval(keep_alive)
        .http2_keep_alive_timeout(keep_alive)
        .http2_keep_alive_while_idle(true)
        // The same flow control windows as client-go, so that long lists need not wait for window updates.
        .http2_initial_stream_window_size(4 << 20)
        .http2_initial_connection_window_size(16 << 20);
    Transport::new(&settings, https)
}

/// A client that calls `service` directly. The service is the API server's own stack, with an identity attached.
pub fn in_process<S, B>(service: S, default_namespace: &str) -> Client
where
    S: Service<Request<Body>, Response = Response<B>> + Clone + Send + 'static,
    S::Future: Send + 'static,
    S::Error: Into<BoxError>,
    B: http_body::Body<Data = bytes::Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    reporting_client(service, default_namespace)
}

fn trust_of(config: &Config) -> Result<ServerTrust, Error> {
    let Some(certs) = &config.root_cert else {
        return Ok(if config.accept_invalid_certs { ServerTrust::Anyone } else { ServerTrust::MACHINE });
    };
    if certs.is_empty() && config.cluster_url.scheme_str() != Some("http") {
        return Err(Error::NoAuthority);
    }
    if config.accept_invalid_certs {
        tracing::warn!("kubeconfig: insecure-skip-tls-verify has no effect beside certificate-authority; remove one");
    }

    Ok(ServerTrust::Authorities(certs.iter().flat_map(|der| pki::to_pem("CERTIFICATE", der).into_bytes()).collect()))
}

fn tls_config(config: &Config) -> Result<rustls::ClientConfig, Error> {
    let builder = trust_of(config)?.client().map_err(|_| Error::NoAuthority)?;
    match identity(&config.auth_info)? {
        Some((chain, key)) => Ok(builder.with_client_auth_cert(chain, key)?),
        None => Ok(builder.with_no_client_auth()),
    }
}

type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

fn identity(auth: &AuthInfo) -> Result<Option<Identity>, Error> {
    const CERTIFICATE: &str = "client-certificate";
    const KEY: &str = "client-key";
    let chain =
        inline_or_file(CERTIFICATE, auth.client_certificate_data.as_deref(), auth.client_certificate.as_deref())?;
    let key_data = auth.client_key_data.as_ref().map(|key| key.expose_secret());
    let key = inline_or_file(KEY, key_data, auth.client_key.as_deref())?;
    match (chain, key) {
        (None, None) => Ok(None),
        (Some(chain), Some(key)) => {
            let chain = CertificateDer::pem_slice_iter(&chain).collect::<Result<Vec<_>, _>>();
            let chain = chain.map_err(|source| Error::Pem { field: CERTIFICATE, source })?;
            let key = PrivateKeyDer::from_pem_slice(&key).map_err(|source| Error::Pem { field: KEY, source })?;
            Ok(Some((chain, key)))
        }
        _ => Err(Error::HalfIdentity),
    }
}

fn inline_or_file(field: &'static str, inline: Option<&str>, file: Option<&str>) -> Result<Option<Vec<u8>>, Error> {
    match (inline, file) {
        (Some(text), _) => STANDARD.decode(text).map(Some).map_err(|source| Error::Base64 { field, source }),
        (None, Some(path)) => fs::read(path).map(Some).map_err(|source| Error::Read { path: path.to_owned(), source }),
        (None, None) => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_are_trusted_as_kubectl_does() {
        let authority = pki::CertificateAuthority::generate("office").expect("a CA");
        let trust = |root_cert, accept_invalid_certs| {
            let mut config = Config::new(http::Uri::from_static("https://auth.example.com"));
            (config.root_cert, config.accept_invalid_certs) = (root_cert, accept_invalid_certs);
            trust_of(&config).ok()
        };
        assert_eq!(trust(None, false), Some(ServerTrust::MACHINE));
        assert_eq!(trust(None, true), Some(ServerTrust::Anyone));
        assert_eq!(trust(Some(Vec::new()), false), None, "a file without a certificate is a mistake");

        let pinned = Some(ServerTrust::Authorities(authority.cert_pem().into_bytes()));
        assert_eq!(trust(Some(vec![authority.cert().to_vec()]), false), pinned);
        assert_eq!(trust(Some(vec![authority.cert().to_vec()]), true), pinned);
    }

    #[test]
    fn the_authority_of_the_current_context_may_be_a_file() {
        let directory = tempfile::tempdir().expect("a directory");
        fs::write(directory.path().join("ca.crt"), "its certificate").expect("written");
        let kubeconfig = directory.path().join("config");
        let text = |current: &str| {
            format!(
                "current-context: {current}\nclusters:\n\
                - {{name: other, cluster: {{server: 'https://a', certificate-authority-data: b3RoZXI=}}}}\n\
                - {{name: own, cluster: {{server: 'https://b', certificate-authority: ca.crt}}}}\n\
                contexts:\n- {{name: o, context: {{cluster: other}}}}\n- {{name: w, context: {{cluster: own}}}}\n"
            )
        };
        for (current, expected) in [("o", Some("other")), ("w", Some("its certificate")), ("x", None)] {
            fs::write(&kubeconfig, text(current)).expect("written");
            assert_eq!(authority(&kubeconfig).ok().as_deref(), expected, "{current}");
        }
    }
}
