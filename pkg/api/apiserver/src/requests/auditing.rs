//! The HTTP side of the audit log: the facts of a request, and its response.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use apimachinery::annotate::AuditAnnotator as _;
use apimachinery::decode::{ContentType, decode};
use apimachinery::meta::ObjectExt as _;
use apimachinery::{ApiError, GroupVersionKind};
use audit::{Auditor, Level, ReceivedRequest, RequestAudit, Stage};
use auth::RequestAttributes;
use auth::authz::Decision;
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::header::{CONTENT_TYPE, USER_AGENT};
use http::request::Parts;
use http::{HeaderName, HeaderValue, StatusCode};
use http_body_util::BodyExt as _;
use jiff::Timestamp;
use schema::protobuf;
use serde_json::Value;

use super::peer::ConnectionPeer;
use crate::http::body::{BoxError, REQUEST_BODY_MAX, ResponseBody};
use crate::http::respond::Response;

const AUDIT_ID: HeaderName = HeaderName::from_static("audit-id");
const ID_MAX: usize = 64;
/// The event of a larger response has no object.
const OBJECT_MAX: usize = REQUEST_BODY_MAX;

/// The event of a running request. If the client leaves or a stream ends, its drop records the last stage.
pub struct AuditedRequest {
    pub trail: Arc<RequestAudit>,
    last: Stage,
    is_finished: bool,
}

impl Drop for AuditedRequest {
    fn drop(&mut self) {
        if !self.is_finished {
            self.trail.record_detached(self.last);
        }
    }
}

impl AuditedRequest {
    /// `None` if the policy leaves the request out.
    pub fn begin(
        auditor: &Arc<Auditor>,
        parts: &Parts,
        peer: &ConnectionPeer,
        attributes: &RequestAttributes<'_>,
        started: Instant,
    ) -> Option<Self> {
        let header = |name: &str| parts.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let stated = header("x-forwarded-for").split(',').chain([header("x-real-ip")]);
        let mut sources: Vec<IpAddr> =
            stated.filter_map(|text| text.trim().parse().ok()).chain([peer.address()]).collect();
        sources.dedup();
        let received = ReceivedRequest {
            id: Some(header(AUDIT_ID.as_str())).filter(|id| (1..=ID_MAX).contains(&id.len())),
            uri: parts.uri.path_and_query().map_or("/", |target| target.as_str()),
            agent: header(USER_AGENT.as_str()),
            sources,
            at: Timestamp::now() - started.elapsed(),
        };
        let trail = Arc::new(auditor.begin(attributes, received)?);
        // A request that did not authenticate has this one stage.
        Some(Self {
            trail,
            last: if attributes.user.name.is_empty() { Stage::ResponseStarted } else { Stage::ResponseComplete },
            is_finished: false,
        })
    }

    pub fn panicked(&mut self) {
        self.last = Stage::Panic;
    }

    /// Notes the response. `error` is its cause, if it has one. The event of a long-running request ends with the body.
    pub async fn finish(mut self, response: &mut Response, error: Option<&ApiError>, is_long_running: bool) {
        response.headers_mut().extend(HeaderValue::from_str(&self.trail.id()).ok().map(|id| (AUDIT_ID, id)));
        let code = response.status().as_u16();
        if let Some(status) = error.map(ApiError::to_status) {
            let is_known = self.last != Stage::ResponseStarted;
            self.trail.response(code, Some(&status), is_known.then(|| status.clone()));
            if is_long_running && is_known {
                self.trail.record(Stage::ResponseStarted).await;
            }
        } else if is_long_running {
            self.trail.response(code, None, None);
            self.trail.record(Stage::ResponseStarted).await;
            if response.status() != StatusCode::SWITCHING_PROTOCOLS {
                let body = std::mem::replace(response.body_mut(), ResponseBody::empty());
                *response.body_mut() = ResponseBody::foreign(body.map_frame(move |frame| {
                    let _until_the_end = &self;
                    frame
                }));
                return;
            }
        } else {
            let object = self.object_of(response).await;
            let status = object.as_ref().filter(|object| object.kind() == "Status").cloned();
            self.trail.response(code, status.as_ref(), object);
        }
        self.is_finished = true;
        self.trail.record(self.last).await;
    }

    /// The object of a response if the event needs it. A Status is small, and a part of every event.
    async fn object_of(&self, response: &mut Response) -> Option<Value> {
        const STATUS_MAX: usize = 1024;
        let bytes = match response.body().as_full() {
            Some(bytes) if bytes.len() <= STATUS_MAX => Some(bytes.clone()),
            _ if self.trail.level() < Level::RequestResponse => return None,
            Some(bytes) => Some(bytes.clone()).filter(|bytes| bytes.len() <= OBJECT_MAX),
            None => read_ahead(response.body_mut()).await,
        };
        let Some(bytes) = bytes else {
            self.trail.annotate("audit.k8s.io/truncated".to_owned(), "true".to_owned());
            return None;
        };
        match response.headers().get(CONTENT_TYPE)?.to_str().ok()?.split(';').next()? {
            protobuf::MEDIA_TYPE => protobuf::decode(&bytes, &GroupVersionKind::new("", "", "")).ok(),
            "application/yaml" => decode(&bytes, ContentType::Yaml).ok().map(|decoded| decoded.object),
            "application/json" => decode(&bytes, ContentType::Json).ok().map(|decoded| decoded.object),
            _ => None,
        }
    }
}

/// Returns a streamed body unless it is too large. The client gets the same body in any case.
async fn read_ahead(body: &mut ResponseBody) -> Option<Bytes> {
    let mut rest = std::mem::replace(body, ResponseBody::empty()).into_data_stream();
    let mut start = Vec::new();
    let failure: Option<BoxError> = loop {
        match rest.next().await {
            Some(Ok(part)) => start.extend_from_slice(&part),
            Some(Err(error)) => break Some(error),
            None => {
                *body = ResponseBody::full(start);
                return body.as_full().cloned();
            }
        }
        if start.len() > OBJECT_MAX {
            break None;
        }
    };
    *body = ResponseBody::stream(stream::iter([Ok(start.into())].into_iter().chain(failure.map(Err))).chain(rest));
    None
}

/// Notes what the authorizers have decided.
pub fn note_decision(trail: &RequestAudit, decision: &Decision) {
    let (verdict, reason) = match decision {
        Decision::Allow(reason) => ("allow", &**reason),
        Decision::Deny(reason) | Decision::NoOpinion(reason) => ("forbid", reason.as_str()),
    };
    trail.annotate("authorization.k8s.io/decision".to_owned(), verdict.to_owned());
    trail.annotate("authorization.k8s.io/reason".to_owned(), reason.to_owned());
}
