//! The conditions that a request must meet before it reaches a backend.

use std::sync::Arc;

use http::StatusCode;
use ipnet::IpNet;

use crate::external_auth::ExternalAuth;
use crate::origin::Origin;
use crate::passwords::Passwords;
use crate::ranges::contains;
use crate::refusal::Refusal;
use crate::variables::Template;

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

impl Ranges {
    pub fn is_empty(&self) -> bool {
        self.allowed.is_none() && self.denied.is_empty()
    }

    fn admit(&self, origin: &Origin) -> bool {
        if origin.is_anonymous {
            return self.is_empty();
        }
        !contains(&self.denied, origin.client) && self.allowed.as_ref().is_none_or(|all| contains(all, origin.client))
    }
}

#[derive(Clone, Debug)]
pub struct BasicAuth {
    pub realm: Option<Template>,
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
    /// Whether some clients are kept out.
    pub fn protects(&self) -> bool {
        self.is_closed || !self.ranges.is_empty() || self.basic.is_some() || self.external.is_some()
    }

    /// Checks all that depends only on the connection.
    pub fn check_client(&self, origin: &Origin) -> Result<(), Refusal> {
        if self.is_closed {
            Err(Refusal(StatusCode::SERVICE_UNAVAILABLE, "this route is closed; the Events of its Ingress say why"))
        } else if !origin.is_tls && self.plain_http == PlainHttp::Refused {
            Err(Refusal(StatusCode::NOT_FOUND, "this route is served only with HTTPS"))
        } else if !self.ranges.admit(origin) {
            Err(Refusal(StatusCode::FORBIDDEN, "your address may not use this route"))
        } else {
            Ok(())
        }
    }
}
