//! Reads claims as Go does: `null` counts as absent, and error texts are Go's.
//! See <https://openid.net/specs/openid-connect-core-1_0.html#IDToken>.

use std::collections::BTreeMap;

use apimachinery::decode::go_kind;
use jiff::Timestamp;
use serde_json::{Map, Value};

/// Why the claims of a token cannot be read, or do not fit this server and this time.
#[derive(Debug, thiserror::Error)]
pub enum ClaimError {
    #[error("claim not present")]
    Missing,
    #[error("json: cannot unmarshal {found} into Go value of type {wanted}")]
    ValueType { found: &'static str, wanted: &'static str },
    #[error("json: cannot unmarshal {found} into Go struct field idToken.{name} of type {wanted}")]
    FieldType { name: &'static str, found: &'static str, wanted: &'static str },
    #[error("json: invalid number literal, trying to unmarshal {0:?} into Number")]
    Number(String),
    #[error("oidc: expected audience {wanted:?} got {}", listed(.found))]
    Audience { wanted: String, found: Vec<String> },
    #[error("oidc: expected audience in {} got {}", listed(.wanted), listed(.found))]
    Audiences { wanted: Vec<String>, found: Vec<String> },
    #[error("oidc: token is expired (Token Expiry: {})", shown(*.0))]
    Expired(i64),
    #[error("oidc: current time {} before the nbf (not before) time: {}", shown(*.now), shown(*.from))]
    NotYetValid { now: i64, from: i64 },
    #[error("_claim_names: {0}")]
    ClaimNames(Box<ClaimError>),
    #[error("oidc: failed to obtain source from claim name")]
    EmptySource,
    #[error("oidc: source does not exist")]
    UnknownSource,
}

pub type Claims = Map<String, Value>;

/// Tolerated difference between the clocks of two machines.
const LEEWAY_SECONDS: i64 = 60;
/// 0001-01-01, the zero value of Go's time.
const NEVER: i64 = -62_135_596_800;

/// Reads a claim that must be a string.
pub fn text(claims: &Claims, name: &str) -> Result<String, ClaimError> {
    read_text(claims.get(name).ok_or(ClaimError::Missing)?)
}

fn read_text(value: &Value) -> Result<String, ClaimError> {
    match value {
        Value::Null => Ok(String::new()),
        Value::String(text) => Ok(text.clone()),
        other => Err(unexpected(other, "string")),
    }
}

/// Reads a claim that must be a boolean.
pub fn flag(claims: &Claims, name: &str) -> Result<bool, ClaimError> {
    match claims.get(name).ok_or(ClaimError::Missing)? {
        Value::Null => Ok(false),
        Value::Bool(value) => Ok(*value),
        other => Err(unexpected(other, "bool")),
    }
}

/// Reads a string or a list of strings.
pub fn texts(value: &Value) -> Result<Vec<String>, ClaimError> {
    match value {
        Value::Null => Ok(Vec::new()),
        Value::Array(items) => {
            items.iter().map(read_text).collect::<Result<_, _>>().map_err(|_| unexpected(value, "string"))
        }
        one => read_text(one).map(|one| vec![one]),
    }
}

fn unexpected(value: &Value, wanted: &'static str) -> ClaimError {
    ClaimError::ValueType { found: go_kind(value), wanted }
}

/// The claims that every token has.
pub struct StandardClaims {
    audiences: Vec<String>,
    /// In Unix seconds, like all times here.
    pub expires: i64,
    not_before: Option<i64>,
}

impl StandardClaims {
    /// Reads them.
    ///
    /// # Errors
    ///
    /// Names a claim of the wrong type.
    pub fn read(claims: &Claims) -> Result<Self, ClaimError> {
        let field = |name: &'static str, wanted| ClaimError::FieldType {
            name,
            found: go_kind(claims.get(name).unwrap_or(&Value::Null)),
            wanted,
        };
        for name in ["iss", "sub", "nonce", "at_hash"] {
            claims.get(name).map(read_text).transpose().map_err(|_| field(name, "string"))?;
        }
        let audiences = claims.get("aud").map(texts).transpose().map_err(|_| field("aud", "[]string"))?;
        let expires = claims.get("exp").map(seconds).transpose()?.unwrap_or(NEVER);
        claims.get("iat").map(seconds).transpose()?;
        let not_before = claims.get("nbf").filter(|value| !value.is_null()).map(seconds).transpose()?;
        Ok(Self { audiences: audiences.unwrap_or_default(), expires, not_before })
    }

    /// Checks that the token is meant for one of `audiences` and valid `now`.
    ///
    /// # Errors
    ///
    /// Says why it is not.
    pub fn check(&self, audiences: &[String], now: i64) -> Result<(), ClaimError> {
        if !audiences.iter().any(|wanted| self.audiences.contains(wanted)) {
            return Err(match audiences {
                [one] => ClaimError::Audience { wanted: one.clone(), found: self.audiences.clone() },
                many => ClaimError::Audiences { wanted: many.to_vec(), found: self.audiences.clone() },
            });
        }
        if self.expires < now {
            return Err(ClaimError::Expired(self.expires));
        }
        match self.not_before {
            Some(from) if now + LEEWAY_SECONDS < from => Err(ClaimError::NotYetValid { now, from }),
            _ => Ok(()),
        }
    }
}

/// Unix seconds, as a number or a quoted number.
fn seconds(value: &Value) -> Result<i64, ClaimError> {
    let number = match value {
        Value::Number(number) => number.as_i64().or_else(|| number.as_f64().map(|number| number as i64)),
        Value::String(text) => text.parse().ok().or_else(|| text.parse::<f64>().ok().map(|number| number as i64)),
        _ => None,
    };
    number.ok_or_else(|| ClaimError::Number(value.to_string()))
}

/// Formats a time as Go does.
fn shown(seconds: i64) -> String {
    let at = Timestamp::from_second(seconds);
    at.map_or_else(|_| seconds.to_string(), |at| at.strftime("%Y-%m-%d %H:%M:%S +0000 UTC").to_string())
}

/// Formats a list of quoted strings as Go does.
pub fn listed<T: std::fmt::Debug>(texts: &[T]) -> String {
    let quoted: Vec<String> = texts.iter().map(|text| format!("{text:?}")).collect();
    format!("[{}]", quoted.join(" "))
}

/// Returns the address where the issuer keeps a claim that is not in the token itself.
///
/// # Errors
///
/// Reports any invalid entry among these addresses, also for other claims.
pub fn elsewhere(claims: &Claims, name: &str) -> Result<Option<String>, ClaimError> {
    let Some(names) = claims.get("_claim_names").filter(|names| !names.is_null()) else { return Ok(None) };
    let Value::Object(names) = names else {
        return Err(ClaimError::ClaimNames(unexpected(names, "map[string]string").into()));
    };
    let sources = claims.get("_claim_sources").and_then(Value::as_object);
    let mut endpoints = BTreeMap::new();
    for (claim, source) in names {
        let source = read_text(source).map_err(|why| ClaimError::ClaimNames(why.into()))?;
        if source.is_empty() {
            return Err(ClaimError::EmptySource);
        }
        let found = sources.and_then(|sources| sources.get(&source)).ok_or(ClaimError::UnknownSource)?;
        endpoints.insert(claim.as_str(), found.get("endpoint").and_then(Value::as_str).unwrap_or_default());
    }
    let endpoint = endpoints.get(name).filter(|endpoint| !endpoint.is_empty() && !claims.contains_key(name));
    Ok(endpoint.map(|endpoint| (*endpoint).to_owned()))
}
