//! The configuration file: `AuthenticationConfiguration` of `apiserver.config.k8s.io`. All its versions have the same
//! fields.

use apimachinery::decode::decode_yaml_file;
use apimachinery::meta::ObjectExt as _;
use apimachinery::{text, yaml_keys};
use serde::Deserialize;
use serde_json::Value;

use super::error::ConfigurationError;
use super::shape;

const GROUP: &str = "apiserver.config.k8s.io";
const KIND: &str = "AuthenticationConfiguration";
const VERSIONS: [&str; 3] = ["v1", "v1beta1", "v1alpha1"];

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AuthenticationConfiguration {
    pub jwt: Vec<JwtAuthenticator>,
    /// Settings for requests without credentials; if absent, the server's default applies.
    pub anonymous: Option<AnonymousConfig>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AnonymousConfig {
    pub enabled: bool,
    /// If there are any, a request must meet one of them.
    pub conditions: Vec<AnonymousCondition>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AnonymousCondition {
    pub path: String,
}

/// An issuer, and the meaning of its claims.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct JwtAuthenticator {
    pub issuer: IssuerConfig,
    pub claim_validation_rules: Vec<ClaimValidationRule>,
    pub claim_mappings: ClaimMappings,
    pub user_validation_rules: Vec<UserValidationRule>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct IssuerConfig {
    /// The `iss` claim of its tokens. By default the discovery document is found below this URL.
    pub url: String,
    #[serde(rename = "discoveryURL")]
    pub discovery_url: String,
    /// PEM; if empty, this machine's trusted authorities are used.
    pub certificate_authority: String,
    pub audiences: Vec<String>,
    pub audience_match_policy: String,
    pub egress_selector_type: String,
}

/// A claim with a required value, or an expression that must be true.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClaimValidationRule {
    pub claim: String,
    pub required_value: String,
    pub expression: String,
    pub message: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClaimMappings {
    pub username: ClaimOrExpression,
    pub groups: ClaimOrExpression,
    pub uid: ClaimOrExpression,
    pub extra: Vec<ExtraMapping>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClaimOrExpression {
    pub claim: String,
    /// Only for names and groups.
    pub prefix: Option<String>,
    pub expression: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ExtraMapping {
    pub key: String,
    pub value_expression: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct UserValidationRule {
    pub expression: String,
    pub message: String,
}

impl AuthenticationConfiguration {
    /// Parses a file, YAML or JSON.
    ///
    /// # Errors
    ///
    /// Reports syntax errors in upstream's words. [`super::ValidatedConfig`] validates the contents.
    pub fn read(bytes: &[u8]) -> Result<Self, ConfigurationError> {
        if bytes.is_empty() {
            return Err(ConfigurationError::Empty);
        }
        let decoded = decode_yaml_file(bytes).map_err(|error| {
            let message = error.message();
            ConfigurationError::Decoding(
                message.strip_prefix("error converting YAML to JSON: ").unwrap_or(message).to_owned(),
            )
        })?;
        let mut tree = decoded.object;
        let version = version_of(&tree).map_err(ConfigurationError::Decoding)?;
        let mut faults = Vec::new();
        if !decoded.duplicates.is_empty() {
            let text = text::read(bytes).unwrap_or_default();
            faults.push(format!("yaml: unmarshal errors:\n  {}", yaml_keys::repeated(&text).join("\n  ")));
        }
        faults.extend(shape::unknown_fields(&tree, version)?);
        if !faults.is_empty() {
            return Err(ConfigurationError::Strict(faults));
        }
        drop_nulls(&mut tree);
        apimachinery::json::from_value(&tree).map_err(|error| ConfigurationError::Decoding(error.to_string()))
    }
}

fn version_of(tree: &Value) -> Result<&'static str, String> {
    if !tree.is_object() && !tree.is_null() {
        return Err(format!("couldn't get version/kind; expected an object, got {tree}"));
    }
    let version = tree.str_at("apiVersion");
    let kind = tree.str_at("kind");
    for (value, name) in [(kind, "Kind"), (version, "apiVersion")] {
        if value.is_empty() {
            return Err(format!("Object '{name}' is missing in '{tree}'"));
        }
    }
    let known = version.strip_prefix(GROUP).and_then(|rest| rest.strip_prefix('/'));
    let known = known.and_then(|wanted| VERSIONS.into_iter().find(|version| *version == wanted));
    known.filter(|_| kind == KIND).ok_or_else(|| format!("no kind {kind:?} is registered for version {version:?}"))
}

/// Removes fields that are `null`.
fn drop_nulls(value: &mut Value) {
    match value {
        Value::Object(map) => {
            map.retain(|_, value| !value.is_null());
            map.values_mut().for_each(drop_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(drop_nulls),
        _ => {}
    }
}
