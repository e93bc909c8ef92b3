//! The two documents that others need to verify this cluster's tokens:
//! <https://openid.net/specs/openid-connect-discovery-1_0.html>.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Extension;
use http::HeaderValue;
use http::header::CACHE_CONTROL;

use crate::http::respond::{self, Response};
use crate::state::ServerState;

pub async fn jwks(Extension(server): Extension<Arc<ServerState>>) -> Response {
    let keys = auth::token::jwks(&server.config.issuer.verifying_keys());
    public(HeaderValue::from_static("application/jwk-set+json"), &keys)
}

pub async fn openid_configuration(Extension(server): Extension<Arc<ServerState>>) -> Response {
    let config = &server.config;
    let own = || keys_uri(SocketAddr::new(config.advertised(), config.secure_port));
    let uri = config.jwks_uri.clone().unwrap_or_else(own);
    let keys = config.issuer.verifying_keys();
    let document = auth::token::openid_configuration(config.issuer.name(), &uri, &keys);
    public(HeaderValue::from_static("application/json"), &document)
}

fn keys_uri(server: SocketAddr) -> String {
    format!("https://{server}/openid/v1/jwks")
}

fn public(kind: HeaderValue, document: &serde_json::Value) -> Response {
    let mut response = respond::typed(kind, document.to_string());
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("public, max-age=3600"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keys_have_a_valid_uri_in_both_families() {
        for server in ["192.0.2.1:6443", "[2001:db8::1]:6443"] {
            let uri: http::Uri = keys_uri(server.parse().unwrap()).parse().unwrap();
            assert_eq!(uri.authority().unwrap().as_str(), server);
        }
    }
}
