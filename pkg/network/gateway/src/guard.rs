//! The conditions that a request must meet before it reaches a backend.

use std::net::IpAddr;
use std::sync::Arc;

use http::{HeaderValue, StatusCode};
use ipnet::IpNet;

use crate::external_auth::ExternalAuth;
use crate::passwords::Passwords;
use crate::refusal::Refusal;

/// What a request without TLS gets.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum PlainHttp {
    #[default]
    Served,
    Redirected,
    Refused,
}

#[derive(Debug, Default)]
pub struct Ranges {
    /// `None` allows all.
    pub allowed: Option<Vec<IpNet>>,
    pub denied: Vec<IpNet>,
}

#[derive(Clone, Debug)]
pub struct BasicAuth {
    /// The value of `WWW-Authenticate`.
    pub challenge: HeaderValue,
    pub passwords: Arc<Passwords>,
}

#[derive(Debug, Default)]
pub struct Guard {
    /// The route asks for a protection that the gateway cannot apply.
    pub is_closed: bool,
    pub plain_http: PlainHttp,
    pub ranges: Arc<Ranges>,
    pub basic: Option<BasicAuth>,
    pub external: Option<ExternalAuth>,
}

impl Guard {
    /// Checks all that depends only on the connection.
    pub fn check_client(&self, client: IpAddr, is_tls: bool) -> Result<(), Refusal> {
        let contains = |ranges: &[IpNet]| ranges.iter().any(|range| range.contains(&client.to_canonical()));
        if self.is_closed {
            Err(Refusal(StatusCode::SERVICE_UNAVAILABLE, "this route is closed; the Events of its Ingress say why"))
        } else if !is_tls && self.plain_http == PlainHttp::Refused {
            Err(Refusal(StatusCode::NOT_FOUND, "this route is served only with HTTPS"))
        } else if contains(&self.ranges.denied) || !self.ranges.allowed.as_deref().is_none_or(contains) {
            Err(Refusal(StatusCode::FORBIDDEN, "your address may not use this route"))
        } else {
            Ok(())
        }
    }
}
