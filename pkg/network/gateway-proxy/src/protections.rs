//! Which annotations belong to ingress controllers, and which of them may restrict access.
//!
//! People misspell protections, so one rule judges the names under all prefixes, by their letters and digits alone.

use strsim::osa_distance;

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
/// A prefix with one of these, give or take a letter, is meant for an ingress controller.
const CONTROLLER_NAMES: [&str; 4] = ["ingress", "nginx", "traefik", "haproxy"];
/// An annotation with one of these in its name may restrict access. Snippets and middlewares can do anything.
const PROTECTING: &str = "auth login passw access allow whitelist deny blacklist block cidr sourcerange iprange ipfilter \
                          restrict firewall private internal snippet configbackend middleware plugin polic jwt oidc ldap \
                          saml security waf owasp appprotect clientca clientcert mtls verifyclient tlsoptions \
                          proxysslverify proxysslsecret sslredirect redirecttohttps entrypoint";
/// These only look as if they did, or are details of a protection that has an annotation of its own.
const HARMLESS: &str = "authcache authkeepalive authalwayssetcookie authrealm authtlserrorpage verifydepth \
                        authtlspasscertificate cors controlallow controlexpose controlmaxage accesslog limitwhitelist \
                        limitallowlist ignoredcidrs modsecuritytransactionid referrerpolicy contentsecuritypolicy \
                        sslpolicy sslredirectport sslredirectcode allowwebsockets allowspdy allowsnippet";
/// The usual protections. A name that is close to one of these stands for it, under any prefix.
const USUAL_NAMES: &str = "allowlist-source-range whitelist-source-range denylist-source-range auth-type auth-secret \
                           auth-url auth-signin auth-tls-secret server-snippet configuration-snippet ssl-redirect \
                           force-ssl-redirect ingress.allow-http router.middlewares router.entrypoints router.tls";
/// A name may differ from a usual one in one of so many letters.
const LETTERS_PER_MISTAKE: usize = 5;

/// The annotation of an Ingress or a Service that lists the other namespaces that may use it, or `*`.
pub const SHARED_WITH: &str = "coracle.io/shared-with";

/// The letters and digits of a name, without its prefix and in lower case.
pub(crate) fn letters_of(key: &str) -> String {
    let name = key.split_once('/').map_or(key, |(_, name)| name);
    name.chars().filter(char::is_ascii_alphanumeric).map(|letter| letter.to_ascii_lowercase()).collect()
}

/// The usual protection that the writer of this annotation has probably meant.
pub fn meant_name(key: &str) -> Option<&'static str> {
    let written = letters_of(key);
    USUAL_NAMES.split(' ').find(|usual| {
        let usual = letters_of(usual);
        let mistakes = usual.len() / LETTERS_PER_MISTAKE;
        usual.len().abs_diff(written.len()) <= mistakes && osa_distance(&usual, &written) <= mistakes
    })
}

/// Besides all annotations under the prefixes of controllers, these are the protections under a wrong or missing prefix.
pub fn is_of_controller(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    let domain = key.split_once('/').map_or("", |(domain, _)| domain);
    CONTROLLERS.iter().any(|end| domain.ends_with(end))
        || (may_protect(&key) && (names_controller(&key) || meant_name(&key).is_some()))
}

fn names_controller(key: &str) -> bool {
    let prefix = key.rsplit_once(['/', '.']).map_or(key, |(prefix, _)| prefix);
    let is_close =
        |word: &str| CONTROLLER_NAMES.iter().any(|name| word.contains(name) || osa_distance(word, name) <= 1);
    key.starts_with("coracle.") || prefix.split(['/', '.', '-', '_']).any(is_close)
}

pub fn may_protect(key: &str) -> bool {
    let name = letters_of(key);
    let has_any = |words: &str| words.split(' ').any(|word| name.contains(word));
    !has_any(HARMLESS) && (has_any(PROTECTING) || meant_name(key).is_some())
}

/// Whether the annotation turns on something that may be a protection.
pub fn asks_for_protection(key: &str, value: &str) -> bool {
    let is_off = ["false", "off", "none"].iter().any(|word| value.eq_ignore_ascii_case(word));
    let is_on = !value.is_empty() && (!is_off || letters_of(key).contains("allow"));
    (is_on && may_protect(key)) || value.eq_ignore_ascii_case("internal")
}

/// The annotations that may keep clients out, with whichever controller. The choice of HTTPS keeps nobody out.
pub fn restrictions(annotations: &std::collections::BTreeMap<String, String>) -> impl Iterator<Item = &str> {
    let restricts = |key: &str, value: &str| {
        let name = letters_of(key);
        let is_about_tls = ["redirect", "allowhttp", "proxyssl"].iter().any(|word| name.contains(word))
            || name == "routertls"
            || (name.ends_with("entrypoints") && value.contains("web"));
        is_of_controller(key) && asks_for_protection(key, value.trim()) && !is_about_tls
    };
    annotations.iter().filter(move |(key, value)| restricts(key, value)).map(|(key, _)| key.as_str())
}
