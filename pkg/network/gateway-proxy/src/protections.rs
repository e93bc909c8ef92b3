//! Which annotations belong to ingress controllers, and which of them may restrict access.

/// The ends of the domains under which ingress controllers have their annotations.
const CONTROLLERS: [&str; 13] = [
    "ingress.kubernetes.io",
    "nginx.org",
    "nginx.com",
    "appprotect.f5.com",
    "haproxy.org",
    "haproxy.com",
    "haproxy-ingress.github.io",
    "haproxy.router.openshift.io",
    "k8s.apisix.apache.org",
    "higress.io",
    "konghq.com",
    "projectcontour.io",
    "ingress.pomerium.io",
];
/// An annotation with one of these in its name may restrict access. Snippets and middlewares can do anything.
const PROTECTING: &str = "auth allow whitelist deny blacklist blocklist block- cidrs source-range snippet config-backend \
                          middlewares plugin polic jwt oidc security waf owasp app-protect client-ca tls.options \
                          proxy-ssl-verify proxy-ssl-secret ssl-redirect redirect-to-https entrypoints";
/// These only look as if they did, or are details of a protection that has an annotation of its own.
const HARMLESS: &str = "auth-cache auth-keepalive auth-always-set-cookie auth-realm auth-tls-error-page verify-depth \
                        auth-tls-pass-certificate cors- limit-whitelist limit-allowlist modsecurity-transaction-id \
                        referrer-policy content-security-policy ssl-policy ssl-redirect-port ssl-redirect-code \
                        allow_websockets allow_spdy";

pub fn is_of_controller(key: &str) -> bool {
    let domain = key.split_once('/').map_or("", |(domain, _)| domain);
    key == "kubernetes.io/ingress.allow-http" || CONTROLLERS.iter().any(|end| domain.ends_with(end))
}

pub fn may_protect(key: &str) -> bool {
    let name = key.split_once('/').map_or(key, |(_, name)| name);
    let has_any = |words: &str| words.split(' ').any(|word| name.contains(word));
    has_any(PROTECTING) && !has_any(HARMLESS)
}

/// Whether a route must be closed because the gateway does not implement this annotation.
pub fn asks_for_protection(key: &str, value: &str) -> bool {
    let is_off = ["false", "off", "none"].iter().any(|word| value.eq_ignore_ascii_case(word));
    may_protect(key) && !value.is_empty() && (!is_off || key.contains("allow"))
}
