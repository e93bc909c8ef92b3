//! Assertions that name the violated rule and show the server's response.

use anyhow::{Context as _, bail};
use kube::core::Status;
use serde_json::Value;

/// Lists in which controllers and admission add their own items.
const ADDED_TO: [&str; 2] = [".conditions", ".taints"];
/// Maximum length of a response in an error.
const SHOWN_MAX: usize = 1500;

/// Fails with the rule `what` and the response unless the condition holds.
pub fn must(holds: bool, what: &str, answer: &Value) -> anyhow::Result<()> {
    if !holds {
        bail!("{what}; the answer was {}", shown(answer));
    }
    Ok(())
}

/// Checks that `answer` has every field of `expected` with the same value. Lists must have equal length and match item
/// by item, except conditions and taints, where the cluster may have added items.
pub fn must_cover(answer: &Value, expected: &Value, what: &str) -> anyhow::Result<()> {
    match difference(answer, expected, "") {
        None => Ok(()),
        Some(path) => bail!("{what}: {path} differs from {}; the answer was {}", shown(expected), shown(answer)),
    }
}

/// Returns whether `answer` passes [`must_cover`].
pub fn covers(answer: &Value, expected: &Value) -> bool {
    difference(answer, expected, "").is_none()
}

/// Returns the first path at which `answer` differs from `expected`.
pub fn difference(answer: &Value, expected: &Value, path: &str) -> Option<String> {
    match (answer, expected) {
        (Value::Object(answer), Value::Object(expected)) => expected.iter().find_map(|(key, value)| {
            difference(answer.get(key).unwrap_or(&Value::Null), value, &format!("{path}.{key}"))
        }),
        (Value::Array(answer), Value::Array(expected)) if ADDED_TO.iter().any(|list| path.ends_with(list)) => {
            let among = |wanted: &Value| answer.iter().any(|one| difference(one, wanted, "").is_none());
            expected.iter().position(|wanted| !among(wanted)).map(|i| format!("{path}[{i}]"))
        }
        (Value::Array(answer), Value::Array(expected)) if answer.len() == expected.len() => {
            let mut pairs = answer.iter().zip(expected).enumerate();
            pairs.find_map(|(i, (answer, expected))| difference(answer, expected, &format!("{path}[{i}]")))
        }
        // Objects are stored as protobuf upstream, which drops empty lists.
        (Value::Null, Value::Array(expected)) if expected.is_empty() => None,
        _ if answer == expected => None,
        _ => Some(path.to_owned()),
    }
}

/// Checks that the request failed with this HTTP code. Returns the server's status.
pub fn must_refuse<T: std::fmt::Debug>(outcome: anyhow::Result<T>, code: u16, what: &str) -> anyhow::Result<Status> {
    match outcome {
        Ok(value) => bail!("{what}: MUST fail with {code}, but succeeded with {value:?}"),
        Err(error) => match status(&error) {
            Some(status) if status.code == code => Ok(status.clone()),
            _ => Err(error).with_context(|| format!("{what}: MUST fail with {code}")),
        },
    }
}

/// Returns the server's status, if the error contains one.
pub fn status(error: &anyhow::Error) -> Option<&Status> {
    match error.downcast_ref::<kube::Error>()? {
        kube::Error::Api(status) => Some(status),
        _ => None,
    }
}

/// Returns whether the server responded with this HTTP code.
pub fn is_refusal(error: &anyhow::Error, code: u16) -> bool {
    status(error).is_some_and(|s| s.code == code)
}

/// Removes lengthy fields that do not help to explain an error.
fn shown(answer: &Value) -> String {
    let mut answer = answer.clone();
    if let Some(metadata) = answer.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.remove("managedFields");
    }
    let mut text = answer.to_string();
    if text.len() > SHOWN_MAX {
        let cut = (0..=SHOWN_MAX).rev().find(|i| text.is_char_boundary(*i)).unwrap_or(0);
        text.truncate(cut);
        text.push('…');
    }
    text
}
