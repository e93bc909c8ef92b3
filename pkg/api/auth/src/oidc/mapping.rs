//! Maps the claims of a token to a user.

use std::collections::BTreeMap;

use apimachinery::UserInfo;
use cel::{Budget, Value as CelValue};
use serde_json::{Value, json};

use super::claims::{self, Claims};
use super::configuration::JwtAuthenticator;
use super::expressions::{About, Expression};

/// The rules of one issuer, compiled.
#[derive(Clone, Debug, Default)]
pub struct Mapping {
    /// The configuration that they were compiled from.
    pub of: JwtAuthenticator,
    pub username: Option<Expression>,
    pub groups: Option<Expression>,
    pub uid: Option<Expression>,
    pub extra: Vec<(String, Expression)>,
    pub claim_rules: Vec<Rule>,
    pub user_rules: Vec<Rule>,
}

/// An expression that must be true.
#[derive(Clone, Debug)]
pub struct Rule {
    pub expression: Expression,
    /// The error message if it is not.
    pub message: String,
}

const NO_TEXTS: &str = "expression must return a string or a list of strings";

impl Mapping {
    /// Returns the user if all rules hold.
    ///
    /// # Errors
    ///
    /// Says which rule failed, in upstream's words.
    pub fn user(&self, claims: &Claims) -> Result<UserInfo, String> {
        self.check_distributed(claims)?;
        let value = Value::Object(claims.clone());
        let mut budget = Budget::new(Budget::REQUEST_MAX);
        let reading = &mut Reading { claims, value: &value, budget: &mut budget };
        let mut user = UserInfo {
            name: self.name(reading)?,
            groups: self.groups(reading)?,
            uid: self.uid(reading)?,
            extra: self.extra(reading)?,
        };
        self.check_required(claims)?;
        let failed = |why| format!("oidc: error evaluating claim validation expression: {why}");
        check(&self.claim_rules, About::Claims, &value, &mut budget).map_err(failed)?;
        if !self.user_rules.is_empty() {
            let told = json!({
                "username": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra,
            });
            let failed = |why| format!("oidc: error evaluating user info validation rule: {why}");
            check(&self.user_rules, About::User, &told, &mut budget).map_err(failed)?;
        }
        add_authenticated(&mut user);
        Ok(user)
    }

    /// Refuses tokens whose groups are distributed claims. Upstream fetches these from any address that a token names;
    /// this server does not. To ignore them would change the user's permissions.
    fn check_distributed(&self, claims: &Claims) -> Result<(), String> {
        let groups = &self.of.claim_mappings.groups.claim;
        match claims::elsewhere(claims, groups).map_err(|why| format!("oidc: verify token: {why}"))? {
            Some(endpoint) if !groups.is_empty() => Err(format!(
                "oidc: could not expand distributed claims: {groups:?} is not in the token but at {endpoint:?}, and is not \
                 fetched from there"
            )),
            _ => Ok(()),
        }
    }

    fn name(&self, reading: &mut Reading<'_>) -> Result<String, String> {
        if let Some(expression) = &self.username {
            let failed = |why| format!("oidc: error evaluating username claim expression: {why}");
            let name = reading.text(expression, "username claim expression must return a string").map_err(failed)?;
            return if name.is_empty() {
                Err("oidc: empty username via CEL expression is not allowed".to_owned())
            } else {
                Ok(name)
            };
        }
        let (claims, mapping) = (reading.claims, &self.of.claim_mappings.username);
        let claim = &mapping.claim;
        let name =
            claims::text(claims, claim).map_err(|why| format!("oidc: parse username claims {claim:?}: {why}"))?;
        if claim == "email" && claims.contains_key("email_verified") {
            let verified = claims::flag(claims, "email_verified");
            if !verified.map_err(|why| format!("oidc: parse 'email_verified' claim: {why}"))? {
                return Err("oidc: email not verified".to_owned());
            }
        }
        Ok(mapping.prefix.clone().unwrap_or_default() + &name)
    }

    fn groups(&self, reading: &mut Reading<'_>) -> Result<Vec<String>, String> {
        if let Some(expression) = &self.groups {
            let failed = |why| format!("oidc: error evaluating group claim expression: {why}");
            return reading
                .texts(expression)
                .and_then(|texts| texts.ok_or_else(|| NO_TEXTS.to_owned()))
                .map_err(failed);
        }
        let mapping = &self.of.claim_mappings.groups;
        let Some(groups) = reading.claims.get(&mapping.claim).filter(|_| !mapping.claim.is_empty()) else {
            return Ok(Vec::new());
        };
        let groups = claims::texts(groups);
        let groups = groups.map_err(|why| format!("oidc: parse groups claim {:?}: {why}", mapping.claim))?;
        let prefix = mapping.prefix.as_deref().unwrap_or_default();
        Ok(groups.into_iter().map(|group| format!("{prefix}{group}")).collect())
    }

    fn uid(&self, reading: &mut Reading<'_>) -> Result<String, String> {
        if let Some(expression) = &self.uid {
            let failed = |why| format!("oidc: error evaluating uid claim expression: {why}");
            return reading.text(expression, "uid claim expression must return a string").map_err(failed);
        }
        match self.of.claim_mappings.uid.claim.as_str() {
            "" => Ok(String::new()),
            claim => {
                claims::text(reading.claims, claim).map_err(|why| format!("oidc: parse uid claim {claim:?}: {why}"))
            }
        }
    }

    fn extra(&self, reading: &mut Reading<'_>) -> Result<BTreeMap<String, Vec<String>>, String> {
        let mut extra = BTreeMap::new();
        if let Some(id) = reading.claims.get("jti").and_then(Value::as_str).filter(|id| !id.is_empty()) {
            extra.insert("authentication.kubernetes.io/credential-id".to_owned(), vec![format!("JTI={id}")]);
        }
        for (key, expression) in &self.extra {
            let values = reading.texts(expression)?.ok_or_else(|| {
                format!("oidc: error evaluating extra claim expression: {}: {NO_TEXTS}", expression.text)
            })?;
            if !values.is_empty() {
                extra.insert(key.clone(), values);
            }
        }
        Ok(extra)
    }

    fn check_required(&self, claims: &Claims) -> Result<(), String> {
        for rule in self.of.claim_validation_rules.iter().filter(|rule| !rule.claim.is_empty()) {
            let (claim, wanted) = (&rule.claim, &rule.required_value);
            if !claims.contains_key(claim) {
                return Err(format!("oidc: required claim {claim} not present in ID token"));
            }
            let found = claims::text(claims, claim).map_err(|why| format!("oidc: parse claim {claim}: {why}"))?;
            if found != *wanted {
                return Err(format!(
                    "oidc: required claim {claim} value does not match. Got = {found}, want = {wanted}"
                ));
            }
        }
        Ok(())
    }
}

/// The claims of one token, with the remaining budget for evaluation.
struct Reading<'a> {
    claims: &'a Claims,
    /// The same claims in the form that expressions read.
    value: &'a Value,
    budget: &'a mut Budget,
}

impl Reading<'_> {
    fn text(&mut self, expression: &Expression, otherwise: &str) -> Result<String, String> {
        let read = |value: CelValue<'_>| value.as_str().map(str::to_owned);
        expression.run(About::Claims, self.value, self.budget, read)?.ok_or_else(|| otherwise.to_owned())
    }

    /// Evaluates to the non-empty strings; `None` if the value is neither a string nor a list of strings.
    fn texts(&mut self, expression: &Expression) -> Result<Option<Vec<String>>, String> {
        let read = |value: CelValue<'_>| {
            let all = match value.as_str() {
                Some(one) => vec![one.to_owned()],
                None if value.is_null() => Vec::new(),
                None => value.to_texts()?,
            };
            Some(all.into_iter().filter(|text| !text.is_empty()).collect())
        };
        expression.run(About::Claims, self.value, self.budget, read)
    }
}

fn check(rules: &[Rule], about: About, data: &Value, budget: &mut Budget) -> Result<(), String> {
    let outcomes: Result<Vec<bool>, String> = rules
        .iter()
        .map(|rule| rule.expression.run(about, data, budget, |value| value.as_bool() == Some(true)))
        .collect();
    match rules.iter().zip(outcomes?).find(|(_, holds)| !holds) {
        Some((Rule { expression, message }, _)) => {
            Err(format!("validation expression '{}' failed: {message}", expression.text))
        }
        None => Ok(()),
    }
}

/// Like upstream, does not touch users that already have one of these groups.
fn add_authenticated(user: &mut UserInfo) {
    let says = |group: &str| matches!(group, "system:authenticated" | "system:unauthenticated");
    if user.name != "system:anonymous" && !user.groups.iter().any(|group| says(group)) {
        user.groups.push("system:authenticated".to_owned());
    }
}
