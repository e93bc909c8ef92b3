//! The fields of the configuration file and their types, for error messages that name a field like upstream's strict
//! decoder.

use apimachinery::decode::go_kind;
use serde_json::Value;

enum ConfigShape {
    Text,
    /// A string with a named type.
    Named(&'static str),
    Flag,
    List(&'static ConfigShape),
    Object(&'static StructShape),
}

struct StructShape {
    name: &'static str,
    fields: &'static [(&'static str, ConfigShape)],
}

use ConfigShape::{Flag, List, Named, Object, Text};

use super::error::ConfigurationError;

const CONFIGURATION: StructShape = StructShape {
    name: "AuthenticationConfiguration",
    fields: &[
        ("apiVersion", Text),
        ("kind", Text),
        ("jwt", List(&Object(&AUTHENTICATOR))),
        ("anonymous", Object(&ANONYMOUS)),
    ],
};

const ANONYMOUS: StructShape = StructShape {
    name: "AnonymousAuthConfig",
    fields: &[
        ("enabled", Flag),
        ("conditions", List(&Object(&StructShape { name: "AnonymousAuthCondition", fields: &[("path", Text)] }))),
    ],
};

const AUTHENTICATOR: StructShape = StructShape {
    name: "JWTAuthenticator",
    fields: &[
        ("issuer", Object(&ISSUER)),
        ("claimValidationRules", List(&Object(&CLAIM_RULE))),
        ("claimMappings", Object(&MAPPINGS)),
        ("userValidationRules", List(&Object(&USER_RULE))),
    ],
};

const ISSUER: StructShape = StructShape {
    name: "Issuer",
    fields: &[
        ("url", Text),
        ("discoveryURL", Text),
        ("certificateAuthority", Text),
        ("audiences", List(&Text)),
        ("audienceMatchPolicy", Named("AudienceMatchPolicyType")),
        ("egressSelectorType", Named("EgressSelectorType")),
    ],
};

const CLAIM_RULE: StructShape = StructShape {
    name: "ClaimValidationRule",
    fields: &[("claim", Text), ("requiredValue", Text), ("expression", Text), ("message", Text)],
};

const USER_RULE: StructShape =
    StructShape { name: "UserValidationRule", fields: &[("expression", Text), ("message", Text)] };

const MAPPINGS: StructShape = StructShape {
    name: "ClaimMappings",
    fields: &[
        ("username", Object(&PREFIXED)),
        ("groups", Object(&PREFIXED)),
        ("uid", Object(&StructShape { name: "ClaimOrExpression", fields: &[("claim", Text), ("expression", Text)] })),
        (
            "extra",
            List(&Object(&StructShape { name: "ExtraMapping", fields: &[("key", Text), ("valueExpression", Text)] })),
        ),
    ],
};

const PREFIXED: StructShape = StructShape {
    name: "PrefixedClaimOrExpression",
    fields: &[("claim", Text), ("prefix", Text), ("expression", Text)],
};

/// Returns the fields that this version of the configuration does not have: `unknown field "jwt[0].foo"`.
///
/// # Errors
///
/// Reports the first field of the wrong type.
pub fn unknown_fields(tree: &Value, version: &'static str) -> Result<Vec<String>, ConfigurationError> {
    let mut reader = ShapeChecker { version, unknown: Vec::new() };
    reader.read(tree, &Object(&CONFIGURATION), &ValuePath::default())?;
    Ok(reader.unknown)
}

/// The position of a value.
#[derive(Default)]
struct ValuePath {
    /// `jwt[0].issuer`
    path: String,
    /// `jwt.issuer`, the notation of Go's errors.
    field: String,
    /// The type that has the field.
    owner: &'static str,
}

struct ShapeChecker {
    version: &'static str,
    unknown: Vec<String>,
}

impl ShapeChecker {
    fn read(&mut self, value: &Value, shape: &ConfigShape, at: &ValuePath) -> Result<(), ConfigurationError> {
        match (shape, value) {
            (_, Value::Null) | (Text | Named(_), Value::String(_)) | (Flag, Value::Bool(_)) => Ok(()),
            (List(item), Value::Array(items)) => items.iter().enumerate().try_for_each(|(index, value)| {
                let place =
                    ValuePath { path: format!("{}[{index}]", at.path), field: at.field.clone(), owner: at.owner };
                self.read(value, item, &place)
            }),
            (Object(of), Value::Object(map)) => map.iter().try_for_each(|(name, value)| {
                let below = |path: &str| if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
                let place = ValuePath { path: below(&at.path), field: below(&at.field), owner: of.name };
                match of.fields.iter().find(|(known, _)| known == name) {
                    Some((_, shape)) => self.read(value, shape, &place),
                    None => {
                        self.unknown.push(format!("unknown field {:?}", place.path));
                        Ok(())
                    }
                }
            }),
            _ => Err(ConfigurationError::FieldType {
                found: go_kind(value),
                field: format!("{}.{}", at.owner, at.field),
                wanted: self.type_of(shape),
            }),
        }
    }

    fn type_of(&self, shape: &ConfigShape) -> String {
        match shape {
            Text => "string".to_owned(),
            Flag => "bool".to_owned(),
            Named(name) | Object(StructShape { name, .. }) => format!("{}.{name}", self.version),
            List(item) => format!("[]{}", self.type_of(item)),
        }
    }
}
