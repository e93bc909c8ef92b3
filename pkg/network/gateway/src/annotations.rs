//! The annotations of an Ingress: those of ingress-nginx that the gateway applies, and what happens with all others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gateway_proxy::affinity::CookieAffinity;
use gateway_proxy::annotation_reader::{AnnotationReader, NGINX, TRAEFIK, flag, list, ranges};
use gateway_proxy::backend::BackendProtocol;
use gateway_proxy::canary::CanaryPolicy;
use gateway_proxy::client_limits::ClientLimitSettings;
use gateway_proxy::cors::CorsPolicy;
use gateway_proxy::external_auth::AuthSettings;
use gateway_proxy::guard::SourceRanges;
use gateway_proxy::notices::EventNotice;
use gateway_proxy::protections::{asks_for_protection, is_of_controller, may_protect, meant_name};
use gateway_proxy::rewrites::{RewriteTarget, Rewrites};
use gateway_proxy::rule::RequestLimits;
use gateway_proxy::snippets::{Snippet, SnippetPlace};
use gateway_proxy::target::is_host;
use gateway_proxy::traefik_routers::RouterSettings;
use gateway_proxy::unread::closes_if_unread;
use gateway_proxy::variables::VariableTemplate;
use http::{HeaderName, Method, StatusCode};

use crate::acme_annotations::{CERT_RESOLVER, names_resolver};
use crate::class::IngressDialect;
use crate::service_settings::ServiceSettings;

/// The gateway streams all bodies, and has room for large headers, so these have nothing to change.
const BUFFERING: [&str; 5] = [
    "proxy-buffer",
    "proxy-request-buffering",
    "proxy-busy-buffers-size",
    "proxy-max-temp-file-size",
    "client-body-buffer-size",
];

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
    /// The same, also for the hosts that another Ingress lists.
    RedirectIfCertified,
    Redirect,
    Only,
}

#[derive(Debug, Default)]
pub struct IngressSettings {
    pub dialect: IngressDialect,
    /// Whether the Ingress has any annotation of an ingress controller.
    pub is_annotated: bool,
    pub notices: Vec<EventNotice>,
    pub ranges: Arc<SourceRanges>,
    pub passwords: Option<PasswordSource>,
    pub external: Option<Arc<AuthSettings>>,
    pub https: HttpsUse,
    /// Whether HTTP is redirected for all hosts with a certificate, so that no login is sent in the clear.
    pub redirects_login: bool,
    pub uses_regex: bool,
    pub rewrites: Rewrites,
    pub protocol: Option<BackendProtocol>,
    pub limits: RequestLimits,
    pub cors: Option<Arc<CorsPolicy>>,
    pub client_limits: Option<ClientLimitSettings>,
    pub affinity: Option<CookieAffinity>,
    pub canary: Option<Arc<CanaryPolicy>>,
    pub hash_key: Option<VariableTemplate>,
    pub server_snippet: Option<Arc<Snippet>>,
    pub location_snippet: Option<Arc<Snippet>>,
    pub app_root: Option<String>,
    pub aliases: Vec<String>,
    pub redirects_www: bool,
    pub passes_tls: bool,
    /// Only for the class `traefik`.
    pub router: RouterSettings,
}

impl IngressSettings {
    pub fn read(annotations: &BTreeMap<String, String>, dialect: IngressDialect) -> Self {
        let of_controllers = || annotations.iter().filter(|(key, _)| is_of_controller(key));
        let mut reader = AnnotationReader::new(of_controllers().filter(|(key, _)| counts(key, dialect)));
        for (key, value) in of_controllers().filter(|(key, _)| !counts(key, dialect)) {
            let problem = format!("the class traefik does not read the annotation {key}");
            reader.report(closes_if_unread(key, value.trim()), problem);
        }
        if reader.is_empty() {
            let https = usual_https(dialect);
            return Self { dialect, https, notices: reader.finish(closes_if_unread), ..Self::default() };
        }
        if has_client_certificates_off(annotations) {
            reader.skip(&format!("{NGINX}auth-tls-"));
        }
        BUFFERING.iter().for_each(|name| reader.skip(&format!("{NGINX}{name}")));
        let router = match dialect {
            IngressDialect::Traefik => RouterSettings::read(&mut reader),
            _ => RouterSettings::default(),
        };
        reader.skip(CERT_RESOLVER);
        let is_path = |text: &str| text.starts_with('/') && text != "/" && VariableTemplate::new(text).is_ok();
        let affinity = CookieAffinity::of_nginx(&mut reader);
        let (passwords, external) = (passwords(&mut reader), external(&mut reader).map(Arc::new));
        let redirect = ssl_redirect(&mut reader);
        let https = https(&mut reader, dialect, redirect);
        Self {
            dialect,
            is_annotated: true,
            router,
            ranges: Arc::new(source_ranges(&mut reader)),
            redirects_login: (passwords.is_some() || external.is_some())
                && redirect != Some(false)
                && router.serves_https,
            passwords,
            external,
            https: if router.serves_http { https } else { HttpsUse::Only },
            uses_regex: reader.nginx("use-regex", flag) == Some(true),
            rewrites: rewrites(&mut reader),
            protocol: reader.nginx("backend-protocol", protocol),
            limits: limits(&mut reader),
            cors: CorsPolicy::read(&mut reader).map(Arc::new),
            client_limits: ClientLimitSettings::read(&mut reader),
            hash_key: if affinity.is_none() { reader.template("upstream-hash-by", false) } else { None },
            affinity,
            canary: CanaryPolicy::read(&mut reader).map(Arc::new),
            server_snippet: snippet(&mut reader, SnippetPlace::Server),
            location_snippet: snippet(&mut reader, SnippetPlace::Location),
            app_root: reader.nginx("app-root", |text| is_path(text).then(|| text.to_owned())),
            aliases: reader.nginx("server-alias", aliases).unwrap_or_default(),
            redirects_www: reader.nginx("from-to-www-redirect", flag) == Some(true),
            passes_tls: reader.nginx("ssl-passthrough", flag) == Some(true),
            notices: reader.finish(closes_if_unread),
        }
    }

    /// Whether some clients are kept out.
    pub fn protects(&self) -> bool {
        let is_closed = self.notices.iter().any(|notice| matches!(notice, EventNotice::Closed(_)));
        is_closed
            || self.snippets().any(Snippet::denies)
            || !self.ranges.is_empty()
            || self.passwords.is_some()
            || self.external.is_some()
    }

    pub fn snippets(&self) -> impl Iterator<Item = &Snippet> {
        self.server_snippet.iter().chain(&self.location_snippet).map(Arc::as_ref)
    }

    /// An annotation that the gateway cannot apply, and that protects all paths of the hosts, also those of other Ingresses.
    pub fn find_protection_of_host<'a>(&self, annotations: &'a BTreeMap<String, String>) -> Option<&'a str> {
        let covers_host = |key: &str, value: &str| match meant_name(key) {
            Some("auth-tls-secret") => !has_client_certificates_off(annotations) && asks_for_protection(key, value),
            Some("server-snippet")
                if key.strip_prefix(NGINX) == Some("server-snippet") && counts(key, self.dialect) =>
            {
                self.server_snippet.is_none() && asks_for_protection(key, value)
            }
            Some("server-snippet") => closes_if_unread(key, value),
            _ => false,
        };
        let found = annotations.iter().find(|(key, value)| covers_host(key, value.trim()));
        found.map(|(key, _)| key.as_str())
    }
}

/// An annotation that the gateway would not apply.
pub struct AnnotationProblem {
    pub text: String,
    pub closes_routes: bool,
}

/// Judges the annotations of an Ingress of this class, or of a Service, without a cluster.
pub fn check_annotations(annotations: &BTreeMap<String, String>, class: Option<&str>) -> Vec<AnnotationProblem> {
    let notices = match class {
        Some(class) => {
            IngressSettings::read(annotations, IngressDialect::of_undefined(class).unwrap_or_default()).notices
        }
        None => ServiceSettings::of_annotations(annotations, "").notices,
    };
    let problem = |notice| match notice {
        EventNotice::Closed(text) => Some(AnnotationProblem { text, closes_routes: true }),
        EventNotice::Ignored(text) => Some(AnnotationProblem { text, closes_routes: false }),
        _ => None,
    };
    let resolver = (class.is_some() && names_resolver(annotations))
        .then(|| EventNotice::Ignored(format!("the annotation {CERT_RESOLVER} needs the setting acme-email")));
    notices.into_iter().chain(resolver).filter_map(problem).collect()
}

/// Charts often have annotations for several controllers, and Traefik reads only its own. The protections of others count
/// all the same, except for snippets, which need the order of paths that nginx has.
fn counts(key: &str, dialect: IngressDialect) -> bool {
    dialect != IngressDialect::Traefik
        || key.starts_with(TRAEFIK)
        || key.strip_prefix(NGINX).is_some_and(|name| name.starts_with("auth-"))
        || (may_protect(key) && !key.ends_with("-snippet"))
}

fn has_client_certificates_off(annotations: &BTreeMap<String, String>) -> bool {
    annotations.get(&format!("{NGINX}auth-tls-verify-client")).is_some_and(|value| value == "off")
}

fn snippet(reader: &mut AnnotationReader<'_>, place: SnippetPlace) -> Option<Arc<Snippet>> {
    let name = place.annotation();
    let parsed = Snippet::parse(&reader.text(name)?, place);
    let report = |error| reader.report(true, format!("the annotation {NGINX}{name} cannot be applied: {error}"));
    parsed.map_err(report).ok().map(Arc::new)
}

fn limits(reader: &mut AnnotationReader<'_>) -> RequestLimits {
    let seconds = |text: &str| {
        text.trim_end_matches('s').parse().ok().filter(|s| *s > 0).map(|s: u32| Duration::from_secs(s.into()))
    };
    RequestLimits {
        body_size: reader.nginx("proxy-body-size", size).filter(|size| *size > 0),
        connect: reader.nginx("proxy-connect-timeout", seconds),
        send: reader.nginx("proxy-send-timeout", seconds),
        read: reader.nginx("proxy-read-timeout", seconds),
    }
}

/// Without its target or redirect, a route would expose paths of the backend that nobody could reach before.
fn rewrites(reader: &mut AnnotationReader<'_>) -> Rewrites {
    let target = reader
        .text("rewrite-target")
        .and_then(|text| Some(RewriteTarget { template: reader.parse_template("rewrite-target", &text, true)?, text }));
    let temporal = redirect(reader, "temporal-redirect", StatusCode::FOUND);
    Rewrites {
        target,
        host: reader.template("upstream-vhost", false),
        forwarded_prefix: reader.template("x-forwarded-prefix", false),
        redirect: temporal.or(redirect(reader, "permanent-redirect", StatusCode::MOVED_PERMANENTLY)),
    }
}

fn redirect(
    reader: &mut AnnotationReader<'_>,
    name: &str,
    usual: StatusCode,
) -> Option<(StatusCode, VariableTemplate)> {
    let location = reader.template(name, true)?;
    let status = reader.nginx(&format!("{name}-code"), |text| text.parse().ok().filter(StatusCode::is_redirection));
    Some((status.unwrap_or(usual), location))
}

fn source_ranges(reader: &mut AnnotationReader<'_>) -> SourceRanges {
    let new = reader.nginx("allowlist-source-range", ranges);
    let old = reader.nginx("whitelist-source-range", ranges);
    SourceRanges { allowed: new.or(old), denied: reader.nginx("denylist-source-range", ranges).unwrap_or_default() }
}

/// Without `auth-type`, the other annotations stay unread, and so close the route.
fn passwords(reader: &mut AnnotationReader<'_>) -> Option<PasswordSource> {
    reader.nginx("auth-type", |text| (text == "basic").then_some(()))?;
    let secret = reader.text("auth-secret").unwrap_or_default();
    let is_map =
        reader.nginx("auth-secret-type", |text| matches!(text, "auth-map" | "auth-file").then(|| text == "auth-map"));
    Some(PasswordSource { secret, is_map: is_map == Some(true), realm: reader.template("auth-realm", false) })
}

fn external(reader: &mut AnnotationReader<'_>) -> Option<AuthSettings> {
    let url_text = reader.text("auth-url")?;
    let url = reader.parse_template("auth-url", &url_text, true)?;
    let parameter = reader.text("auth-signin-redirect-param");
    let parameter = parameter.as_deref().unwrap_or("rd");
    let sign_in = reader.text("auth-signin").and_then(|mut text| {
        if ![format!("?{parameter}="), format!("&{parameter}=")].iter().any(|given| text.contains(given)) {
            let mark = if text.contains('?') { '&' } else { '?' };
            text = format!("{text}{mark}{parameter}=$scheme://$http_host$escaped_request_uri");
        }
        reader.parse_template("auth-signin", &text, true)
    });
    let name = |text: &str| text.parse::<HeaderName>().ok().filter(|name| !gateway_proxy::headers::is_framing(name));
    let passed_headers = reader.nginx("auth-response-headers", |text| list(text).map(name).collect());
    let method = reader.nginx("auth-method", |text| text.parse().ok()).unwrap_or(Method::GET);
    Some(AuthSettings {
        url,
        url_text,
        method,
        sign_in,
        snippet: snippet(reader, SnippetPlace::Authentication),
        request_redirect: reader.template("auth-request-redirect", true),
        always_sets_cookies: reader.nginx("auth-always-set-cookie", flag) == Some(true),
        passed_headers: passed_headers.unwrap_or_default(),
    })
}

fn usual_https(dialect: IngressDialect) -> HttpsUse {
    if dialect == IngressDialect::Nginx { HttpsUse::RedirectIfCertified } else { HttpsUse::Optional }
}

fn ssl_redirect(reader: &mut AnnotationReader<'_>) -> Option<bool> {
    let older = reader.take("ingress.kubernetes.io/ssl-redirect", flag);
    reader.nginx("ssl-redirect", flag).or(older)
}

fn https(reader: &mut AnnotationReader<'_>, dialect: IngressDialect, ssl_redirect: Option<bool>) -> HttpsUse {
    let is_secure_only = !RouterSettings::read_ports(reader).serves_http;
    let refuses_http = reader.take("kubernetes.io/ingress.allow-http", flag) == Some(false);
    match (reader.nginx("force-ssl-redirect", flag), ssl_redirect) {
        (Some(true), _) => HttpsUse::Redirect,
        (_, Some(true) | None) if dialect == IngressDialect::Nginx && !is_secure_only && !refuses_http => {
            usual_https(dialect)
        }
        _ if is_secure_only || refuses_http => HttpsUse::Only,
        (_, Some(true)) => HttpsUse::RedirectIfListed,
        _ => HttpsUse::Optional,
    }
}

fn aliases(text: &str) -> Option<Vec<String>> {
    let is_name = |name: &str| !name.contains(['~', ':']) && is_host(name.trim_start_matches("*.").as_bytes());
    list(text).flat_map(str::split_whitespace).map(|name| is_name(name).then(|| name.to_ascii_lowercase())).collect()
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
            "silent nginx.ingress.kubernetes.io/limit-whitelist 192.0.2.0/24",
            "silent nginx.ingress.kubernetes.io/limit-allowlist 192.0.2.0/24",
            "ignored nginx.ingress.kubernetes.io/auth-realm Home",
            "ignored nginx.ingress.kubernetes.io/upstream-vhost $proxy_host",
            "silent nginx.ingress.kubernetes.io/use-regex 1",
            "closed nginx.ingress.kubernetes.io/auth-tls-secret default/ca",
            "closed nginx.ingress.kubernetes.io/configuration-snippet auth_basic home;",
            "silent nginx.ingress.kubernetes.io/configuration-snippet deny all;",
            "closed nginx.ingress.kubernetes.io/server-snippets deny all;",
            "ignored nginx.ingress.kubernetes.io/server-snippets location / { proxy_set_header Host $host; }",
            "closed nginx.ingress.kubernetes.io/server-snippets proxy_set_header Remote-User '';",
            "closed nginx.ingress.kubernetes.io/allow-list-source-range 192.0.2.1",
            "closed nginx.ingress.kubernetes.io/whitlist-sorce-range 192.0.2.1",
            "closed nginx.ingress.kubernetes.io/Whitelist-Source-Range 192.0.2.1",
            "closed nginx.ingress.kubernetes.io/atuh-url http://auth.example/",
            "closed nginx.ingress.kubernetes.io/basicAuth users",
            "closed NGINX.ingress.kubernetes.io/auth-url http://auth.example/",
            "closed nginx.ingress.kubernets.io/allowed-ips 192.0.2.1",
            "closed ngnix.io/allowed-ips 192.0.2.1",
            "closed nginx.ingress.kubernetes.io.auth-type basic",
            "closed kubernetes.io/whitelist-source-range 192.0.2.1",
            "closed whitelist-source-range 192.0.2.1",
            "closed traefik.ingress.kubernetes.io/router.midlewares auth",
            "closed traefik.http.routers.web.middlewares auth",
            "closed alb.ingress.kubernetes.io/scheme internal",
            "ignored ingress.kubernetes.io/path-type prefix",
            "ignored nginx.ingress.kubernetes.io/enable-access-log true",
            "ignored nginx.ingress.kubernetes.io/secure-backends true",
            "silent cert-manager.io/private-key-rotation-policy Always",
            "silent helm.sh/resource-policy keep",
            "silent gethomepage.dev/widget.password secret",
            "silent author ada",
            "closed nginx.ingress.kubernetes.io/proxy-ssl-verify on",
            "closed nginx.ingress.kubernetes.io/force-ssl-redirect yes",
            "closed traefik.ingress.kubernetes.io/router.middlewares default-auth@kubernetescrd",
            "closed traefik.ingress.kubernetes.io/router.entrypoints internal",
            "closed haproxy.org/allow-list 192.0.2.0/24",
            "ignored nginx.ingress.kubernetes.io/enable-modsecurity false",
            "silent nginx.ingress.kubernetes.io/affinity cookie",
            "ignored nginx.ingress.kubernetes.io/cors-allow-origin *",
            "ignored nginx.ingress.kubernetes.io/proxy-body-size much",
            "silent nginx.ingress.kubernetes.io/proxy-body-size 8M",
            "silent traefik.ingress.kubernetes.io/router.entrypoints web, websecure",
            "silent nginx.ingress.kubernetes.io/proxy-buffer-size 16k",
            "ignored nginx.ingress.kubernetes.io/limit-rate 100",
            "ignored nginx.ingress.kubernetes.io/limit-rps many",
            "ignored nginx.ingress.kubernetes.io/server-alias ~^www",
            "silent traefik.ingress.kubernetes.io/router.tls.certresolver le",
            "silent cert-manager.io/cluster-issuer authority",
        ] {
            let [expected, key, value] = line.splitn(3, ' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
            let found =
                match &IngressSettings::read(&[(key.to_owned(), value.to_owned())].into(), IngressDialect::Coracle)
                    .notices[..]
                {
                    [] => "silent",
                    [EventNotice::Closed(text)] if text.contains(key) => "closed",
                    [EventNotice::Ignored(text)] if text.contains(key) => "ignored",
                    notices => panic!("{line}: {notices:?}"),
                };
            assert_eq!(found, expected, "{line}");
        }
    }
}
