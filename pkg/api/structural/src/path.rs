//! Paths to fields of a schema: `.spec.replicas` and `.labels['app.kubernetes.io/name']`, relative to the schema.

use apimachinery::tree::JsonFields;
use serde_json::Value;

/// Whether a path may contain names in brackets.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum BracketSyntax {
    Allowed,
    Forbidden,
}

/// Why a path leads to no field.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    #[error("does not refer to a valid field")]
    UnknownField,
    #[error("unexpected end of JSON path")]
    End,
    #[error("array notation is not allowed")]
    Brackets,
    #[error("expected ] but got {0}")]
    Unclosed(String),
    #[error("expected [ or . but got: {0}")]
    Separator(String),
    #[error("expected single quoted string but got {0}")]
    Unquoted(String),
    #[error("invalid string literal: invalid syntax")]
    Escape,
}

/// The schema of the field at `path`, or why there is none.
pub fn find<'a>(schema: &'a Value, path: &str, brackets: BracketSyntax) -> Result<&'a Value, PathError> {
    let mut tokens = PathTokens { rest: path };
    let mut schema = schema;
    while let Some(token) = tokens.next() {
        schema = match token {
            "." => member(schema, tokens.next().ok_or(PathError::End)?).ok_or(PathError::UnknownField)?,
            "[" if brackets == BracketSyntax::Forbidden => return Err(PathError::Brackets),
            "[" => {
                let name = unquote(tokens.next().ok_or(PathError::End)?)?;
                let found = member(schema, &name).ok_or(PathError::UnknownField)?;
                match tokens.next().ok_or(PathError::End)? {
                    "]" => found,
                    other => return Err(PathError::Unclosed(other.to_owned())),
                }
            }
            other => return Err(PathError::Separator(other.to_owned())),
        };
    }
    Ok(schema)
}

/// The names in a path that is known to be valid.
pub(crate) fn names(path: &str) -> Vec<String> {
    let tokens = PathTokens { rest: path }.filter(|token| !matches!(*token, "." | "[" | "]"));
    tokens.map(|token| unquote(token).unwrap_or_else(|_| token.to_owned())).collect()
}

/// A property, or a value of a map. Paths cannot name items of lists.
fn member<'a>(schema: &'a Value, name: &str) -> Option<&'a Value> {
    if schema.has("properties") {
        return schema.field("properties").get(name);
    }
    Some(schema.field("additionalProperties")).filter(|values| values.is_object())
}

/// The content of single quotes, with escapes resolved.
fn unquote(token: &str) -> Result<String, PathError> {
    let inner = token.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\''));
    let inner = inner.ok_or_else(|| PathError::Unquoted(token.to_owned()))?;
    let doubled = format!("\"{}\"", inner.replace("\\'", "'").replace('"', "\\\""));
    serde_json::from_str(&doubled).map_err(|_| PathError::Escape)
}

/// Splits a path into `.`, `[`, `]`, quoted texts, and the text between those.
struct PathTokens<'a> {
    rest: &'a str,
}

impl<'a> Iterator for PathTokens<'a> {
    type Item = &'a str;

    fn next(&mut self) -> Option<&'a str> {
        let bytes = self.rest.as_bytes();
        let length = match bytes.first()? {
            b'.' | b'[' | b']' => Some(1),
            b'\'' => (1..bytes.len()).find(|i| bytes[*i] == b'\'' && bytes[i - 1] != b'\\').map(|i| i + 1),
            _ => bytes.iter().position(|byte| matches!(byte, b'.' | b'[' | b']')),
        };
        // All delimiters are ASCII, so no character is split.
        let (token, rest) = self.rest.split_at(length.unwrap_or(bytes.len()));
        self.rest = rest;
        Some(token)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn paths_lead_to_the_schema_of_a_field_or_say_why_not() {
        let schema = json!({ "type": "object", "properties": {
            "spec": { "type": "object", "properties": {
                "a.b": { "type": "integer" }, "it's": { "type": "boolean" }, "\u{fc}": { "type": "string" },
                "list": { "type": "array", "items": { "type": "object", "properties": { "x": { "type": "string" } } } },
                "map": { "type": "object", "additionalProperties": { "type": "number" } },
                "open": { "type": "object", "additionalProperties": true },
            } },
        } });
        for (path, want) in [
            ("", Ok("object")),
            (".spec", Ok("object")),
            (".spec.\u{fc}", Ok("string")),
            (".spec['a.b']", Ok("integer")),
            ("['spec']['it\\'s']", Ok("boolean")),
            (".spec['\\u00fc']", Ok("string")),
            (".spec.list", Ok("array")),
            (".spec.map.anything", Ok("number")),
            (".spec.map['any thing']", Ok("number")),
            ("spec", Err("expected [ or . but got: spec")),
            (".spec.", Err("unexpected end of JSON path")),
            (".spec..map", Err("does not refer to a valid field")),
            (".spec.a.b", Err("does not refer to a valid field")),
            (".spec.list.x", Err("does not refer to a valid field")),
            (".spec.open.x", Err("does not refer to a valid field")),
            (".spec.list]", Err("expected [ or . but got: ]")),
            (".spec.list[0]", Err("expected single quoted string but got 0")),
            (".spec['a.b", Err("expected single quoted string but got 'a.b")),
            (".spec['", Err("expected single quoted string but got '")),
            (".spec['\\q']", Err("invalid string literal: invalid syntax")),
            (".spec['a.b'", Err("unexpected end of JSON path")),
            (".spec['a.b'x]", Err("expected ] but got x")),
            (".spec[", Err("unexpected end of JSON path")),
        ] {
            let found = find(&schema, path, BracketSyntax::Allowed).map(|schema| schema.text("type"));
            assert_eq!(found.map_err(|error| error.to_string()), want.map_err(str::to_owned), "{path}");
        }
        let plain = find(&schema, ".spec['a.b']", BracketSyntax::Forbidden);
        assert_eq!(plain, Err(PathError::Brackets));
    }
}
