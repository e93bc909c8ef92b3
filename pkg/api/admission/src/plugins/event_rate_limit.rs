//! EventRateLimit, off by default: token buckets for the writes of Events.
//! See <https://kubernetes.io/docs/reference/access-authn-authz/admission-controllers/#eventratelimit>.

use std::collections::HashMap;
use std::num::NonZeroU32;
use std::time::Duration;

use apimachinery::meta::ObjectExt as _;
use apimachinery::{ApiError, ApiResult};
use component_base::rate_limit::TokenBucket;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value;
use tokio::time::Instant;

use crate::{Attributes, Plugin};

/// The plugin's `Configuration`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EventLimits {
    limits: Vec<EventLimit>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct EventLimit {
    #[serde(rename = "type")]
    scope: EventLimitType,
    qps: NonZeroU32,
    burst: NonZeroU32,
    /// The number of buckets; 0 means upstream's default.
    #[serde(default)]
    cache_size: usize,
}

const BUCKETS: usize = 4096;

#[derive(Clone, Copy, Debug, Deserialize)]
enum EventLimitType {
    Server,
    Namespace,
    User,
    SourceAndObject,
}

/// The bucket of each key, and its last use: like upstream, a full table drops the least recently used.
type Buckets = HashMap<String, (TokenBucket, Instant)>;

pub struct EventRateLimit(Vec<(EventLimit, Mutex<Buckets>)>);

impl EventRateLimit {
    pub fn new(settings: EventLimits) -> Self {
        Self(settings.limits.into_iter().map(|limit| (limit, Mutex::default())).collect())
    }
}

impl EventLimit {
    fn key(&self, a: &Attributes<'_>, event: &Value) -> String {
        const PARTS: [&str; 6] = [
            "source/component",
            "source/host",
            "involvedObject/kind",
            "involvedObject/namespace",
            "involvedObject/name",
            "involvedObject/uid",
        ];
        match self.scope {
            EventLimitType::Server => String::new(),
            EventLimitType::Namespace => a.namespace.to_owned(),
            EventLimitType::User => a.user.name.clone(),
            EventLimitType::SourceAndObject => PARTS.map(|part| event.str_at(part)).concat(),
        }
    }

    /// Takes a token; false if there is none.
    fn take(&self, buckets: &mut Buckets, key: &str) -> bool {
        let now = Instant::now();
        if !buckets.contains_key(key) && buckets.len() >= if self.cache_size == 0 { BUCKETS } else { self.cache_size } {
            let oldest = buckets.iter().min_by_key(|(_, (_, used))| *used).map(|(key, _)| key.clone());
            buckets.remove(&oldest.unwrap_or_default());
        }
        let full = TokenBucket::new(Duration::from_secs(1) / self.qps.get(), self.burst.get(), now);
        let (bucket, used) = buckets.entry(key.to_owned()).or_insert((full, now));
        *used = now;
        bucket.try_take(now)
    }
}

impl Plugin for EventRateLimit {
    fn name(&self) -> &'static str {
        "EventRateLimit"
    }

    fn validate(&self, a: &Attributes<'_>, object: Option<&Value>, _: Option<&Value>) -> ApiResult<()> {
        let is_event = a.is("", "events") || a.is("events.k8s.io", "events");
        let Some(event) = object.filter(|_| is_event && !a.dry_run) else { return Ok(()) };
        for (limit, buckets) in &self.0 {
            let key = limit.key(a, event);
            if !limit.take(&mut buckets.lock(), &key) {
                return Err(ApiError::too_many_requests(
                    format!("limit reached on type {:?} for key {key}", limit.scope),
                    0,
                ));
            }
        }
        Ok(())
    }
}
