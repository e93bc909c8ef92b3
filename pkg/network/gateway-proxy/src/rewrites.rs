//! The changes and redirects that the annotations of an Ingress ask for.

use http::header::{HOST, HeaderName};
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{HeaderValue, StatusCode};

use crate::refusal::RequestRefusal;
use crate::variables::{RequestVariables, VariableTemplate};

const FORWARDED_PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");

#[derive(Clone, Debug)]
pub struct RewriteTarget {
    pub text: String,
    pub template: VariableTemplate,
}

impl RewriteTarget {
    /// nginx sends the client to a target that is a URL.
    pub(crate) fn is_redirect(&self) -> bool {
        ["http://", "https://", "$scheme"].iter().any(|start| self.text.starts_with(start))
    }
}

#[derive(Clone, Debug, Default)]
pub struct Rewrites {
    pub target: Option<RewriteTarget>,
    pub host: Option<VariableTemplate>,
    pub forwarded_prefix: Option<VariableTemplate>,
    pub redirect: Option<(StatusCode, VariableTemplate)>,
}

/// The new parts of one request.
pub struct RewrittenRequest {
    pub target: Option<PathAndQuery>,
    headers: Vec<(HeaderName, HeaderValue)>,
}

impl Rewrites {
    /// The status and the location, if the backend does not get the request.
    pub fn redirect(&self, variables: &RequestVariables<'_>) -> Option<(StatusCode, String)> {
        if let Some((status, location)) = &self.redirect {
            return Some((*status, location.url(variables)));
        }
        let target = self.target.as_ref().filter(|target| target.is_redirect())?;
        Some((StatusCode::FOUND, target.template.rewritten(variables, true)))
    }

    pub fn evaluate(&self, variables: &RequestVariables<'_>) -> Result<RewrittenRequest, RequestRefusal> {
        let mut headers = Vec::new();
        for (name, template) in [(HOST, &self.host), (FORWARDED_PREFIX, &self.forwarded_prefix)] {
            if let Some(text) = template.as_ref().map(|value| value.text(variables)).filter(|text| !text.is_empty()) {
                headers.push((name, text.into_bytes().try_into().map_err(|_| RequestRefusal::UNFIT_REWRITE)?));
            }
        }
        let target = self.target.as_ref().map(|target| {
            let text = target.template.rewritten(variables, false);
            PathAndQuery::try_from(if text.starts_with('/') { text } else { format!("/{text}") })
        });
        Ok(RewrittenRequest { target: target.transpose().map_err(|_| RequestRefusal::UNFIT_REWRITE)?, headers })
    }
}

impl RewrittenRequest {
    pub fn apply(self, request: &mut Parts) {
        for (name, value) in self.headers {
            request.headers.insert(name, value);
        }
        if let Some(target) = self.target {
            request.uri = target.into();
        }
    }
}
