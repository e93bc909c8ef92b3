//! A second Ingress that gets a part of the requests of a path, as with `canary` of ingress-nginx.
//! See <https://kubernetes.github.io/ingress-nginx/user-guide/nginx-configuration/annotations/#canary>.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;

use http::{HeaderMap, HeaderName};
use regex::bytes::Regex;

use crate::annotation_reader::{AnnotationReader, flag, number};
use crate::backend::Backend;
use crate::headers::cookie;
use crate::patterns;
use crate::shares::part_of;

const WEIGHT_TOTAL: u32 = 100;
const PATTERN_SIZE_MAX: usize = 64 << 10;

pub fn is_canary(annotations: &BTreeMap<String, String>) -> bool {
    annotations.get("nginx.ingress.kubernetes.io/canary").and_then(|text| flag(text.trim())) == Some(true)
}

#[derive(Clone, Debug)]
pub struct CanaryPolicy {
    header: Option<HeaderName>,
    value: Option<String>,
    pattern: Option<Regex>,
    cookie: Option<String>,
    weight: u32,
    total: u32,
}

impl CanaryPolicy {
    pub fn read(reader: &mut AnnotationReader<'_>) -> Option<Self> {
        reader.nginx("canary", flag).filter(|is_canary| *is_canary)?;
        let pattern = |text: &str| patterns::builder(text, PATTERN_SIZE_MAX)?.build().ok();
        Some(Self {
            header: reader.nginx("canary-by-header", |text| text.parse().ok()),
            value: reader.text("canary-by-header-value"),
            pattern: reader.nginx("canary-by-header-pattern", pattern),
            cookie: reader.text("canary-by-cookie"),
            weight: reader.nginx("canary-weight", number).unwrap_or(0),
            total: reader.nginx("canary-weight-total", number).unwrap_or(0).max(WEIGHT_TOTAL),
        })
    }

    /// The header's decision, if it makes one.
    fn by_header(&self, request: &HeaderMap) -> Option<bool> {
        let sent = request.get(self.header.as_ref()?)?.as_bytes();
        match (&self.value, &self.pattern) {
            (Some(value), _) => (sent == value.as_bytes()).then_some(true),
            (None, Some(pattern)) => pattern.is_match(sent).then_some(true),
            (None, None) => always_or_never(sent),
        }
    }
}

fn always_or_never(sent: &[u8]) -> Option<bool> {
    match sent {
        b"always" => Some(true),
        b"never" => Some(false),
        _ => None,
    }
}

#[derive(Debug)]
pub struct Canary {
    pub backend: Arc<Backend>,
    policy: Arc<CanaryPolicy>,
    turn: AtomicU32,
}

impl Canary {
    pub fn new(backend: Arc<Backend>, policy: Arc<CanaryPolicy>) -> Self {
        Self { backend, policy, turn: AtomicU32::new(0) }
    }

    /// A canary without a ready pod takes nothing.
    pub fn takes(&self, request: &HeaderMap) -> bool {
        let policy = &self.policy;
        let by_cookie = || always_or_never(cookie(request, policy.cookie.as_ref()?)?.as_bytes());
        let by_weight = || part_of(&self.turn, policy.total).is_some_and(|place| place < policy.weight);
        let endpoints = self.backend.endpoints();
        (!endpoints.addresses.is_empty() || endpoints.name.is_some())
            && policy.by_header(request).or_else(by_cookie).unwrap_or_else(by_weight)
    }
}
