//! Validates a configuration with upstream's messages and paths, and compiles its expressions.

use std::collections::BTreeSet;

use apimachinery::field::{Error, ErrorList, Path};
use apimachinery::validation::is_domain_prefixed_path;
use pki::inspect::{certificate_facts, pem_blocks};
use serde_json::json;

use super::configuration::{
    AnonymousConfig, AuthenticationConfiguration, ClaimMappings, ClaimOrExpression, ClaimValidationRule, IssuerConfig,
    JwtAuthenticator, UserValidationRule,
};
use super::error::ConfigurationError;
use super::expressions::{ClaimExpression, ExpressionVariable};
use super::mapping::{ClaimMapper, ValidationRule};
use super::url::{UrlParts, fault};

const AUTHENTICATORS_MAX: usize = 64;
const MATCH_ANY: &str = "MatchAny";

/// A valid configuration.
#[derive(Clone, Debug, Default)]
pub struct ValidatedConfig {
    pub(super) mappings: Vec<ClaimMapper>,
    anonymous: Option<AnonymousConfig>,
}

impl ValidatedConfig {
    /// Validates a configuration. `own` lists the issuers of ServiceAccount tokens, which no other issuer may use.
    ///
    /// # Errors
    ///
    /// All problems in one message.
    pub fn new(configuration: AuthenticationConfiguration, own: &[String]) -> Result<Self, ConfigurationError> {
        Self::check(configuration, own, ErrorList::new())
    }

    /// Validates a configuration that replaces this one. It must not change the settings for anonymous requests.
    ///
    /// # Errors
    ///
    /// All problems in one message.
    pub fn successor(
        &self,
        configuration: AuthenticationConfiguration,
        own: &[String],
    ) -> Result<Self, ConfigurationError> {
        let changed = Error::forbidden(&Path::new("anonymous"), "changed from initial configuration file");
        let more = if configuration.anonymous == self.anonymous { Vec::new() } else { vec![changed] };
        Self::check(configuration, own, more)
    }

    fn check(
        configuration: AuthenticationConfiguration,
        own: &[String],
        more: ErrorList,
    ) -> Result<Self, ConfigurationError> {
        let (checked, mut errors) = check(configuration, own);
        errors.extend(more);
        let mut told = Vec::new();
        for text in errors.iter().map(Error::to_string) {
            if !told.contains(&text) {
                told.push(text);
            }
        }
        if told.is_empty() { Ok(checked) } else { Err(ConfigurationError::Invalid(told)) }
    }

    /// Settings for requests without credentials.
    pub fn anonymous(&self) -> Option<&AnonymousConfig> {
        self.anonymous.as_ref()
    }
}

fn check(configuration: AuthenticationConfiguration, own: &[String]) -> (ValidatedConfig, ErrorList) {
    let root = Path::new("jwt");
    let AuthenticationConfiguration { jwt, anonymous } = configuration;
    if jwt.len() > AUTHENTICATORS_MAX {
        return (ValidatedConfig::default(), vec![Error::too_many(&root, jwt.len(), AUTHENTICATORS_MAX)]);
    }
    let mut errors = ErrorList::new();
    let mut urls = BTreeSet::new();
    let mut discovery_urls = BTreeSet::new();
    let mut mappings = Vec::new();
    for (index, authenticator) in jwt.into_iter().enumerate() {
        let path = root.index(index);
        let IssuerConfig { url, discovery_url, .. } = authenticator.issuer.clone();
        mappings.push(authenticator_rules(authenticator, own, &path, &mut errors));
        let issuer = path.child("issuer");
        if !urls.insert(url.clone()) {
            errors.push(Error::duplicate(&issuer.child("url"), url));
        }
        if !discovery_url.is_empty() && !discovery_urls.insert(discovery_url.clone()) {
            errors.push(Error::duplicate(&issuer.child("discoveryURL"), discovery_url));
        }
    }
    if let Some(AnonymousConfig { enabled: false, conditions }) = &anonymous
        && !conditions.is_empty()
    {
        let told: Vec<_> = conditions.iter().map(|condition| json!({ "Path": condition.path })).collect();
        let path = Path::new("anonymous").child("conditions");
        errors.push(Error::invalid(&path, told, "enabled should be set to true when conditions are defined"));
    }
    (ValidatedConfig { mappings, anonymous }, errors)
}

fn authenticator_rules(one: JwtAuthenticator, own: &[String], path: &Path, errors: &mut ErrorList) -> ClaimMapper {
    issuer_rules(&one.issuer, own, &path.child("issuer"), errors);
    let claim_rules = claim_rules(&one.claim_validation_rules, &path.child("claimValidationRules"), errors);
    let mut mapping = ClaimMapper { claim_rules, ..ClaimMapper::default() };
    map_claims(&one.claim_mappings, &mut mapping, &path.child("claimMappings"), errors);
    mapping.user_rules = user_rules(&one.user_validation_rules, &path.child("userValidationRules"), errors);
    mapping.of = one;
    mapping
}

fn issuer_rules(issuer: &IssuerConfig, own: &[String], path: &Path, errors: &mut ErrorList) {
    let at = path.child("url");
    match issuer.url.as_str() {
        "" => errors.push(Error::required(&at, "")),
        url => url_rules(url, own, &at, errors),
    }
    let at = path.child("discoveryURL");
    if !issuer.discovery_url.is_empty() {
        let bare = |url: &str| url.trim_end_matches('/').to_owned();
        if !issuer.url.is_empty() && bare(&issuer.url) == bare(&issuer.discovery_url) {
            errors.push(Error::invalid(&at, &*issuer.discovery_url, "discoveryURL must be different from URL"));
        }
        url_rules(&issuer.discovery_url, &[], &at, errors);
    }
    audience_rules(issuer, path, errors);
    if let Some(why) = authority_fault(&issuer.certificate_authority) {
        errors.push(Error::invalid(&path.child("certificateAuthority"), "<omitted>", why));
    }
    let why = match issuer.egress_selector_type.as_str() {
        "" => return,
        "controlplane" | "cluster" => "egress selection is not supported: remove it to connect to the issuer directly",
        _ => "egress selector must be either controlplane or cluster",
    };
    errors.push(Error::invalid(&path.child("egressSelectorType"), &*issuer.egress_selector_type, why));
}

fn url_rules(url: &str, own: &[String], path: &Path, errors: &mut ErrorList) {
    let mut wrong = |why: String| errors.push(Error::invalid(path, url, why));
    if own.iter().any(|own| own == url) {
        wrong(format!("URL must not overlap with disallowed issuers: [{}]", own.join(" ")));
    }
    if let Some(why) = fault(url) {
        return wrong(why);
    }
    let parts = UrlParts::of(url);
    let rules = [
        (parts.scheme.eq_ignore_ascii_case("https"), "URL scheme must be https"),
        (parts.user.is_none(), "URL must not contain a username or password"),
        (parts.query.is_empty(), "URL must not contain a query"),
        (parts.fragment.is_empty(), "URL must not contain a fragment"),
    ];
    rules.into_iter().filter(|(holds, _)| !holds).for_each(|(_, why)| wrong(why.to_owned()));
}

fn audience_rules(issuer: &IssuerConfig, path: &Path, errors: &mut ErrorList) {
    let audiences = &issuer.audiences;
    let policy = issuer.audience_match_policy.as_str();
    let at = path.child("audiences");
    if audiences.is_empty() {
        return errors.push(Error::required(&at, format!("at least one {at} is required")));
    }
    for (index, audience) in audiences.iter().enumerate() {
        if audience.is_empty() {
            errors.push(Error::required(&at.index(index), ""));
        }
        if audiences[..index].contains(audience) {
            errors.push(Error::duplicate(&at.index(index), &**audience));
        }
    }
    let why = match (audiences.len(), policy) {
        (_, MATCH_ANY) | (1, "") => return,
        (1, _) => "audienceMatchPolicy must be empty or MatchAny for single audience",
        _ => "audienceMatchPolicy must be MatchAny for multiple audiences",
    };
    errors.push(Error::invalid(&path.child("audienceMatchPolicy"), policy, why));
}

fn authority_fault(pem: &str) -> Option<&'static str> {
    let mut certificates =
        pem_blocks(pem).into_iter().filter(|block| block.label == "CERTIFICATE" && !block.has_headers);
    match certificates.next() {
        _ if pem.is_empty() => None,
        None => Some("data does not contain any valid RSA or ECDSA certificates"),
        Some(first) => {
            let is_wrong =
                std::iter::once(first).chain(certificates).any(|block| certificate_facts(&block.der).is_none());
            is_wrong.then_some("x509: malformed certificate")
        }
    }
}

/// Compiles an expression, or adds the reason to `errors`.
fn compile(
    text: &str,
    about: ExpressionVariable,
    is_rule: bool,
    path: &Path,
    errors: &mut ErrorList,
) -> Option<ClaimExpression> {
    ClaimExpression::new(text, about, is_rule)
        .map_err(|why| errors.push(Error::invalid(path, text, why.to_string())))
        .ok()
}

fn claim_rules(rules: &[ClaimValidationRule], path: &Path, errors: &mut ErrorList) -> Vec<ValidationRule> {
    let mut claims = BTreeSet::new();
    let mut expressions = BTreeSet::new();
    let mut compiled = Vec::new();
    for (index, rule) in rules.iter().enumerate() {
        let at = path.index(index);
        let ClaimValidationRule { claim, required_value, expression, message } = rule;
        match (claim.as_str(), expression.as_str()) {
            ("", "") => errors.push(Error::required(&at, "claim or expression is required")),
            (claim, "") => {
                if !message.is_empty() {
                    let why = "may not be specified when claim is set";
                    errors.push(Error::invalid(&at.child("message"), &**message, why));
                }
                if !claims.insert(claim) {
                    errors.push(Error::duplicate(&at.child("claim"), claim));
                }
            }
            ("", expression) => {
                if !required_value.is_empty() {
                    let why = "may not be specified when expression is set";
                    errors.push(Error::invalid(&at.child("requiredValue"), &**required_value, why));
                }
                let at = at.child("expression");
                if !expressions.insert(expression) {
                    errors.push(Error::duplicate(&at, expression));
                    continue;
                }
                let expression = compile(expression, ExpressionVariable::Claims, true, &at, errors);
                compiled.extend(expression.map(|expression| ValidationRule { expression, message: message.clone() }));
            }
            (claim, _) => errors.push(Error::invalid(&at, claim, "claim and expression can't both be set")),
        }
    }
    compiled
}

fn map_claims(of: &ClaimMappings, mapping: &mut ClaimMapper, path: &Path, errors: &mut ErrorList) {
    mapping.username = prefixed(&of.username, &path.child("username"), true, errors);
    mapping.groups = prefixed(&of.groups, &path.child("groups"), false, errors);
    let at = path.child("uid");
    match (of.uid.claim.as_str(), of.uid.expression.as_str()) {
        (_, "") => {}
        ("", expression) => {
            mapping.uid = compile(expression, ExpressionVariable::Claims, false, &at.child("expression"), errors);
        }
        _ => errors.push(Error::invalid(&at, "", "claim and expression can't both be set")),
    }
    mapping.extra = extra(of, &path.child("extra"), errors);
    let is_verified = || {
        let rules = mapping.claim_rules.iter().map(|rule| &rule.expression);
        let extra = mapping.extra.iter().map(|(_, expression)| expression);
        mapping.username.iter().chain(extra).chain(rules).any(|expression| expression.selects("email_verified"))
    };
    if mapping.username.as_ref().is_some_and(|name| name.selects("email")) && !is_verified() {
        let why = "claims.email_verified must be used in claimMappings.username.expression or \
                   claimMappings.extra[*].valueExpression or claimValidationRules[*].expression when claims.email is used \
                   in claimMappings.username.expression";
        errors.push(Error::invalid(&path.child("username").child("expression"), &*of.username.expression, why));
    }
}

fn prefixed(of: &ClaimOrExpression, path: &Path, is_needed: bool, errors: &mut ErrorList) -> Option<ClaimExpression> {
    match (of.claim.as_str(), of.expression.as_str(), &of.prefix) {
        ("", "", _) if is_needed => errors.push(Error::required(path, "claim or expression is required")),
        ("", "", _) | (_, "", Some(_)) => {}
        (_, "", None) => {
            let why = "prefix is required when claim is set. It can be set to an empty string to disable prefixing";
            errors.push(Error::required(&path.child("prefix"), why));
        }
        ("", expression, prefix) => {
            if let Some(prefix) = prefix {
                let why = "may not be specified when expression is set";
                errors.push(Error::invalid(&path.child("prefix"), &**prefix, why));
            }
            return compile(expression, ExpressionVariable::Claims, false, &path.child("expression"), errors);
        }
        _ => errors.push(Error::invalid(path, "", "claim and expression can't both be set")),
    }
    None
}

fn extra(of: &ClaimMappings, path: &Path, errors: &mut ErrorList) -> Vec<(String, ClaimExpression)> {
    let mut keys = BTreeSet::new();
    let mut compiled = Vec::new();
    for (index, mapping) in of.extra.iter().enumerate() {
        let at = path.index(index);
        let key = mapping.key.as_str();
        key_rules(key, &at.child("key"), errors);
        if !keys.insert(key) {
            errors.push(Error::duplicate(&at.child("key"), key));
            continue;
        }
        let at = at.child("valueExpression");
        if mapping.value_expression.is_empty() {
            errors.push(Error::required(&at, ""));
            continue;
        }
        let expression = compile(&mapping.value_expression, ExpressionVariable::Claims, false, &at, errors);
        compiled.extend(expression.map(|expression| (key.to_owned(), expression)));
    }
    compiled
}

/// The domain of a key names its owner.
fn key_rules(key: &str, path: &Path, errors: &mut ErrorList) {
    let (domain, rest) = key.split_once('/').unwrap_or(("", key));
    if key.is_empty() {
        errors.push(Error::required(path, ""));
    }
    for why in is_domain_prefixed_path(key).into_iter().filter(|_| !key.is_empty()) {
        // Reports the invalid part.
        let told = match why.as_str() {
            why if why.starts_with("Invalid path") => rest,
            why if why.starts_with("must be a domain-prefixed path") => key,
            _ => domain,
        };
        errors.push(Error::invalid(path, told, why));
    }
    if key != key.to_lowercase() {
        errors.push(Error::invalid(path, key, "must be lowercase"));
    }
    let is_reserved = |own: &str| domain.strip_suffix(own).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
    if is_reserved("kubernetes.io") || is_reserved("k8s.io") {
        let why = "k8s.io, kubernetes.io and their subdomains are reserved for Kubernetes use";
        errors.push(Error::invalid(path, key, why));
    }
}

fn user_rules(rules: &[UserValidationRule], path: &Path, errors: &mut ErrorList) -> Vec<ValidationRule> {
    let mut expressions = BTreeSet::new();
    let mut compiled = Vec::new();
    for (index, rule) in rules.iter().enumerate() {
        let at = path.index(index).child("expression");
        let expression = rule.expression.as_str();
        if expression.is_empty() {
            errors.push(Error::required(&at, ""));
        } else if !expressions.insert(expression) {
            errors.push(Error::duplicate(&at, expression));
        } else {
            let expression = compile(expression, ExpressionVariable::User, true, &at, errors);
            compiled.extend(expression.map(|expression| ValidationRule { expression, message: rule.message.clone() }));
        }
    }
    compiled
}
