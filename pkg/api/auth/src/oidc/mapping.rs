//! Maps the claims of a token to a user.

use std::collections::BTreeMap;

use apimachinery::UserInfo;
use cel::{CostBudget, Value as CelValue};
use serde_json::{Value, json};

use super::claims::{self, ClaimError, Claims};
use super::configuration::JwtAuthenticator;
use super::expressions::{ClaimExpression, ExpressionError, ExpressionVariable};

/// Why the claims of a token make no user.
#[derive(Debug, thiserror::Error)]
pub enum MappingError {
    #[error("oidc: verify token: {0}")]
    ClaimSources(ClaimError),
    #[error(
        "oidc: could not expand distributed claims: {claim:?} is not in the token but at {endpoint:?}, and is not \
         fetched from there"
    )]
    Distributed { claim: String, endpoint: String },
    #[error("oidc: error evaluating username claim expression: {0}")]
    UsernameExpression(ExpressionError),
    #[error("oidc: empty username via CEL expression is not allowed")]
    EmptyUsername,
    #[error("oidc: parse username claims {0:?}: {1}")]
    UsernameClaim(String, ClaimError),
    #[error("oidc: parse 'email_verified' claim: {0}")]
    EmailVerifiedClaim(ClaimError),
    #[error("oidc: email not verified")]
    EmailNotVerified,
    #[error("oidc: error evaluating group claim expression: {0}")]
    GroupsExpression(ExpressionError),
    #[error("oidc: parse groups claim {0:?}: {1}")]
    GroupsClaim(String, ClaimError),
    #[error("oidc: error evaluating uid claim expression: {0}")]
    UidExpression(ExpressionError),
    #[error("oidc: parse uid claim {0:?}: {1}")]
    UidClaim(String, ClaimError),
    #[error(transparent)]
    ExtraExpression(#[from] ExpressionError),
    #[error("oidc: error evaluating extra claim expression: {0}: {why}", why = ExpressionError::NotStrings)]
    ExtraType(String),
    #[error("oidc: required claim {0} not present in ID token")]
    RequiredMissing(String),
    #[error("oidc: parse claim {0}: {1}")]
    RequiredClaim(String, ClaimError),
    #[error("oidc: required claim {claim} value does not match. Got = {found}, want = {wanted}")]
    RequiredValue { claim: String, found: String, wanted: String },
    #[error("oidc: error evaluating claim validation expression: {0}")]
    ClaimRule(ExpressionError),
    #[error("oidc: error evaluating user info validation rule: {0}")]
    UserRule(ExpressionError),
}

/// The rules of one issuer, compiled.
#[derive(Clone, Debug, Default)]
pub struct ClaimMapper {
    /// The configuration that they were compiled from.
    pub of: JwtAuthenticator,
    pub username: Option<ClaimExpression>,
    pub groups: Option<ClaimExpression>,
    pub uid: Option<ClaimExpression>,
    pub extra: Vec<(String, ClaimExpression)>,
    pub claim_rules: Vec<ValidationRule>,
    pub user_rules: Vec<ValidationRule>,
}

/// An expression that must be true.
#[derive(Clone, Debug)]
pub struct ValidationRule {
    pub expression: ClaimExpression,
    /// The error message if it is not.
    pub message: String,
}

impl ClaimMapper {
    /// Returns the user if all rules hold.
    ///
    /// # Errors
    ///
    /// Says which rule failed, in upstream's words.
    pub fn user(&self, claims: &Claims) -> Result<UserInfo, MappingError> {
        self.check_distributed(claims)?;
        let value = Value::Object(claims.clone());
        let mut budget = CostBudget::new(CostBudget::REQUEST_MAX);
        let reading = &mut ClaimEvaluation { claims, value: &value, budget: &mut budget };
        let mut user = UserInfo {
            name: self.name(reading)?,
            groups: self.groups(reading)?,
            uid: self.uid(reading)?,
            extra: self.extra(reading)?,
        };
        self.check_required(claims)?;
        check(&self.claim_rules, ExpressionVariable::Claims, &value, &mut budget).map_err(MappingError::ClaimRule)?;
        if !self.user_rules.is_empty() {
            let told = json!({
                "username": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra,
            });
            check(&self.user_rules, ExpressionVariable::User, &told, &mut budget).map_err(MappingError::UserRule)?;
        }
        add_authenticated(&mut user);
        Ok(user)
    }

    /// Refuses tokens whose groups are distributed claims. Upstream fetches these from any address that a token names;
    /// this server does not. To ignore them would change the user's permissions.
    fn check_distributed(&self, claims: &Claims) -> Result<(), MappingError> {
        let groups = &self.of.claim_mappings.groups.claim;
        match claims::elsewhere(claims, groups).map_err(MappingError::ClaimSources)? {
            Some(endpoint) if !groups.is_empty() => Err(MappingError::Distributed { claim: groups.clone(), endpoint }),
            _ => Ok(()),
        }
    }

    fn name(&self, reading: &mut ClaimEvaluation<'_>) -> Result<String, MappingError> {
        if let Some(expression) = &self.username {
            let name = reading.text(expression, "username").map_err(MappingError::UsernameExpression)?;
            return if name.is_empty() { Err(MappingError::EmptyUsername) } else { Ok(name) };
        }
        let claims = reading.claims;
        let mapping = &self.of.claim_mappings.username;
        let claim = &mapping.claim;
        let name = claims::text(claims, claim).map_err(|why| MappingError::UsernameClaim(claim.clone(), why))?;
        if claim == "email" && claims.contains_key("email_verified") {
            let verified = claims::flag(claims, "email_verified");
            if !verified.map_err(MappingError::EmailVerifiedClaim)? {
                return Err(MappingError::EmailNotVerified);
            }
        }
        Ok(mapping.prefix.clone().unwrap_or_default() + &name)
    }

    fn groups(&self, reading: &mut ClaimEvaluation<'_>) -> Result<Vec<String>, MappingError> {
        if let Some(expression) = &self.groups {
            return reading
                .texts(expression)
                .and_then(|texts| texts.ok_or(ExpressionError::NotStrings))
                .map_err(MappingError::GroupsExpression);
        }
        let mapping = &self.of.claim_mappings.groups;
        let Some(groups) = reading.claims.get(&mapping.claim).filter(|_| !mapping.claim.is_empty()) else {
            return Ok(Vec::new());
        };
        let groups = claims::texts(groups);
        let groups = groups.map_err(|why| MappingError::GroupsClaim(mapping.claim.clone(), why))?;
        let prefix = mapping.prefix.as_deref().unwrap_or_default();
        Ok(groups.into_iter().map(|group| format!("{prefix}{group}")).collect())
    }

    fn uid(&self, reading: &mut ClaimEvaluation<'_>) -> Result<String, MappingError> {
        if let Some(expression) = &self.uid {
            return reading.text(expression, "uid").map_err(MappingError::UidExpression);
        }
        match self.of.claim_mappings.uid.claim.as_str() {
            "" => Ok(String::new()),
            claim => claims::text(reading.claims, claim).map_err(|why| MappingError::UidClaim(claim.to_owned(), why)),
        }
    }

    fn extra(&self, reading: &mut ClaimEvaluation<'_>) -> Result<BTreeMap<String, Vec<String>>, MappingError> {
        let mut extra = BTreeMap::new();
        if let Some(id) = reading.claims.get("jti").and_then(Value::as_str).filter(|id| !id.is_empty()) {
            extra.insert("authentication.kubernetes.io/credential-id".to_owned(), vec![format!("JTI={id}")]);
        }
        for (key, expression) in &self.extra {
            let values = reading.texts(expression)?.ok_or_else(|| MappingError::ExtraType(expression.text.clone()))?;
            if !values.is_empty() {
                extra.insert(key.clone(), values);
            }
        }
        Ok(extra)
    }

    fn check_required(&self, claims: &Claims) -> Result<(), MappingError> {
        for rule in self.of.claim_validation_rules.iter().filter(|rule| !rule.claim.is_empty()) {
            let claim = &rule.claim;
            let wanted = &rule.required_value;
            if !claims.contains_key(claim) {
                return Err(MappingError::RequiredMissing(claim.clone()));
            }
            let found = claims::text(claims, claim).map_err(|why| MappingError::RequiredClaim(claim.clone(), why))?;
            if found != *wanted {
                return Err(MappingError::RequiredValue { claim: claim.clone(), found, wanted: wanted.clone() });
            }
        }
        Ok(())
    }
}

/// The claims of one token, with the remaining budget for evaluation.
struct ClaimEvaluation<'a> {
    claims: &'a Claims,
    /// The same claims in the form that expressions read.
    value: &'a Value,
    budget: &'a mut CostBudget,
}

impl ClaimEvaluation<'_> {
    fn text(&mut self, expression: &ClaimExpression, mapped: &'static str) -> Result<String, ExpressionError> {
        let read = |value: CelValue<'_>| value.as_str().map(str::to_owned);
        expression
            .run(ExpressionVariable::Claims, self.value, self.budget, read)?
            .ok_or(ExpressionError::NotString(mapped))
    }

    /// Evaluates to the non-empty strings; `None` if the value is neither a string nor a list of strings.
    fn texts(&mut self, expression: &ClaimExpression) -> Result<Option<Vec<String>>, ExpressionError> {
        let read = |value: CelValue<'_>| {
            let all = match value.as_str() {
                Some(one) => vec![one.to_owned()],
                None if value.is_null() => Vec::new(),
                None => value.to_texts()?,
            };
            Some(all.into_iter().filter(|text| !text.is_empty()).collect())
        };
        expression.run(ExpressionVariable::Claims, self.value, self.budget, read)
    }
}

fn check(
    rules: &[ValidationRule],
    about: ExpressionVariable,
    data: &Value,
    budget: &mut CostBudget,
) -> Result<(), ExpressionError> {
    let outcomes: Result<Vec<bool>, ExpressionError> = rules
        .iter()
        .map(|rule| rule.expression.run(about, data, budget, |value| value.as_bool() == Some(true)))
        .collect();
    match rules.iter().zip(outcomes?).find(|(_, holds)| !holds) {
        Some((ValidationRule { expression, message }, _)) => {
            Err(ExpressionError::RuleFailed { text: expression.text.clone(), message: message.clone() })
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
