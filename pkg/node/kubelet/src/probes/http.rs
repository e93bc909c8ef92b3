//! HTTP and HTTPS GET requests for probes and hooks. Certificates are not verified, like in upstream: the response only
//! shows that the pod is alive.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use component_base::http::{Body, BoxStream, handshake_http1};
use component_base::task;
use http::header;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use k8s_openapi::api::core::v1::{ContainerPort, HTTPGetAction};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use url::{Position, Url};

use super::{ProbeOutcome, UnknownPort, resolve_port};

const BODY_MAX: usize = 10 * 1024;
const HEADERS_MAX: usize = 1000;
const REQUESTS_MAX: usize = 10;
/// The status codes of redirects to follow.
const MOVED: [u16; 5] = [301, 302, 303, 307, 308];

/// A GET request.
#[derive(Clone, Debug)]
pub struct ProbeRequest {
    pub tls: bool,
    pub host: String,
    pub port: u16,
    pub path: String,
    pub headers: Vec<(String, String)>,
}

pub struct ProbeResponse {
    status: u16,
    location: Option<String>,
    body: String,
}

/// A failed GET, in the words of Go's HTTP client.
#[derive(Debug, thiserror::Error)]
#[error("Get \"{url}\": {source}")]
pub struct GetError {
    url: String,
    source: RequestError,
}

impl GetError {
    /// Whether the server answered the TLS handshake with something else than TLS.
    pub fn is_plain_answer(&self) -> bool {
        let RequestError::Tls(error) = &self.source else { return false };
        let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
        matches!(cause, Some(rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType)))
    }
}

#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error("stopped after 10 redirects")]
    Redirects,
    #[error("context deadline exceeded (Client.Timeout exceeded while awaiting headers)")]
    Timeout,
    #[error("dial tcp {address}: {source}")]
    Dial { address: String, source: std::io::Error },
    #[error(transparent)]
    Name(#[from] rustls::pki_types::InvalidDnsNameError),
    #[error(transparent)]
    Tls(std::io::Error),
    #[error(transparent)]
    Message(#[from] http::Error),
    #[error(transparent)]
    Http(#[from] hyper::Error),
}

impl ProbeRequest {
    pub fn from_action(action: &HTTPGetAction, pod_ip: &str, ports: &[ContainerPort]) -> Result<Self, UnknownPort> {
        let port = resolve_port(&action.port, ports)?;
        let host = action.host.as_deref().filter(|h| !h.is_empty()).unwrap_or(pod_ip);
        let path = escaped(action.path.as_deref().unwrap_or("/"));
        Ok(Self {
            tls: action.scheme.as_deref() == Some("HTTPS"),
            host: host.to_owned(),
            port,
            path: if path.starts_with('/') { path } else { format!("/{path}") },
            headers: action.http_headers.iter().flatten().map(|h| (h.name.clone(), h.value.clone())).collect(),
        })
    }

    fn authority(&self) -> String {
        let host = if self.host.contains(':') { format!("[{}]", self.host) } else { self.host.clone() };
        format!("{host}:{}", self.port)
    }

    fn url(&self) -> String {
        format!("{}://{}{}", if self.tls { "https" } else { "http" }, self.authority(), self.path)
    }
}

/// The characters that a path and query cannot carry.
const ESCAPED: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'#')
    .add(b'<')
    .add(b'>')
    .add(b'\\')
    .add(b'^')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}');

/// A path and query as a request can carry them. A text that is no valid URL is a path as a whole, as in Go.
fn escaped(text: &str) -> String {
    let is_escape = |after: &str| after.get(..2).is_some_and(|digits| digits.bytes().all(|b| b.is_ascii_hexdigit()));
    let target = text.split('#').next().unwrap_or_default();
    let is_url = target.split('?').next().unwrap_or_default().split('%').skip(1).all(is_escape);
    const WHOLE_PATH: &AsciiSet = &ESCAPED.add(b'%').add(b'?');
    if is_url { utf8_percent_encode(without_origin(target), ESCAPED) } else { utf8_percent_encode(text, WHOLE_PATH) }
        .to_string()
}

/// Some charts give a whole URL as the path. Upstream replaces its scheme and host.
fn without_origin(url: &str) -> &str {
    let rest = ["http://", "https://", "//"].iter().find_map(|start| url.strip_prefix(start));
    let Some(rest) = rest.filter(|_| !url.starts_with("///")) else { return url };
    rest.find(['/', '?']).map_or("", |at| &rest[at..])
}

pub async fn probe(request: &ProbeRequest, timeout: Duration) -> ProbeOutcome {
    match get(request, timeout).await {
        Err(error) => ProbeOutcome::Failure(error.to_string()),
        Ok(answer) if (200..300).contains(&answer.status) => ProbeOutcome::Success,
        Ok(answer) if (300..400).contains(&answer.status) => {
            ProbeOutcome::Warning(format!("Probe terminated redirects, Response body: {}", answer.body))
        }
        Ok(answer) => ProbeOutcome::Failure(format!("HTTP probe failed with statuscode: {}", answer.status)),
    }
}

/// Sends the request and reads the beginning of the response. Follows redirects to the same host.
pub async fn get(request: &ProbeRequest, timeout: Duration) -> Result<ProbeResponse, GetError> {
    let mut at = request.clone();
    let following = async {
        for _ in 0..REQUESTS_MAX {
            let answer = get_once(&at).await?;
            match redirect(&at, &answer) {
                Some(next) => at = next,
                None => return Ok(answer),
            }
        }
        Err(RequestError::Redirects)
    };
    let outcome = tokio::time::timeout(timeout, following).await.unwrap_or(Err(RequestError::Timeout));
    outcome.map_err(|source| GetError { url: at.url(), source })
}

/// The next request after a redirect, unless it leads to another host.
fn redirect(request: &ProbeRequest, answer: &ProbeResponse) -> Option<ProbeRequest> {
    let location = answer.location.as_deref().filter(|_| MOVED.contains(&answer.status))?;
    let here = Url::parse(&request.url()).ok()?;
    let next = here.join(location).ok()?;
    let tls = match next.scheme() {
        "https" => true,
        "http" => false,
        _ => return None,
    };
    let path = next[Position::BeforePath..Position::AfterQuery].to_owned();
    let port = next.port_or_known_default()?;
    (next.host() == here.host()).then(|| ProbeRequest { tls, port, path, ..request.clone() })
}

async fn get_once(request: &ProbeRequest) -> Result<ProbeResponse, RequestError> {
    let stream = TcpStream::connect((request.host.as_str(), request.port)).await;
    let stream = stream.map_err(|source| RequestError::Dial { address: request.authority(), source })?;
    if !request.tls {
        return exchange(Box::new(stream), request).await;
    }
    let name = ServerName::try_from(request.host.clone())?;
    let connector = tokio_rustls::TlsConnector::from(UNVERIFIED.clone());
    let stream = connector.connect(name, stream).await.map_err(RequestError::Tls)?;
    exchange(Box::new(stream), request).await
}

async fn exchange(stream: BoxStream, request: &ProbeRequest) -> Result<ProbeResponse, RequestError> {
    let mut settings = hyper::client::conn::http1::Builder::new();
    settings
        // As Go writes and reads headers.
        .title_case_headers(true)
        .max_headers(HEADERS_MAX)
        .allow_spaces_after_header_name_in_responses(true)
        .allow_obsolete_multiline_headers_in_responses(true);
    let (mut sender, connection) = handshake_http1(settings, stream).await?;
    let connection = tokio_util::task::AbortOnDropHandle::new(task::spawn(async move { drop(connection.await) }));
    let mut message = http::Request::get(request.path.as_str());
    let own = |name: &str| request.headers.iter().any(|(n, _)| n.eq_ignore_ascii_case(name));
    if !request.headers.iter().any(|(name, value)| name.eq_ignore_ascii_case("host") && !value.is_empty()) {
        message = message.header(header::HOST, request.authority());
    }
    if !own("user-agent") {
        message = message.header(header::USER_AGENT, component_base::version::PROBE_AGENT);
    }
    if !own("accept") {
        message = message.header(header::ACCEPT, "*/*");
    }
    // An empty value removes one of these defaults.
    let has_default =
        |name: &str| ["host", "user-agent", "accept"].iter().any(|known| name.eq_ignore_ascii_case(known));
    for (name, value) in request.headers.iter().filter(|(name, value)| !value.is_empty() || !has_default(name)) {
        message = message.header(name, value.as_bytes());
    }
    let message = message.header(header::CONNECTION, "close").body(Body::default())?;
    let answer = sender.send_request(message).await?;
    let status = answer.status().as_u16();
    let location = answer.headers().get(header::LOCATION).and_then(|l| l.to_str().ok()).map(str::to_owned);
    let body = beginning(answer.into_body()).await;
    drop(connection);
    Ok(ProbeResponse { status, location, body })
}

/// Reads the beginning of the body, so that the server can send it. A longer body is not an error.
async fn beginning(mut body: Incoming) -> String {
    let mut read = Vec::new();
    while read.len() < BODY_MAX
        && let Some(Ok(frame)) = body.frame().await
    {
        read.extend_from_slice(frame.data_ref().map_or(&[], |data| &data[..]));
    }
    read.truncate(BODY_MAX);
    String::from_utf8_lossy(&read).into_owned()
}

/// Upstream's probes ignore certificates.
static UNVERIFIED: LazyLock<Arc<rustls::ClientConfig>> = LazyLock::new(|| {
    Arc::new(pki::any_certificate::client_config().expect("the provider supports the default versions"))
});

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    /// (path, status, location)
    const PAGES: [(&str, u16, &str); 7] = [
        ("/a/good", 200, ""),
        ("/a/beside", 302, "good"),
        ("/a/above", 308, "../bad"),
        ("/bad", 500, ""),
        ("/a/away", 301, "http://example.invalid/a/good"),
        ("/a/choices", 300, ""),
        ("/a/circle", 302, "circle"),
    ];

    async fn serve(listener: TcpListener) {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = vec![0; 1024];
            let length = stream.read(&mut request).await.expect("a request");
            let text = String::from_utf8_lossy(&request[..length]).into_owned();
            let (_, status, location) =
                PAGES.iter().find(|page| text.starts_with(&format!("GET {} ", page.0))).expect("a page");
            let location = if location.is_empty() { String::new() } else { format!("location: {location}\r\n") };
            let answer = format!("HTTP/1.1 {status} X\r\n{location}content-length: 4\r\n\r\nbody");
            stream.write_all(answer.as_bytes()).await.expect("answered");
        }
    }

    #[tokio::test]
    async fn redirects_are_followed_on_the_host_and_told_of_beyond() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let server = tokio::spawn(serve(listener));
        let ended = "warning: Probe terminated redirects, Response body: body";
        let cases = [
            ("/a/good", "success"),
            ("/a/beside", "success"),
            ("/a/above", "failure: HTTP probe failed with statuscode: 500"),
            ("/a/away", ended),
            ("/a/choices", ended),
            ("/a/circle", "stopped after 10 redirects"),
        ];
        for (path, expected) in cases {
            let request =
                ProbeRequest { tls: false, host: "127.0.0.1".into(), port, path: path.into(), headers: Vec::new() };
            let outcome = match probe(&request, Duration::from_secs(5)).await {
                ProbeOutcome::Success => "success".to_owned(),
                ProbeOutcome::Warning(text) => format!("warning: {text}"),
                ProbeOutcome::Failure(text) => format!("failure: {text}"),
                ProbeOutcome::Unknown(text) => format!("unknown: {text}"),
            };
            assert!(outcome.ends_with(expected), "{path}: {outcome}");
        }
        server.abort();
    }

    #[test]
    fn unusual_paths_are_escaped() {
        for (path, expected) in [
            ("/a b/ü", "/a%20b/%C3%BC"),
            ("/a%20b?c=d&e=%#part", "/a%20b?c=d&e=%"),
            ("/100%?", "/100%25%3F"),
            ("http://localhost:80/a?b", "/a?b"),
            ("//a/b", "/b"),
            ("///a", "///a"),
        ] {
            assert_eq!(escaped(path), expected);
        }
    }
}
