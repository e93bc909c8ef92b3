//! The annotations of an Ingress: those of ingress-nginx that the gateway applies, and what happens with all others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderName, Method, StatusCode};
use ipnet::IpNet;

use crate::backend::BackendProtocol;
use crate::external_auth::AuthSettings;
use crate::guard::SourceRanges;
use crate::notices::EventNotice;
use crate::protections::{asks_for_protection, is_of_controller, may_protect};
use crate::ranges::parse_range;
use crate::rewrites::{RewriteTarget, Rewrites};
use crate::rule::RequestLimits;
use crate::variables::VariableTemplate;

pub const NGINX: &str = "nginx.ingress.kubernetes.io/";
const TRAEFIK: &str = "traefik.ingress.kubernetes.io/";

#[derive(Debug)]
pub struct PasswordSource {
    pub secret: String,
    /// Whether the Secret has a key for each user, instead of a file under `auth`.
    pub is_map: bool,
    pub realm: Option<VariableTemplate>,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum HttpsUse {
    #[default]
    Optional,
    /// HTTP is redirected for the hosts in `spec.tls`.
    RedirectIfListed,
    Redirect,
    Only,
}

#[derive(Debug, Default)]
pub struct IngressSettings {
    /// Whether the Ingress has any annotation of an ingress controller.
    pub is_annotated: bool,
    pub notices: Vec<EventNotice>,
    pub ranges: Arc<SourceRanges>,
    pub passwords: Option<PasswordSource>,
    pub external: Option<Arc<AuthSettings>>,
    pub https: HttpsUse,
    pub uses_regex: bool,
    pub rewrites: Rewrites,
    pub protocol: Option<BackendProtocol>,
    pub limits: RequestLimits,
}

impl IngressSettings {
    pub fn read(annotations: &BTreeMap<String, String>) -> Self {
        let left = annotations.iter().filter(|(key, _)| is_of_controller(key));
        let left: BTreeMap<_, _> = left.map(|(key, value)| (key.as_str(), value.trim())).collect();
        if left.is_empty() {
            return Self::default();
        }
        let mut reader = AnnotationReader { left, notices: Vec::new() };
        if has_client_certificates_off(annotations) {
            reader.left.retain(|key, _| !key.strip_prefix(NGINX).is_some_and(|name| name.starts_with("auth-tls-")));
        }
        let seconds = |text: &str| {
            text.trim_end_matches('s').parse().ok().filter(|s| *s > 0).map(|s: u32| Duration::from_secs(s.into()))
        };
        let settings = Self {
            is_annotated: true,
            notices: Vec::new(),
            ranges: Arc::new(reader.ranges()),
            passwords: reader.passwords(),
            external: reader.external().map(Arc::new),
            https: reader.https(),
            uses_regex: reader.nginx("use-regex", flag) == Some(true),
            rewrites: reader.rewrites(),
            protocol: reader.nginx("backend-protocol", protocol),
            limits: RequestLimits {
                body_size: reader.nginx("proxy-body-size", size).filter(|size| *size > 0),
                connect: reader.nginx("proxy-connect-timeout", seconds),
                send: reader.nginx("proxy-send-timeout", seconds),
                read: reader.nginx("proxy-read-timeout", seconds),
            },
        };
        Self { notices: reader.finish(), ..settings }
    }

    /// The annotation with which an Ingress protects all paths of its hosts, including those of other Ingresses.
    pub fn find_protection_of_host(annotations: &BTreeMap<String, String>) -> Option<&str> {
        let covers_host = |key: &str| match key.strip_prefix(NGINX) {
            Some("auth-tls-secret") => !has_client_certificates_off(annotations),
            name => name == Some("server-snippet"),
        };
        let found = annotations.iter().find(|(key, value)| covers_host(key) && asks_for_protection(key, value.trim()));
        found.map(|(key, _)| key.as_str())
    }
}

fn has_client_certificates_off(annotations: &BTreeMap<String, String>) -> bool {
    annotations.get(&format!("{NGINX}auth-tls-verify-client")).is_some_and(|value| value == "off")
}

struct AnnotationReader<'a> {
    /// The annotations that nothing has applied yet.
    left: BTreeMap<&'a str, &'a str>,
    notices: Vec<EventNotice>,
}

impl AnnotationReader<'_> {
    fn take<T>(&mut self, key: &str, parse: impl FnOnce(&str) -> Option<T>) -> Option<T> {
        let text = self.left.remove(key).filter(|text| !text.is_empty())?;
        let parsed = parse(text);
        if parsed.is_none() {
            self.report(may_protect(key), format!("the annotation {key} has a value that the gateway cannot apply"));
        }
        parsed
    }

    fn nginx<T>(&mut self, name: &str, parse: impl FnOnce(&str) -> Option<T>) -> Option<T> {
        self.take(&format!("{NGINX}{name}"), parse)
    }

    fn text(&mut self, name: &str) -> Option<String> {
        self.nginx(name, |text| Some(text.to_owned()))
    }

    /// Reads a text with variables. If that fails, `closes` tells whether the route must not work without it.
    fn template(&mut self, name: &str, closes: bool) -> Option<VariableTemplate> {
        let text = self.text(name)?;
        self.parse_template(name, &text, closes)
    }

    fn parse_template(&mut self, name: &str, text: &str, closes: bool) -> Option<VariableTemplate> {
        let report = |error| self.report(closes, format!("the annotation {NGINX}{name} cannot be applied: {error}"));
        VariableTemplate::new(text).map_err(report).ok()
    }

    fn report(&mut self, closes: bool, problem: String) {
        self.notices.push(if closes { EventNotice::Closed(problem) } else { EventNotice::Ignored(problem) });
    }

    fn finish(mut self) -> Vec<EventNotice> {
        for (key, value) in std::mem::take(&mut self.left) {
            self.report(
                asks_for_protection(key, value),
                format!("the gateway does not implement the annotation {key}"),
            );
        }
        self.notices
    }

    /// Without its target or redirect, a route would expose paths of the backend that nobody could reach before.
    fn rewrites(&mut self) -> Rewrites {
        let target = self.text("rewrite-target").and_then(|text| {
            Some(RewriteTarget { template: self.parse_template("rewrite-target", &text, true)?, text })
        });
        let temporal = self.redirect("temporal-redirect", StatusCode::FOUND);
        Rewrites {
            target,
            host: self.template("upstream-vhost", false),
            forwarded_prefix: self.template("x-forwarded-prefix", false),
            redirect: temporal.or(self.redirect("permanent-redirect", StatusCode::MOVED_PERMANENTLY)),
        }
    }

    fn redirect(&mut self, name: &str, usual: StatusCode) -> Option<(StatusCode, VariableTemplate)> {
        let location = self.template(name, true)?;
        let status = self.nginx(&format!("{name}-code"), |text| text.parse().ok().filter(StatusCode::is_redirection));
        Some((status.unwrap_or(usual), location))
    }

    fn ranges(&mut self) -> SourceRanges {
        let new = self.nginx("allowlist-source-range", ranges);
        let old = self.nginx("whitelist-source-range", ranges);
        SourceRanges { allowed: new.or(old), denied: self.nginx("denylist-source-range", ranges).unwrap_or_default() }
    }

    /// Without `auth-type`, the other annotations stay unread, and so close the route.
    fn passwords(&mut self) -> Option<PasswordSource> {
        self.nginx("auth-type", |text| (text == "basic").then_some(()))?;
        let secret = self.text("auth-secret").unwrap_or_default();
        let is_map =
            self.nginx("auth-secret-type", |text| matches!(text, "auth-map" | "auth-file").then(|| text == "auth-map"));
        Some(PasswordSource { secret, is_map: is_map == Some(true), realm: self.template("auth-realm", false) })
    }

    fn external(&mut self) -> Option<AuthSettings> {
        let url_text = self.text("auth-url")?;
        let url = self.parse_template("auth-url", &url_text, true)?;
        let parameter = self.text("auth-signin-redirect-param");
        let parameter = parameter.as_deref().unwrap_or("rd");
        let sign_in = self.text("auth-signin").and_then(|mut text| {
            if ![format!("?{parameter}="), format!("&{parameter}=")].iter().any(|given| text.contains(given)) {
                let mark = if text.contains('?') { '&' } else { '?' };
                text = format!("{text}{mark}{parameter}=$scheme://$http_host$escaped_request_uri");
            }
            self.parse_template("auth-signin", &text, true)
        });
        let name = |text: &str| text.parse::<HeaderName>().ok().filter(|name| !crate::headers::is_framing(name));
        let passed_headers = self.nginx("auth-response-headers", |text| list(text).map(name).collect());
        let method = self.nginx("auth-method", |text| text.parse().ok()).unwrap_or(Method::GET);
        Some(AuthSettings {
            url,
            url_text,
            method,
            sign_in,
            request_redirect: self.template("auth-request-redirect", true),
            always_sets_cookies: self.nginx("auth-always-set-cookie", flag) == Some(true),
            passed_headers: passed_headers.unwrap_or_default(),
        })
    }

    fn https(&mut self) -> HttpsUse {
        // Other entry points of Traefik are ports that the gateway does not have.
        let is_secure_only = self.take(&format!("{TRAEFIK}router.entrypoints"), |text| {
            let has = |name| list(text).any(|point| point == name);
            (has("web") || has("websecure")).then(|| !has("web"))
        });
        let needs_tls = self.take(&format!("{TRAEFIK}router.tls"), flag);
        let refuses_http = self.take("kubernetes.io/ingress.allow-http", flag).map(|is_allowed| !is_allowed);
        let older = self.take("ingress.kubernetes.io/ssl-redirect", flag);
        match (self.nginx("force-ssl-redirect", flag), self.nginx("ssl-redirect", flag).or(older)) {
            (Some(true), _) => HttpsUse::Redirect,
            _ if [is_secure_only, needs_tls, refuses_http].contains(&Some(true)) => HttpsUse::Only,
            (_, Some(true)) => HttpsUse::RedirectIfListed,
            _ => HttpsUse::Optional,
        }
    }
}

fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

pub fn is_canary(annotations: &BTreeMap<String, String>) -> bool {
    annotations.get("nginx.ingress.kubernetes.io/canary").and_then(|text| flag(text.trim())) == Some(true)
}

/// The spellings of Go's `strconv.ParseBool`.
fn flag(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "t" | "1" => Some(true),
        "false" | "f" | "0" => Some(false),
        _ => None,
    }
}

fn ranges(text: &str) -> Option<Vec<IpNet>> {
    list(text).map(parse_range).collect()
}

fn protocol(text: &str) -> Option<BackendProtocol> {
    match text.to_ascii_uppercase().as_str() {
        "HTTP" => Some(BackendProtocol::Http1),
        "HTTPS" => Some(BackendProtocol::Https),
        "GRPC" => Some(BackendProtocol::Http2),
        "GRPCS" => Some(BackendProtocol::Http2Tls),
        _ => None,
    }
}

/// Bytes, as nginx writes them: `1024`, `8m`.
fn size(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let power = ["", "k", "m", "g"].iter().position(|known| unit.eq_ignore_ascii_case(known))?;
    number.parse::<u64>().ok()?.checked_mul(1 << (10 * power))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn protections_that_cannot_be_applied_close_the_route_and_other_annotations_are_named() {
        for line in [
            "closed nginx.ingress.kubernetes.io/whitelist-source-range 192.0.2.0/24,nonsense",
            "closed nginx.ingress.kubernetes.io/auth-type digest",
            "closed nginx.ingress.kubernetes.io/auth-secret passwords",
            "closed nginx.ingress.kubernetes.io/auth-url http://auth.example/$ssl_client_s_dn",
            "closed nginx.ingress.kubernetes.io/rewrite-target /$geoip_city",
            "closed nginx.ingress.kubernetes.io/enable-global-auth true",
            "closed nginx.ingress.kubernetes.io/enable-owasp-core-rules true",
            "closed haproxy.router.openshift.io/ip_whitelist 192.0.2.1",
            "ignored nginx.ingress.kubernetes.io/enable-global-auth False",
            "ignored nginx.ingress.kubernetes.io/limit-whitelist 192.0.2.0/24",
            "ignored nginx.ingress.kubernetes.io/limit-allowlist 192.0.2.0/24",
            "ignored nginx.ingress.kubernetes.io/auth-realm Home",
            "ignored nginx.ingress.kubernetes.io/upstream-vhost $proxy_host",
            "silent nginx.ingress.kubernetes.io/use-regex 1",
            "closed nginx.ingress.kubernetes.io/auth-tls-secret default/ca",
            "closed nginx.ingress.kubernetes.io/configuration-snippet deny all;",
            "closed nginx.ingress.kubernetes.io/proxy-ssl-verify on",
            "closed nginx.ingress.kubernetes.io/force-ssl-redirect yes",
            "closed traefik.ingress.kubernetes.io/router.middlewares default-auth@kubernetescrd",
            "closed traefik.ingress.kubernetes.io/router.entrypoints internal",
            "closed haproxy.org/allow-list 192.0.2.0/24",
            "ignored nginx.ingress.kubernetes.io/enable-modsecurity false",
            "ignored nginx.ingress.kubernetes.io/affinity cookie",
            "ignored nginx.ingress.kubernetes.io/cors-allow-origin *",
            "ignored nginx.ingress.kubernetes.io/proxy-body-size much",
            "silent nginx.ingress.kubernetes.io/proxy-body-size 8M",
            "silent traefik.ingress.kubernetes.io/router.entrypoints web, websecure",
            "silent cert-manager.io/cluster-issuer authority",
        ] {
            let [expected, key, value] = line.splitn(3, ' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
            let found = match &IngressSettings::read(&[(key.to_owned(), value.to_owned())].into()).notices[..] {
                [] => "silent",
                [EventNotice::Closed(text)] if text.contains(key) => "closed",
                [EventNotice::Ignored(text)] if text.contains(key) => "ignored",
                notices => panic!("{line}: {notices:?}"),
            };
            assert_eq!(found, expected, "{line}");
        }
    }
}
