//! Conditions of a definition: found by type, listed in order of creation.

use apimachinery::meta::ObjectExt;
use serde_json::{Value, json};

/// The wanted state of a condition; `set` adds the time.
pub(crate) struct CrdCondition<'a> {
    pub kind: &'static str,
    pub status: &'static str,
    pub reason: &'a str,
    pub message: String,
}

fn find<'a>(list: &'a [Value], kind: &str) -> Option<&'a Value> {
    list.iter().find(|condition| condition.str_at("type") == kind)
}

/// Returns true if the definition has this condition and it is true.
pub fn is_true(definition: &Value, kind: &str) -> bool {
    find(definition.array_at("status/conditions"), kind).is_some_and(|condition| condition.str_at("status") == "True")
}

/// Adds or updates the condition and returns whether anything changed. The transition time only changes with the
/// status.
pub(crate) fn set(list: &mut Vec<Value>, wanted: &CrdCondition<'_>, now: &str) -> bool {
    let fields = [("status", wanted.status), ("reason", wanted.reason), ("message", wanted.message.as_str())];
    let Some(old) = list.iter_mut().find(|condition| condition.str_at("type") == wanted.kind) else {
        list.push(json!({
            "type": wanted.kind,
            "status": wanted.status,
            "reason": wanted.reason,
            "message": wanted.message,
            "lastTransitionTime": now,
        }));
        return true;
    };
    let is_timed = !old.str_at("lastTransitionTime").is_empty();
    if is_timed && fields.iter().all(|(field, text)| old.str_at(field) == *text) {
        return false;
    }
    if !is_timed || old.str_at("status") != wanted.status {
        old["lastTransitionTime"] = now.into();
    }
    for (field, text) in fields {
        old[field] = text.into();
    }
    true
}

/// Removes the condition and returns whether it was there.
pub(crate) fn remove(list: &mut Vec<Value>, kind: &str) -> bool {
    let before = list.len();
    list.retain(|condition| condition.str_at("type") != kind);
    list.len() != before
}
