//! Determines the fields that the creator of an object owns.

use serde_json::{Map, Value};

use super::compare::EMPTY;
use super::element::PathElement;
use super::set::{FieldSet, FieldSetNode};
use super::shape::{MergeShape, TypedValue, TypedWalker, is_void, node};
use crate::patch::UnsetFieldForm;

/// What a value is compared with where there was no object: nothing, or upstream's typed form of an empty one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ComparisonBase {
    Nothing,
    Null,
    Empty,
    Zero(&'static Value),
}

impl ComparisonBase {
    fn of(present: UnsetFieldForm) -> Self {
        match present {
            UnsetFieldForm::Empty => Self::Empty,
            UnsetFieldForm::Null => Self::Null,
            UnsetFieldForm::Zero(zero) => Self::Zero(zero),
        }
    }

    fn is(self, new: &Value) -> bool {
        match self {
            Self::Nothing => false,
            Self::Null => new.is_null(),
            Self::Zero(zero) => new == zero,
            Self::Empty => new.as_object().is_some_and(Map::is_empty),
        }
    }
}

impl TypedWalker<'_> {
    /// The fields that [`Self::compare`] would find added or modified relative to an empty object, found in a single
    /// pass. Most writes that are fully tracked are creates.
    pub fn claims(self, shape: MergeShape<'_>, new: &Value) -> FieldSet {
        self.claim(shape, ComparisonBase::Empty, new).below
    }

    fn claim(self, shape: MergeShape<'_>, before: ComparisonBase, new: &Value) -> FieldSetNode {
        if before.is(new) {
            return FieldSetNode::default();
        }
        let was_object = before == ComparisonBase::Empty;
        let fills = was_object != new.is_object() && !self.always_present(shape).is_empty();
        if is_void(new) && !fills {
            return FieldSetNode::MEMBER;
        }
        let below = match node(shape, new) {
            TypedValue::Fields(map) => self.claim_fields(shape, was_object, map),
            TypedValue::Items(items) => self.claim_items(shape, items),
            // An object was replaced by a leaf: fields were removed, but none was set.
            TypedValue::Leaf if was_object && matches!(node(shape, &EMPTY), TypedValue::Fields(_)) => {
                FieldSet::default()
            }
            TypedValue::Leaf => return FieldSetNode::MEMBER,
        };
        let changes_form = shape == MergeShape::Deduced && was_object != new.is_object();
        FieldSetNode { member: before == ComparisonBase::Nothing || changes_form, below }
    }

    /// The fields of `map` and those that always exist with it. `was_there` means that the other side has them too.
    fn claim_fields(self, shape: MergeShape<'_>, was_there: bool, map: &Map<String, Value>) -> FieldSet {
        let always = self.always_present(shape);
        let mut set = FieldSet::with_capacity(map.len() + always.len());
        let mut always = always.iter().peekable();
        for (name, value) in map {
            while let Some((unset, _)) = always.next_if(|(other, _)| *other < name.as_str()) {
                if !was_there {
                    set.add(PathElement::field(unset), FieldSetNode::MEMBER);
                }
            }
            let before = match always.next_if(|(other, _)| *other == name.as_str()) {
                Some((_, present)) if was_there => ComparisonBase::of(*present),
                _ => ComparisonBase::Nothing,
            };
            let spot = self.claim(self.field_or_deduced(shape, name), before, value);
            set.add(PathElement::field(name), spot);
        }
        for (unset, _) in always.filter(|_| !was_there) {
            set.add(PathElement::field(unset), FieldSetNode::MEMBER);
        }
        set
    }

    fn claim_items(self, shape: MergeShape<'_>, items: &[Value]) -> FieldSet {
        let inner = self.item(shape);
        self.of_each_item(shape, items, |item| self.claim(inner, ComparisonBase::Nothing, item))
    }
}
