//! One webhook of a configuration, parsed once per version.

use apimachinery::meta::ObjectExt as _;
use serde_json::Value;

use super::review::ReviewVersion;
use crate::conditions::MatchConditions;
use crate::matching::RequestMatcher;

/// The settings of a webhook, and its match criteria.
pub struct CompiledWebhook {
    /// Unique among all webhooks, even while configurations come and go.
    pub id: String,
    pub name: String,
    /// The name of its configuration.
    pub configuration: String,
    pub matcher: RequestMatcher,
    pub conditions: MatchConditions,
    pub client_config: Value,
    pub version: ReviewVersion,
    pub seconds: u64,
    /// `failurePolicy: Ignore`: without a response the request continues.
    pub fails_open: bool,
    pub may_run_dry: bool,
    /// `reinvocationPolicy: IfNeeded`.
    pub wants_changes: bool,
}

/// Upstream's default.
const SECONDS: i64 = 10;

impl CompiledWebhook {
    /// The webhooks of a configuration, in calling order.
    pub fn all(configuration: &Value) -> Vec<Self> {
        let owner = configuration.name();
        let id = |place, hook: &Value| format!("{owner}/{}/{place}", hook.str_at("name"));
        let hooks = configuration.array_at("webhooks").iter().enumerate();
        hooks.map(|(place, hook)| Self::new(id(place, hook), owner, hook)).collect()
    }

    fn new(id: String, configuration: &str, hook: &Value) -> Self {
        let seconds = hook.i64_at("timeoutSeconds").unwrap_or(SECONDS);
        let versions = hook.array_at("admissionReviewVersions").iter().filter_map(Value::as_str);
        Self {
            id,
            configuration: configuration.to_owned(),
            name: hook.str_at("name").to_owned(),
            matcher: RequestMatcher::of_webhook(hook),
            conditions: MatchConditions::new(hook.array_at("matchConditions"), false),
            client_config: hook.at("clientConfig").cloned().unwrap_or_default(),
            version: versions.filter_map(ReviewVersion::named).next().unwrap_or(ReviewVersion::V1),
            seconds: u64::try_from(seconds).unwrap_or_default(),
            fails_open: hook.str_at("failurePolicy") == "Ignore",
            may_run_dry: matches!(hook.str_at("sideEffects"), "None" | "NoneOnDryRun"),
            wants_changes: hook.str_at("reinvocationPolicy") == "IfNeeded",
        }
    }
}
