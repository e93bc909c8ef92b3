//! Compares two objects field by field.

use std::cmp::Ordering;
use std::sync::LazyLock;

use serde_json::{Map, Value};

use super::element::PathElement;
use super::set::{FieldSet, FieldSetNode};
use super::shape::{MergeShape, NULL, TypedValue, TypedWalker, is_void, node};
use crate::patch::UnsetFieldForm;

/// The differences between two objects. Each field is in only one of the sets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FieldComparison {
    pub added: FieldSet,
    pub modified: FieldSet,
    pub removed: FieldSet,
}

impl FieldComparison {
    pub fn is_same(&self) -> bool {
        self.added.is_empty() && self.modified.is_empty() && self.removed.is_empty()
    }
}

/// The same for one value and everything below it.
#[derive(Default)]
struct SubtreeChange {
    added: FieldSetNode,
    modified: FieldSetNode,
    removed: FieldSetNode,
}

/// An item of a list with the element that identifies it.
type Keyed<'v> = (PathElement, &'v Value);

impl SubtreeChange {
    fn is_empty(&self) -> bool {
        self.added.is_empty() && self.modified.is_empty() && self.removed.is_empty()
    }

    /// Adds the changes at `element`.
    fn push(&mut self, element: &PathElement, inner: Self) {
        let SubtreeChange { added, modified, removed } = inner;
        let sides = [(&mut self.added, added), (&mut self.modified, modified), (&mut self.removed, removed)];
        // Usually only one kind of change is not empty.
        for (side, spot) in sides.into_iter().filter(|(_, spot)| !spot.is_empty()) {
            side.below.add(element.clone(), spot);
        }
    }
}

pub(super) static EMPTY: LazyLock<Value> = LazyLock::new(|| Value::Object(Map::new()));

impl TypedWalker<'_> {
    /// Compares two objects. Fields that upstream's typed form always contains count as present on both sides.
    pub fn compare(self, shape: MergeShape<'_>, old: &Value, new: &Value) -> FieldComparison {
        let SubtreeChange { added, modified, removed } = self.change(shape, Some(old), Some(new));
        FieldComparison { added: added.below, modified: modified.below, removed: removed.below }
    }

    fn change(self, shape: MergeShape<'_>, old: Option<&Value>, new: Option<&Value>) -> SubtreeChange {
        if old == new { SubtreeChange::default() } else { self.change_of_unequal(shape, old, new) }
    }

    fn change_of_unequal(self, shape: MergeShape<'_>, old: Option<&Value>, new: Option<&Value>) -> SubtreeChange {
        let old_node = old.map(|v| node(shape, v));
        let new_node = new.map(|v| node(shape, v));
        let mut change = match (old_node, new_node) {
            // Both sides are empty: missing, null and empty values differ only as leaves.
            _ if old.is_none_or(is_void) && new.is_none_or(is_void) && !self.fills(shape, old, new) => {
                return leaf(old, new);
            }
            (Some(TypedValue::Fields(old)), Some(TypedValue::Fields(new))) => self.fields(shape, Some(old), Some(new)),
            (Some(TypedValue::Fields(old)), _) => self.fields(shape, Some(old), None),
            (_, Some(TypedValue::Fields(new))) => self.fields(shape, None, Some(new)),
            (Some(TypedValue::Items(old)), Some(TypedValue::Items(new))) => self.items(shape, old, new),
            (Some(TypedValue::Items(old)), _) => self.items(shape, old, &[]),
            (_, Some(TypedValue::Items(new))) => self.items(shape, &[], new),
            _ => return leaf(old, new),
        };
        match (old, new) {
            (None, Some(_)) => change.added.member = true,
            (Some(_), None) => change.removed.member = true,
            // A map became a scalar, or the other way round.
            (Some(old), Some(new)) if shape == MergeShape::Deduced && old.is_object() != new.is_object() => {
                change.modified.member = true;
            }
            _ => {}
        }
        change
    }

    /// Whether an empty struct on one side has fields that are always present, so that it is not a leaf.
    fn fills(self, shape: MergeShape<'_>, old: Option<&Value>, new: Option<&Value>) -> bool {
        old.is_some_and(Value::is_object) != new.is_some_and(Value::is_object) && !self.always_present(shape).is_empty()
    }

    fn fields(
        self,
        shape: MergeShape<'_>,
        old: Option<&Map<String, Value>>,
        new: Option<&Map<String, Value>>,
    ) -> SubtreeChange {
        let mut change = SubtreeChange::default();
        let mut olds = old.into_iter().flatten().peekable();
        let mut news = new.into_iter().flatten().peekable();
        let mut present = self.always_present(shape).iter().peekable();
        loop {
            // The smallest next name on either side.
            let names = [olds.peek().map(|(k, _)| k.as_str()), news.peek().map(|(k, _)| k.as_str())];
            let known = present.peek().map(|(name, _)| *name);
            let Some(name) = names.into_iter().chain([known]).flatten().min() else { return change };
            let default = match known.map(|known| known.cmp(name)) {
                Some(Ordering::Equal) => present.next().map(|(_, default)| stand_in(*default)),
                _ => None,
            };
            let at = |entry: Option<&(&String, _)>| entry.is_some_and(|(key, _)| key.as_str() == name);
            let has_old = at(olds.peek());
            let has_new = at(news.peek());
            let left = if has_old { olds.next().map(|(_, v)| v) } else { old.and(default) };
            let right = if has_new { news.next().map(|(_, v)| v) } else { new.and(default) };
            // Most parts of two objects are equal, which needs no schema to find out.
            if left == right {
                continue;
            }
            let inner = if has_old || has_new {
                self.change_of_unequal(self.field_or_deduced(shape, name), left, right)
            } else {
                // Nobody set this field: it comes and goes with the surrounding struct.
                leaf(left, right)
            };
            if !inner.is_empty() {
                change.push(&PathElement::field(name), inner);
            }
        }
    }

    fn items(self, shape: MergeShape<'_>, old: &[Value], new: &[Value]) -> SubtreeChange {
        let old = self.sorted(shape, old);
        let new = self.sorted(shape, new);
        let inner = self.item(shape);
        let mut change = SubtreeChange::default();
        let mut old = old.as_slice();
        let mut new = new.as_slice();
        while let Some(element) = old.first().into_iter().chain(new.first()).map(|(element, _)| element).min() {
            let (left, old_rest) = split(old, element);
            let (right, new_rest) = split(new, element);
            change.push(element, self.twins(inner, left, right));
            (old, new) = (old_rest, new_rest);
        }
        change
    }

    /// Compares the items with one key. Several items with the same key are compared as a unit.
    fn twins(self, shape: MergeShape<'_>, old: &[Keyed<'_>], new: &[Keyed<'_>]) -> SubtreeChange {
        let one_old = single(old);
        let one_new = single(new);
        match (old.len(), new.len()) {
            (0 | 1, 0 | 1) => self.change(shape, one_old, one_new),
            (2.., 2..) => {
                let same = old.iter().map(|(_, v)| v).eq(new.iter().map(|(_, v)| v));
                let modified = if same { FieldSetNode::default() } else { FieldSetNode::MEMBER };
                SubtreeChange { modified, ..SubtreeChange::default() }
            }
            (2.., _) => {
                let mut change =
                    if new.is_empty() { SubtreeChange::default() } else { self.change(shape, None, one_new) };
                change.removed.member = true;
                change
            }
            _ => {
                let mut change =
                    if old.is_empty() { SubtreeChange::default() } else { self.change(shape, one_old, None) };
                change.added.member = true;
                change
            }
        }
    }

    /// The items of a list by their elements, without items that have none.
    pub(super) fn sorted<'v>(self, shape: MergeShape<'_>, items: &'v [Value]) -> Vec<Keyed<'v>> {
        let keyed = items.iter().filter_map(|item| Some((self.element(shape, item).ok()?, item)));
        let mut keyed: Vec<_> = keyed.collect();
        keyed.sort_by(|a, b| a.0.cmp(&b.0));
        keyed
    }
}

fn single<'v>(items: &[Keyed<'v>]) -> Option<&'v Value> {
    match items {
        [(_, item)] => Some(item),
        _ => None,
    }
}

/// The items of `element`, which come first, and the rest.
fn split<'s, 'v>(items: &'s [Keyed<'v>], element: &PathElement) -> (&'s [Keyed<'v>], &'s [Keyed<'v>]) {
    items.split_at(items.iter().take_while(|(other, _)| other == element).count())
}

fn stand_in(present: UnsetFieldForm) -> &'static Value {
    match present {
        UnsetFieldForm::Empty => &EMPTY,
        UnsetFieldForm::Null => &NULL,
        UnsetFieldForm::Zero(zero) => zero,
    }
}

fn leaf(old: Option<&Value>, new: Option<&Value>) -> SubtreeChange {
    let mut change = SubtreeChange::default();
    match (old, new) {
        (None, Some(_)) => change.added = FieldSetNode::MEMBER,
        (Some(_), None) => change.removed = FieldSetNode::MEMBER,
        (Some(old), Some(new)) if old != new => change.modified = FieldSetNode::MEMBER,
        _ => {}
    }
    change
}
