//! A small HTTP client with one persistent connection per worker, so that measurements show the server's cost.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use serde_json::Value;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::wire::{LIMIT, Wire};

/// A server and the credentials for it.
#[derive(Clone)]
pub struct Target {
    pub name: String,
    authority: String,
    token: Option<String>,
    tls: Arc<ClientConfig>,
    is_http2: bool,
}

impl Target {
    /// Reads the server and the user of a kubeconfig with embedded certificates.
    pub fn from_kubeconfig(name: &str, path: &Path) -> anyhow::Result<Self> {
        let text = std::fs::read_to_string(path).with_context(|| path.display().to_string())?;
        let config: Value = serde_saphyr::from_str(&text)?;
        let server = config["clusters"][0]["cluster"]["server"].as_str().context("the kubeconfig names no server")?;
        let user = &config["users"][0]["user"];
        let pem = |field: &str| {
            let text = user[field].as_str().with_context(|| format!("the kubeconfig has no {field}"))?;
            anyhow::Ok(base64::engine::general_purpose::STANDARD.decode(text)?)
        };
        let chain = CertificateDer::pem_slice_iter(&pem("client-certificate-data")?).collect::<Result<Vec<_>, _>>()?;
        let key = PrivateKeyDer::from_pem_slice(&pem("client-key-data")?)?;
        let tls = pki::tls::unverified_client()?.with_client_auth_cert(chain, key)?;
        Ok(Self {
            name: name.to_owned(),
            authority: authority(server)?,
            token: None,
            tls: Arc::new(tls),
            is_http2: false,
        })
    }

    /// Any Kubernetes API server, with a bearer token.
    pub fn with_token(name: &str, url: &str, token: &str) -> anyhow::Result<Self> {
        let tls = pki::tls::unverified_client()?.with_no_client_auth();
        let token = Some(format!("Bearer {token}"));
        Ok(Self { name: name.to_owned(), authority: authority(url)?, token, tls: Arc::new(tls), is_http2: false })
    }

    /// Returns the same server with a bearer token instead of other credentials.
    pub fn by_token(&self, token: &str) -> anyhow::Result<Self> {
        Self::with_token(&self.name, &format!("https://{}", self.authority), token)
    }

    /// Returns the same server with a client certificate instead of other credentials.
    pub fn by_certificate(&self, leaf: &pki::Leaf) -> anyhow::Result<Self> {
        let tls =
            pki::tls::unverified_client()?.with_client_auth_cert(vec![leaf.cert.clone()], leaf.key.to_rustls())?;
        Ok(Self { token: None, tls: Arc::new(tls), is_http2: false, ..self.clone() })
    }

    /// Uses HTTP/2 instead of HTTP/1.1.
    #[must_use]
    pub fn over_http2(&self) -> Self {
        let mut tls = ClientConfig::clone(&self.tls);
        tls.alpn_protocols = vec![b"h2".to_vec()];
        Self { tls: tls.into(), is_http2: true, ..self.clone() }
    }

    /// Makes every connection begin with a whole handshake.
    #[must_use]
    pub fn without_resumption(&self) -> Self {
        let mut tls = ClientConfig::clone(&self.tls);
        tls.resumption = rustls::client::Resumption::disabled();
        Self { tls: tls.into(), ..self.clone() }
    }

    pub fn is_http2(&self) -> bool {
        self.is_http2
    }

    /// Returns the same user at another server of the cluster, `HOST:PORT`.
    pub fn at(&self, authority: &str) -> Self {
        Self { authority: authority.to_owned(), ..self.clone() }
    }

    /// Opens an HTTP/1.1 connection for sequential requests at the lowest cost.
    pub async fn wire(&self) -> anyhow::Result<Wire> {
        Ok(Wire::new(self.stream().await?, &self.authority, self.token.as_deref()))
    }

    pub async fn connect(&self) -> anyhow::Result<Connection> {
        let stream = TokioIo::new(self.stream().await?);
        let sender = if self.is_http2 {
            let (sender, connection) = http2::handshake(TokioExecutor::new(), stream).await?;
            tokio::spawn(connection);
            Sender::Http2(sender)
        } else {
            let (sender, connection) = http1::handshake(stream).await?;
            tokio::spawn(connection);
            Sender::Http1(sender)
        };
        Ok(Connection { sender, target: self.clone() })
    }

    pub async fn stream(&self) -> anyhow::Result<TlsStream<TcpStream>> {
        let stream = TcpStream::connect(&self.authority).await.with_context(|| self.authority.clone())?;
        stream.set_nodelay(true)?;
        let host = self.authority.rsplit_once(':').map_or(&*self.authority, |(host, _)| host);
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())?;
        Ok(TlsConnector::from(self.tls.clone()).connect(name, stream).await?)
    }
}

enum Sender {
    Http1(http1::SendRequest<Full<Bytes>>),
    Http2(http2::SendRequest<Full<Bytes>>),
}

/// A persistent connection.
pub struct Connection {
    sender: Sender,
    target: Target,
}

impl Connection {
    pub async fn send(&mut self, method: Method, path: &str, body: Bytes) -> anyhow::Result<Response<Incoming>> {
        let content = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
        self.send_with(method, path, &[("accept", "application/json"), ("content-type", content)], body).await
    }

    /// Like [`send`](Self::send), with these headers instead of the usual media types.
    pub async fn send_with(
        &mut self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> anyhow::Result<Response<Incoming>> {
        let authority = &self.target.authority;
        let request = match self.sender {
            Sender::Http1(_) => Request::builder().uri(path).header("host", authority),
            Sender::Http2(_) => Request::builder().uri(format!("https://{authority}{path}")),
        };
        let mut request =
            headers.iter().fold(request.method(&method), |request, (name, value)| request.header(*name, *value));
        if let Some(token) = &self.target.token {
            request = request.header("authorization", token);
        }
        let request = request.body(Full::new(body))?;
        let answer = async {
            match &mut self.sender {
                Sender::Http1(sender) => {
                    sender.ready().await?;
                    sender.send_request(request).await
                }
                Sender::Http2(sender) => {
                    sender.ready().await?;
                    sender.send_request(request).await
                }
            }
        };
        Ok(tokio::time::timeout(LIMIT, answer).await.context("no answer in time")??)
    }

    /// Sends a request and returns the whole response, even if it is an error.
    pub async fn exchange(
        &mut self,
        method: Method,
        path: &str,
        body: impl Into<Bytes>,
    ) -> anyhow::Result<(StatusCode, Bytes)> {
        let answer = self.send(method, path, body.into()).await?;
        let status = answer.status();
        Ok((status, answer.into_body().collect().await?.to_bytes()))
    }

    /// Sends a request and returns the body. Fails unless the status is a success.
    pub async fn call(&mut self, method: Method, path: &str, body: impl Into<Bytes>) -> anyhow::Result<Bytes> {
        let (status, body) = self.exchange(method, path, body).await?;
        ensure!(status.is_success(), "{path}: {status} {}", String::from_utf8_lossy(&body));
        Ok(body)
    }
}

fn authority(url: &str) -> anyhow::Result<String> {
    let rest = url.strip_prefix("https://").with_context(|| format!("{url}: expected https://HOST:PORT"))?;
    let authority = rest.trim_end_matches('/');
    Ok(if authority.contains(':') { authority.to_owned() } else { format!("{authority}:443") })
}
