//! Merges an applied configuration into a live object, and removes fields from objects.

use serde_json::{Map, Value};

use super::element::PathElement;
use super::set::FieldSet;
use super::shape::{MergeShape, TypedValue, TypedWalker, node};

impl TypedWalker<'_> {
    /// Merges `config` into `live`: its leaves take precedence, maps and keyed lists merge, and nothing is removed.
    pub fn merge(self, shape: MergeShape<'_>, mut live: Value, config: &Value) -> Value {
        match (&mut live, node(shape, config)) {
            (Value::Object(old), TypedValue::Fields(new)) => {
                for (name, value) in new {
                    if let Some(field) = old.get_mut(name) {
                        *field = self.merge(self.field_or_deduced(shape, name), field.take(), value);
                    } else {
                        old.insert(name.clone(), value.clone());
                    }
                }
            }
            (Value::Array(old), TypedValue::Items(new)) => *old = self.merge_items(shape, std::mem::take(old), new),
            (Value::String(old), _) if config == old.as_str() => {}
            // Null for a list or map that consists of fields has no effect.
            (old, _)
                if config.is_null()
                    && shape != MergeShape::Deduced
                    && !matches!(node(shape, old), TypedValue::Leaf) => {}
            (old, _) => *old = config.clone(),
        }
        live
    }

    /// Items of both lists in the order of `new`; items only in `old` keep their places between them. The items of `new`
    /// must have distinct keys, which [`Self::check`] ensures.
    fn merge_items(self, shape: MergeShape<'_>, mut old: Vec<Value>, new: &[Value]) -> Vec<Value> {
        let inner = self.item(shape);
        let keyed = |items: &[Value]| -> Vec<(PathElement, usize)> {
            let elements = items.iter().enumerate().map(|(i, item)| Some((self.element(shape, item).ok()?, i)));
            elements.flatten().collect()
        };
        let left = ListIndex::new(keyed(&old));
        let right = ListIndex::new(keyed(new));
        let mut out = Vec::with_capacity(old.len().max(new.len()));
        let mut shared = right.order.iter().filter(|(element, _)| left.find(element).is_some()).peekable();
        let mut done = vec![false; new.len()];
        let mut l = 0;
        let mut r = 0;
        while l < left.order.len() || r < right.order.len() {
            if let (Some((a, _)), Some((b, _))) = (left.order.get(l), right.order.get(r))
                && a != b
                && right.find(a).is_some()
                && shared.peek().is_some_and(|(next, _)| next != a)
            {
                // It follows later, or was already added.
                l += 1;
                continue;
            }
            if let Some((element, at)) = left.order.get(l) {
                match right.find(element) {
                    None => {
                        out.push(old[*at].take());
                        l += 1;
                        continue;
                    }
                    Some(twin) if done[twin] => {
                        l += 1;
                        continue;
                    }
                    Some(_) => {}
                }
            }
            let Some((element, at)) = right.order.get(r) else { continue };
            // If the live object has several items with the same key, the new item replaces them all instead of
            // merging.
            let twin = left.find_single(element).map(|twin| old[twin].take());
            out.push(twin.map_or_else(|| new[*at].clone(), |twin| self.merge(inner, twin, &new[*at])));
            done[*at] = true;
            r += 1;
            if left.order.get(l).is_some_and(|(other, _)| other == element) {
                l += 1;
            }
            if shared.peek().is_some_and(|(next, _)| next == element) {
                shared.next();
            }
        }
        out
    }

    /// Removes the fields of `set` and everything below them, including lists and maps that become empty.
    pub fn remove(self, shape: MergeShape<'_>, value: &Value, set: &FieldSet) -> Option<Value> {
        match node(shape, value) {
            TypedValue::Leaf if super::collect::is_container(shape) => None,
            TypedValue::Leaf => Some(value.clone()),
            TypedValue::Fields(map) => {
                let mut kept = Map::new();
                for (name, value) in map {
                    let inner = self.field_or_deduced(shape, name);
                    match set.get_field(name) {
                        Some(spot) if spot.member => {}
                        Some(spot) => {
                            // A value that lost all its parts keeps its name.
                            kept.insert(name.clone(), self.remove(inner, value, &spot.below).unwrap_or(Value::Null));
                        }
                        None => {
                            kept.insert(name.clone(), value.clone());
                        }
                    }
                }
                (!kept.is_empty()).then_some(Value::Object(kept))
            }
            TypedValue::Items(items) => {
                let inner = self.item(shape);
                let kept: Vec<Value> = items
                    .iter()
                    .filter_map(|item| {
                        let spot = self.element(shape, item).ok().and_then(|element| set.get(&element));
                        match spot {
                            Some(spot) if spot.member => None,
                            Some(spot) => self.remove(inner, item, &spot.below),
                            None => Some(item.clone()),
                        }
                    })
                    .collect();
                (!kept.is_empty()).then_some(Value::Array(kept))
            }
        }
    }

    /// Keeps only the fields of `set`; atomic ones as a whole.
    pub fn extract(self, shape: MergeShape<'_>, value: &Value, set: &FieldSet) -> Option<Value> {
        match node(shape, value) {
            TypedValue::Leaf => Some(value.clone()),
            TypedValue::Fields(map) => {
                let mut kept = Map::new();
                for (name, value) in map {
                    let Some(spot) = set.get_field(name) else { continue };
                    let inner = self.field_or_deduced(shape, name);
                    // If nothing below a member is in the set, only its name is owned.
                    let part = self.extract(inner, value, &spot.below);
                    let part = part.or_else(|| spot.member.then(|| hollow(value)));
                    kept.extend(part.map(|part| (name.clone(), part)));
                }
                (!kept.is_empty()).then_some(Value::Object(kept))
            }
            TypedValue::Items(items) => {
                let inner = self.item(shape);
                let parts = items.iter().filter_map(|item| {
                    let element = self.element(shape, item).ok()?;
                    let spot = set.get(&element)?;
                    if spot.below.is_empty() { Some(item.clone()) } else { self.extract(inner, item, &spot.below) }
                });
                let kept: Vec<Value> = parts.collect();
                (!kept.is_empty()).then_some(Value::Array(kept))
            }
        }
    }
}

/// An empty value of the same kind.
fn hollow(value: &Value) -> Value {
    match value {
        Value::Object(_) => Value::Object(Map::new()),
        Value::Array(_) => Value::Array(Vec::new()),
        other => other.clone(),
    }
}

/// The elements of a list in order, with an index to find them.
struct ListIndex {
    order: Vec<(PathElement, usize)>,
    /// Positions in `order`, by element.
    sorted: Vec<usize>,
}

impl ListIndex {
    fn new(order: Vec<(PathElement, usize)>) -> Self {
        let mut sorted: Vec<usize> = (0..order.len()).collect();
        sorted.sort_by(|a, b| order[*a].0.cmp(&order[*b].0));
        Self { order, sorted }
    }

    fn place(&self, element: &PathElement) -> Option<usize> {
        let first = self.sorted.partition_point(|at| self.order[*at].0 < *element);
        self.sorted.get(first).filter(|at| self.order[**at].0 == *element).map(|_| first)
    }

    /// The index in the list of the item with this element.
    fn find(&self, element: &PathElement) -> Option<usize> {
        self.place(element).map(|place| self.order[self.sorted[place]].1)
    }

    /// The same, if there is only one such item.
    fn find_single(&self, element: &PathElement) -> Option<usize> {
        let place = self.place(element)?;
        let next = self.sorted.get(place + 1);
        let alone = next.is_none_or(|next| self.order[*next].0 != *element);
        alone.then(|| self.order[self.sorted[place]].1)
    }
}
