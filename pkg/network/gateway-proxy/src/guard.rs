//! The conditions that a request must meet before it reaches a backend.

use std::sync::Arc;

use http::StatusCode;
use ipnet::IpNet;

use crate::external_auth::ExternalAuth;
use crate::origin::ClientConnection;
use crate::passwords::BasicAuthPasswords;
use crate::ranges::contains;
use crate::refusal::RequestRefusal;
use crate::variables::VariableTemplate;

/// What a request without TLS gets.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum PlainHttp {
    #[default]
    Served,
    Redirected,
    /// Redirected if the host has a certificate, which may be that of any Ingress or Gateway.
    RedirectedIfCertified,
    Refused,
}

#[derive(Debug, Default)]
pub struct SourceRanges {
    /// `None` allows all.
    pub allowed: Option<Vec<IpNet>>,
    pub denied: Vec<IpNet>,
}

impl SourceRanges {
    pub fn is_empty(&self) -> bool {
        self.allowed.is_none() && self.denied.is_empty()
    }

    pub(crate) fn admit(&self, origin: &ClientConnection) -> bool {
        if origin.is_anonymous {
            return self.is_empty();
        }
        !contains(&self.denied, origin.client) && self.allowed.as_ref().is_none_or(|all| contains(all, origin.client))
    }
}

#[derive(Clone, Debug)]
pub struct BasicAuth {
    pub realm: Option<VariableTemplate>,
    pub passwords: Arc<BasicAuthPasswords>,
}

#[derive(Debug, Default)]
pub struct AccessGuard {
    /// The route asks for a protection that the gateway cannot apply.
    pub is_closed: bool,
    /// The `configuration-snippet` keeps some clients out.
    pub has_denying_snippet: bool,
    pub plain_http: PlainHttp,
    pub ranges: Arc<SourceRanges>,
    pub basic: Option<BasicAuth>,
    pub external: Option<ExternalAuth>,
}

impl AccessGuard {
    /// Whether some clients are kept out.
    pub fn protects(&self) -> bool {
        self.needs_requests() || self.has_denying_snippet || !self.ranges.is_empty()
    }

    /// Whether it takes more than the client's address to decide.
    pub fn needs_requests(&self) -> bool {
        self.is_closed || self.basic.is_some() || self.external.is_some()
    }

    /// Checks all that depends only on the connection.
    pub fn check_client(&self, origin: &ClientConnection) -> Result<(), RequestRefusal> {
        if self.is_closed {
            Err(RequestRefusal(
                StatusCode::SERVICE_UNAVAILABLE,
                "this route is closed; the Events of its Ingress say why",
            ))
        } else if !origin.is_tls && self.plain_http == PlainHttp::Refused {
            Err(RequestRefusal(StatusCode::NOT_FOUND, "this route is served only with HTTPS"))
        } else if !self.ranges.admit(origin) {
            Err(RequestRefusal::WRONG_ADDRESS)
        } else {
            Ok(())
        }
    }
}
