//! The address of a server.

use std::fmt;

use apimachinery::meta::ObjectExt as _;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use serde_json::Value;

/// Why a URL names no server.
#[derive(Debug, thiserror::Error)]
pub enum WebhookUrlError {
    #[error(transparent)]
    Syntax(#[from] http::uri::InvalidUri),
    #[error("webhook URL must be https://host")]
    NotHttps,
}

/// An HTTPS server.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum HttpsDestination {
    Service {
        namespace: String,
        name: String,
        port: u16,
    },
    /// Any name or address, because an administrator configured it.
    Host {
        name: String,
        port: u16,
    },
}

const HTTPS: u16 = 443;

/// The bytes that Go's `net/url` escapes in a path.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~')
    .remove(b'$')
    .remove(b'&')
    .remove(b'+')
    .remove(b',')
    .remove(b'/')
    .remove(b':')
    .remove(b';')
    .remove(b'=')
    .remove(b'@');

/// The path that a webhook is called at. client-go decodes the configured one, cleans it with `path.Join`, and encodes
/// it again; servers in Go answer any other spelling with a redirect.
pub fn webhook_path(configured: &str) -> String {
    let decoded: Vec<u8> = percent_decode_str(configured).collect();
    let mut segments = Vec::new();
    for segment in decoded.split(|byte| *byte == b'/') {
        match segment {
            b"" | b"." => {}
            b".." => _ = segments.pop(),
            name => segments.push(name),
        }
    }
    format!("/{}", percent_encode(&segments.join(&b'/'), ESCAPED))
}

impl HttpsDestination {
    /// Parses the `clientConfig` of a webhook. Also returns the path of its URL.
    ///
    /// # Errors
    ///
    /// Only for values that validation refuses.
    pub fn of_client_config(config: &Value) -> Result<(Self, String), WebhookUrlError> {
        if let Some(service) = config.get("service").filter(|service| !service.is_null()) {
            return Ok((Self::of_service(service), webhook_path(service.str_at("path"))));
        }
        // Go accepts more characters in a path than `Uri` does.
        let url = config.str_at("url").split(['?', '#']).next().unwrap_or_default();
        let (origin, path) = url.split_at(url.match_indices('/').nth(2).map_or(url.len(), |(at, _)| at));
        let url: http::Uri = origin.parse()?;
        let host = url.host().filter(|_| url.scheme_str() == Some("https")).ok_or(WebhookUrlError::NotHttps)?;
        // Brackets around IPv6 addresses are only used in URLs.
        let name = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        Ok((Self::Host { name, port: url.port_u16().unwrap_or(HTTPS) }, webhook_path(path)))
    }

    /// Parses `{ namespace, name, port }`.
    pub fn of_service(service: &Value) -> Self {
        let port = service.i64_at("port").and_then(|port| u16::try_from(port).ok()).unwrap_or(HTTPS);
        Self::Service {
            namespace: service.str_at("namespace").to_owned(),
            name: service.str_at("name").to_owned(),
            port,
        }
    }

    /// The name that the server's certificate must have.
    pub fn server_name(&self) -> String {
        match self {
            Self::Service { namespace, name, .. } => format!("{name}.{namespace}.svc"),
            Self::Host { name, .. } => name.clone(),
        }
    }
}

/// The URL form, with a port where upstream shows it.
impl fmt::Display for HttpsDestination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.server_name();
        match self {
            Self::Service { port, .. } => write!(f, "{name}:{port}"),
            Self::Host { port, .. } => {
                if name.contains(':') { write!(f, "[{name}]") } else { f.write_str(&name) }?;
                if *port == HTTPS { Ok(()) } else { write!(f, ":{port}") }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn paths_are_cleaned() {
        let path_of = |config| HttpsDestination::of_client_config(&config).unwrap().1;
        for (configured, called) in [
            ("//a", "/a"),
            ("/a/", "/a"),
            ("/a//b", "/a/b"),
            ("/../a/./b/../c", "/a/c"),
            ("//", "/"),
            ("/a%2F%2fb%2D", "/a/b-"),
            ("/a b/é:%3F", "/a%20b/%C3%A9:%3F"),
            ("/a/?", "/a"),
        ] {
            assert_eq!(path_of(json!({"url": format!("https://example.com{configured}")})), called);
        }
        assert_eq!(path_of(json!({"service": {"path": "/a/"}})), "/a");
    }

    #[test]
    fn client_configurations_have_an_address_and_a_path() {
        for (config, url, name) in [
            (json!({"url": "https://localhost:8443/a/b"}), "localhost:8443/a/b", "localhost"),
            (json!({"url": "https://example.com"}), "example.com/", "example.com"),
            (json!({"url": "https://[::1]:8443/a"}), "[::1]:8443/a", "::1"),
            (json!({"service": {"name": "s", "namespace": "n", "path": "/p"}}), "s.n.svc:443/p", "s.n.svc"),
            (json!({"service": {"name": "s", "namespace": "n", "port": 99}}), "s.n.svc:99/", "s.n.svc"),
        ] {
            let (place, path) = HttpsDestination::of_client_config(&config).unwrap();
            assert_eq!((format!("{place}{path}"), place.server_name()), (url.to_owned(), name.to_owned()));
        }
        assert!(HttpsDestination::of_client_config(&json!({"url": "http://localhost/a"})).is_err());
    }
}
