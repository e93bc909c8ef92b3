//! The order of merged lists: items of the patch in the order it specifies, the others as on the server.

use std::collections::HashMap;

use serde_json::Value;

use super::strategic::failed;
use crate::go_format::go_text;
use crate::status::ApiResult;

/// The identity of an item: the value of the merge key, or the item itself.
fn identity<'a>(item: &'a Value, merge_key: &str) -> Option<&'a Value> {
    if merge_key.is_empty() { Some(item) } else { item.get(merge_key) }
}

fn position(list: &[Value], item: &Value, merge_key: &str) -> Option<usize> {
    let wanted = identity(item, merge_key)?;
    list.iter().position(|other| identity(other, merge_key) == Some(wanted))
}

/// The first position of each identity in a list.
struct ItemPositions<'a> {
    first: HashMap<&'a Value, usize>,
    merge_key: &'a str,
}

impl<'a> ItemPositions<'a> {
    fn of(list: &'a [Value], merge_key: &'a str) -> Self {
        let known = list.iter().enumerate().rev().filter_map(|(at, item)| Some((identity(item, merge_key)?, at)));
        Self { first: known.collect(), merge_key }
    }

    fn get(&self, item: &Value) -> Option<usize> {
        self.first.get(identity(item, self.merge_key)?).copied()
    }
}

/// Separates the items in `order` from the others.
pub(super) fn partition(items: Vec<Value>, order: &[Value], merge_key: &str) -> (Vec<Value>, Vec<Value>) {
    let order = ItemPositions::of(order, merge_key);
    items.into_iter().partition(|item| order.get(item).is_some())
}

/// Merges the items of the patch, in the patch's order, with the server's own items, according to the server's order.
pub(super) fn normalize_order(
    mut patched: Vec<Value>,
    mut server_only: Vec<Value>,
    order: &[Value],
    server_order: &[Value],
    merge_key: &str,
) -> Vec<Value> {
    let order = ItemPositions::of(order, merge_key);
    let server_order = ItemPositions::of(server_order, merge_key);
    patched.sort_by_cached_key(|item| order.get(item).unwrap_or(usize::MAX));
    server_only.sort_by_cached_key(|item| server_order.get(item).unwrap_or(usize::MAX));
    let mut merged = Vec::with_capacity(patched.len() + server_only.len());
    let mut ours = server_only.into_iter().peekable();
    let mut theirs = patched.into_iter().peekable();
    while let (Some(left), Some(right)) = (ours.peek(), theirs.peek()) {
        let left = server_order.get(left);
        let right = server_order.get(right);
        let server_first = matches!((left, right), (Some(left), Some(right)) if left < right);
        merged.extend(if server_first { ours.next() } else { theirs.next() });
    }
    merged.extend(ours);
    merged.extend(theirs);
    merged
}

/// Refuses a patch whose list contradicts its `$setElementOrder`.
pub(super) fn check_order(list: &[Value], order: &[Value], merge_key: &str) -> ApiResult<()> {
    if list.is_empty() || order.is_empty() {
        return Ok(());
    }
    let mut next = 0;
    for item in list.iter().filter(|item| item.get("$patch").is_none()) {
        if !merge_key.is_empty() && item.get(merge_key).is_none() {
            return Err(failed(format!("map: {} does not contain declared merge key: {merge_key}", go_text(item))));
        }
        match position(&order[next..], item, merge_key) {
            Some(found) => next += found + 1,
            None => {
                let order = go_text(&Value::Array(order.to_vec()));
                let list = go_text(&Value::Array(list.to_vec()));
                return Err(failed(format!(
                    "The order in patch list:\n{list}\n doesn't match $setElementOrder list:\n{order}\n"
                )));
            }
        }
    }
    Ok(())
}
