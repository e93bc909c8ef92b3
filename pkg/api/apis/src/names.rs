//! Checks names that are more complex than a label: domains, paths below domains, segments of URL paths.

use apimachinery::field::{Error, ErrorList, Path};
use apimachinery::validation::{
    DNS_LABEL_MAX, DNS_SUBDOMAIN_MAX, is_dns1123_label, is_dns1123_subdomain, is_path_segment_name, regex_error,
};
use serde_json::Value;

use crate::check;

/// Checks a required name, which must be usable in a URL path.
pub fn required_segment(errors: &mut ErrorList, owner: &Path, object: &Value, field: &str) {
    check::required_text(errors, owner, object, field, is_path_segment_name);
}

/// Checks a domain with at least `parts` parts; its faults are joined in one error. `path` is that of the field itself.
pub fn domain(errors: &mut ErrorList, path: &Path, name: &str, parts: usize) {
    let reasons = is_dns1123_subdomain(name);
    if name.is_empty() {
        errors.push(Error::required(path, ""));
    } else if !reasons.is_empty() {
        errors.push(Error::invalid(path, name, reasons.join(",")));
    } else if name.split('.').count() < parts {
        let parts = if parts == 2 { "two" } else { "three" };
        let why = format!("should be a domain with at least {parts} segments separated by dots");
        errors.push(Error::invalid(path, name, why));
    }
}

/// Checks `example.com/some/path`; `path` is that of the field itself.
pub fn domain_prefixed_path(errors: &mut ErrorList, path: &Path, value: &str) {
    const HTTP_PATH: &str = r"[A-Za-z0-9/\-._~%!$&'()*+,;=:]+";
    if value.is_empty() {
        errors.push(Error::required(path, ""));
        return;
    }
    let Some((host, rest)) = value.split_once('/').filter(|(host, rest)| !host.is_empty() && !rest.is_empty()) else {
        let why = "must be a domain-prefixed path (such as \"acme.io/foo\")";
        errors.push(Error::invalid(path, value, why));
        return;
    };
    errors.extend(is_dns1123_subdomain(host).into_iter().map(|e| Error::invalid(path, host, e)));
    if !rest.bytes().all(|c| c.is_ascii_alphanumeric() || b"/-._~%!$&'()*+,;=:".contains(&c)) {
        errors.push(Error::invalid(path, rest, regex_error("Invalid path", HTTP_PATH, &[])));
    }
}

/// Total size of a map's keys and values in bytes.
pub fn map_size(map: &Value) -> usize {
    let entries = map.as_object().into_iter().flatten();
    entries.map(|(key, value)| key.len() + value.as_str().map_or(0, str::len)).sum()
}

/// Checks `<domain>/<path>`; `at` is the path of the field itself.
pub fn signer_name(errors: &mut ErrorList, at: &Path, name: &str) {
    const NAME_MAX: usize = DNS_SUBDOMAIN_MAX + 1 + DNS_SUBDOMAIN_MAX + DNS_LABEL_MAX + 1;
    if name.is_empty() {
        errors.push(Error::required(at, ""));
        return;
    }
    let Some((domain, path)) = name.split_once('/').filter(|(_, path)| !path.contains('/')) else {
        let why = "must be a fully qualified domain and path of the form 'example.com/signer-name'";
        errors.push(Error::invalid(at, name, why));
        return;
    };
    if domain.len() > DNS_SUBDOMAIN_MAX {
        errors.push(Error::too_long(at, DNS_SUBDOMAIN_MAX));
    }
    labels(errors, at, domain, is_dns1123_label);
    if !domain.contains('.') {
        errors.push(Error::invalid(at, domain, "should be a domain with at least two segments separated by dots"));
    }
    labels(errors, at, path, is_dns1123_subdomain);
    if name.len() > NAME_MAX {
        errors.push(Error::too_long(at, NAME_MAX));
    }
}

fn labels(errors: &mut ErrorList, at: &Path, segment: &str, rule: check::Rule) {
    for label in segment.split('.') {
        let reasons = rule(label).into_iter().map(|e| format!("validating label {label:?}: {e}"));
        errors.extend(reasons.map(|why| Error::invalid(at, segment, why)));
    }
}
