//! The address of a server.

use std::fmt;

use apimachinery::meta::ObjectExt as _;
use serde_json::Value;

/// An HTTPS server.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Destination {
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

impl Destination {
    /// Parses the `clientConfig` of a webhook. Also returns the path of its URL.
    ///
    /// # Errors
    ///
    /// Only for values that validation refuses.
    pub fn of_client_config(config: &Value) -> Result<(Self, String), String> {
        if let Some(service) = config.get("service").filter(|service| !service.is_null()) {
            let path = service.str_at("path");
            let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
            return Ok((Self::of_service(service), path));
        }
        let url: http::Uri = config.str_at("url").parse().map_err(|error| format!("{error}"))?;
        let host =
            url.host().filter(|_| url.scheme_str() == Some("https")).ok_or("webhook URL must be https://host")?;
        // Brackets around IPv6 addresses are only used in URLs.
        let name = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        Ok((Self::Host { name, port: url.port_u16().unwrap_or(HTTPS) }, url.path().to_owned()))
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
impl fmt::Display for Destination {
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
    fn client_configurations_have_an_address_and_a_path() {
        for (config, url, name) in [
            (json!({"url": "https://localhost:8443/a/b"}), "localhost:8443/a/b", "localhost"),
            (json!({"url": "https://example.com"}), "example.com/", "example.com"),
            (json!({"url": "https://[::1]:8443/a"}), "[::1]:8443/a", "::1"),
            (json!({"service": {"name": "s", "namespace": "n", "path": "/p"}}), "s.n.svc:443/p", "s.n.svc"),
            (json!({"service": {"name": "s", "namespace": "n", "port": 99}}), "s.n.svc:99/", "s.n.svc"),
        ] {
            let (place, path) = Destination::of_client_config(&config).unwrap();
            assert_eq!((format!("{place}{path}"), place.server_name()), (url.to_owned(), name.to_owned()));
        }
        assert!(Destination::of_client_config(&json!({"url": "http://localhost/a"})).is_err());
    }
}
