//! Extenders: programs that the scheduler asks over HTTP about pods and nodes.

use std::time::Duration;

use apimachinery::field::Error;
use apimachinery::validation::is_qualified_name;
use http::Uri;

use super::fields::ConfigFields;
use super::tls::ExtenderTls;

/// Upstream's default.
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
pub struct ExtenderConfig {
    /// The start of every URL, without a slash at its end.
    pub url: String,
    /// What follows the URL for each question; empty if the extender does not answer it.
    pub filter_verb: String,
    pub prioritize_verb: String,
    pub preempt_verb: String,
    pub bind_verb: String,
    /// Multiplies its scores.
    pub weight: i64,
    pub timeout: Duration,
    /// The extender gets only the names of nodes and the UIDs of pods.
    pub is_node_cache_capable: bool,
    /// If there are any, only pods that request one of them concern the extender.
    pub managed_resources: Vec<String>,
    /// Decisions go on without the extender if it fails.
    pub is_ignorable: bool,
    pub tls: ExtenderTls,
}

/// The extenders, and the resources that only they check.
pub fn read(configuration: &mut ConfigFields<'_>) -> (Vec<ExtenderConfig>, Vec<String>) {
    let mut extenders = Vec::<ExtenderConfig>::new();
    let mut unchecked = Vec::new();
    for mut fields in configuration.objects("extenders") {
        let Some(extender) = read_one(&mut fields, &mut unchecked) else { continue };
        if !extender.bind_verb.is_empty() && extenders.iter().any(|other| !other.bind_verb.is_empty()) {
            fields.fault(Error::forbidden(&fields.path("bindVerb"), "only one extender can implement bind"));
        }
        let known = extenders.iter().flat_map(|other| &other.managed_resources);
        for name in known.filter(|name| extender.managed_resources.contains(name)) {
            fields.fault(Error::duplicate(&fields.path("managedResources"), name.as_str()));
        }
        extenders.push(extender);
    }
    (extenders, unchecked)
}

fn read_one(fields: &mut ConfigFields<'_>, unchecked: &mut Vec<String>) -> Option<ExtenderConfig> {
    let url = fields.required("urlPrefix").trim_end_matches('/');
    check_url(fields, url);
    let mut verb = |name| fields.text(name).unwrap_or_default().trim_start_matches('/').to_owned();
    let [filter_verb, prioritize_verb, preempt_verb, bind_verb] =
        [verb("filterVerb"), verb("prioritizeVerb"), verb("preemptVerb"), verb("bindVerb")];
    let weight = fields.integer("weight", 0..=i32::MAX.into()).unwrap_or(0);
    if weight == 0 && !prioritize_verb.is_empty() {
        fields.fault(Error::invalid(&fields.path("weight"), weight, "must have a positive weight applied to it"));
    }
    let mut managed_resources = Vec::new();
    for mut resource in fields.objects("managedResources") {
        let name = resource.required("name");
        let faults = if name.is_empty() { Vec::new() } else { is_qualified_name(name) };
        for fault in faults {
            resource.fault(Error::invalid(&resource.path("name"), name, fault));
        }
        if !name.is_empty() && !name.contains('/') {
            resource.fault(Error::invalid(&resource.path("name"), name, "is an invalid extended resource name"));
        }
        if resource.flag("ignoredByScheduler") == Some(true) {
            unchecked.push(name.to_owned());
        }
        managed_resources.push(name.to_owned());
    }
    Some(ExtenderConfig {
        url: url.to_owned(),
        filter_verb,
        prioritize_verb,
        preempt_verb,
        bind_verb,
        weight,
        timeout: fields.duration("httpTimeout").filter(|timeout| !timeout.is_zero()).unwrap_or(TIMEOUT),
        is_node_cache_capable: fields.flag("nodeCacheCapable").unwrap_or(false),
        managed_resources,
        is_ignorable: fields.flag("ignorable").unwrap_or(false),
        tls: ExtenderTls::read(fields)?,
    })
}

/// `enableHTTPS` must agree with the URL.
fn check_url(fields: &mut ConfigFields<'_>, url: &str) {
    let parsed: Option<Uri> = url.parse().ok();
    let scheme = parsed.as_ref().filter(|uri| uri.host().is_some()).and_then(Uri::scheme_str);
    if !url.is_empty() && !matches!(scheme, Some("http" | "https")) {
        fields.fault(Error::invalid(
            &fields.path("urlPrefix"),
            url,
            "must be a URL such as https://example.com/scheduler",
        ));
    }
    if fields.flag("enableHTTPS") == Some(true) && scheme == Some("http") {
        fields.fault(Error::invalid(&fields.path("enableHTTPS"), true, "urlPrefix must start with https://"));
    }
}
