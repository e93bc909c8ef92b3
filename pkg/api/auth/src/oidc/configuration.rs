//! The configuration file: `AuthenticationConfiguration` of `apiserver.config.k8s.io`. All its versions have the same
//! fields.

use apimachinery::decode::decode_yaml_file;
use apimachinery::meta::ObjectExt as _;
use serde::Deserialize;
use serde_json::Value;

use super::error::ConfigurationError;

const GROUP: &str = "apiserver.config.k8s.io";
const KIND: &str = "AuthenticationConfiguration";
const VERSIONS: [&str; 3] = ["v1", "v1beta1", "v1alpha1"];

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct AuthenticationConfiguration {
    pub jwt: Vec<JwtAuthenticator>,
    /// Settings for requests without credentials; if absent, the server's default applies.
    pub anonymous: Option<AnonymousConfig>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct AnonymousConfig {
    pub enabled: bool,
    /// If there are any, a request must meet one of them.
    pub conditions: Vec<AnonymousCondition>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct AnonymousCondition {
    pub path: String,
}

/// An issuer, and the meaning of its claims.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct JwtAuthenticator {
    pub issuer: IssuerConfig,
    pub claim_validation_rules: Vec<ClaimValidationRule>,
    pub claim_mappings: ClaimMappings,
    pub user_validation_rules: Vec<UserValidationRule>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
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
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct ClaimValidationRule {
    pub claim: String,
    pub required_value: String,
    pub expression: String,
    pub message: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct ClaimMappings {
    pub username: ClaimOrExpression,
    pub groups: ClaimOrExpression,
    pub uid: UidMapping,
    pub extra: Vec<ExtraMapping>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct ClaimOrExpression {
    pub claim: String,
    pub prefix: Option<String>,
    pub expression: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct UidMapping {
    pub claim: String,
    pub expression: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct ExtraMapping {
    pub key: String,
    pub value_expression: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct UserValidationRule {
    pub expression: String,
    pub message: String,
}

impl AuthenticationConfiguration {
    /// Parses a file, YAML or JSON.
    ///
    /// # Errors
    ///
    /// Reports the first error of syntax or of a type. [`super::ValidatedConfig`] validates the contents.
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
        check_kind(&tree).map_err(ConfigurationError::Decoding)?;
        if let Some(path) = decoded.duplicates.first() {
            return Err(ConfigurationError::Decoding(format!("{path}: duplicate field")));
        }

        if let Some(fields) = tree.as_object_mut() {
            fields.retain(|name, _| name != "apiVersion" && name != "kind");
        }
        drop_nulls(&mut tree);
        serde_path_to_error::deserialize(tree).map_err(|error| ConfigurationError::Decoding(error.to_string()))
    }
}

fn check_kind(tree: &Value) -> Result<(), String> {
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
    let is_known = kind == KIND && known.is_some_and(|version| VERSIONS.contains(&version));
    is_known.ok_or_else(|| format!("no kind {kind:?} is registered for version {version:?}"))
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
