//! The proxy for requests that leave the cluster, from `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.

use std::io;
use std::sync::OnceLock;
use std::time::Duration;

use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tower::{BoxError, ServiceExt as _};

const TUNNEL_TIMEOUT: Duration = Duration::from_secs(10);
const LOOPBACK: &str = "localhost,127.0.0.0/8,::1";

static OF_PROCESS: OnceLock<ProxySettings> = OnceLock::new();

#[derive(Clone, Debug, Default)]
pub struct ProxySettings {
    http: String,
    https: String,
    direct: String,
}

impl ProxySettings {
    /// Reads the variables. The names and ranges of `cluster` never go through a proxy.
    pub fn read(variable: impl Fn(&str) -> Option<String>, cluster: &[String]) -> Self {
        let get = |name: &str| {
            [name.to_owned(), name.to_lowercase()]
                .iter()
                .filter_map(|name| variable(name))
                .find(|text| !text.is_empty())
        };
        let direct: Vec<String> =
            get("NO_PROXY").into_iter().chain([LOOPBACK.to_owned()]).chain(cluster.to_vec()).collect();
        let http = get("HTTP_PROXY").unwrap_or_default();
        let https = get("HTTPS_PROXY").unwrap_or_default();
        Self { http, https, direct: direct.join(",") }
    }

    /// Makes these the proxies of [`tunnel`]. Only the first call has an effect.
    pub fn install(self) {
        let _ = OF_PROCESS.set(self);
    }

    /// The variables for a program that this process starts; none without a proxy.
    pub fn variables(&self) -> Vec<(&'static str, String)> {
        if self.http.is_empty() && self.https.is_empty() {
            return Vec::new();
        }
        vec![("HTTP_PROXY", self.http.clone()), ("HTTPS_PROXY", self.https.clone()), ("NO_PROXY", self.direct.clone())]
    }

    async fn tunnel(&self, host: &str, port: u16) -> Option<io::Result<TcpStream>> {
        let host = if host.contains(':') && !host.starts_with('[') { format!("[{host}]") } else { host.to_owned() };
        let target: Uri = format!("https://{host}:{port}").parse().ok()?;
        let proxy =
            Matcher::builder().https(self.https.clone()).no(self.direct.clone()).build_lossy().intercept(&target)?;
        // The address has no password any more.
        let failed = |why: &dyn std::fmt::Display| io::Error::other(format!("proxyconnect {}: {why}", proxy.uri()));
        if proxy.uri().scheme_str() != Some("http") {
            return Some(Err(failed(&"HTTPS_PROXY must begin with http://")));
        }
        let mut tunnel = Tunnel::new(proxy.uri().clone(), HttpConnector::new());
        if let Some(login) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(login.clone());
        }
        Some(match tokio::time::timeout(TUNNEL_TIMEOUT, tunnel.oneshot(target)).await {
            Ok(Ok(stream)) => Ok(stream.into_inner()),
            Ok(Err(error)) => Err(failed(&error)),
            Err(_) => Err(failed(&"i/o timeout")),
        })
    }
}

/// Connects to an HTTPS server through the proxy. `None` if the server is to be reached directly.
pub async fn tunnel(host: &str, port: u16) -> Option<io::Result<TcpStream>> {
    OF_PROCESS.get()?.tunnel(host, port).await
}

/// Connects to the server of `url` through the proxy if there is one for it, and otherwise with `direct`.
pub async fn connect(direct: HttpConnector, url: Uri) -> Result<TokioIo<TcpStream>, BoxError> {
    if url.scheme_str() == Some("https")
        && let Some(stream) = tunnel(url.host().unwrap_or_default(), url.port_u16().unwrap_or(443)).await
    {
        return Ok(TokioIo::new(stream?));
    }
    Ok(direct.oneshot(url).await?)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn only_servers_outside_go_through_the_proxy() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let variable = |name: &str| match name {
            "https_proxy" => Some(format!("http://me:secret@{address}")),
            "NO_PROXY" => Some("intranet.test".to_owned()),
            _ => None,
        };
        let proxies = ProxySettings::read(variable, &["10.42.0.0/16".to_owned(), ".svc".to_owned()]);
        for host in ["wiki.intranet.test", "10.42.1.5", "hook.default.svc", "localhost", "::1"] {
            assert!(proxies.tunnel(host, 443).await.is_none(), "{host}");
        }
        let proxy = async {
            let (mut stream, _) = listener.accept().await.expect("a client");
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.expect("a request"));
            }
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.expect("sent");
            String::from_utf8(head).expect("text")
        };
        let (stream, head) = tokio::join!(proxies.tunnel("login.test", 8443), proxy);
        stream.expect("it uses the proxy").expect("a tunnel");
        assert!(head.starts_with("CONNECT login.test:8443 ") && head.contains("Basic bWU6c2VjcmV0"), "{head}");
    }
}
