//! Collects the fields of an object.

use serde_json::Value;

use super::element::PathElement;
use super::set::{FieldSet, FieldSetChild as SetNode, FieldSetNode};
use super::shape::{MergeShape, TypedValue, TypedWalker, node};

impl<'a> TypedWalker<'a> {
    /// Every leaf of `value` and every item of its lists, which is what the applier of that value owns.
    pub fn collect(self, shape: MergeShape<'_>, value: &Value) -> FieldSet {
        match node(shape, value) {
            TypedValue::Leaf => FieldSet::default(),
            TypedValue::Fields(map) => {
                let mut set = FieldSet::with_capacity(map.len());
                for (name, value) in map {
                    let known = self.field(shape, name);
                    // Keys of maps are members themselves; fields of structs only through their content.
                    let named = matches!(shape, MergeShape::Struct(_)) && known.is_some();
                    let inner = known.unwrap_or(MergeShape::Deduced);
                    let mut spot = self.spot(inner, value);
                    spot.member |=
                        !named || value.is_null() || value.as_object().is_some_and(serde_json::Map::is_empty);
                    set.add(PathElement::field(name), spot);
                }
                set
            }
            TypedValue::Items(items) => self.collect_items(shape, items),
        }
    }

    fn spot(self, shape: MergeShape<'_>, value: &Value) -> FieldSetNode {
        match node(shape, value) {
            // A missing list or map is not a leaf.
            TypedValue::Leaf => FieldSetNode { member: !is_container(shape), below: FieldSet::default() },
            _ => FieldSetNode { member: false, below: self.collect(shape, value) },
        }
    }

    fn collect_items(self, shape: MergeShape<'_>, items: &[Value]) -> FieldSet {
        let inner = self.item(shape);
        self.of_each_item(shape, items, |item| FieldSetNode { member: true, below: self.collect(inner, item) })
    }

    /// The set of a list's items, given the fields of one. An item without a key has no field.
    pub(super) fn of_each_item(
        self,
        shape: MergeShape<'_>,
        items: &[Value],
        fields_of: impl Fn(&Value) -> FieldSetNode,
    ) -> FieldSet {
        let mut set = FieldSet::with_capacity(items.len());
        let mut items = self.sorted(shape, items).into_iter().peekable();
        while let Some((element, item)) = items.next() {
            let mut has_twin = false;
            while items.next_if(|(other, _)| *other == element).is_some() {
                has_twin = true;
            }
            // For items with the same key, only their existence can be recorded.
            set.add(element, if has_twin { FieldSetNode::MEMBER } else { fields_of(item) });
        }
        set
    }

    /// Adds the parent fields of a set's members: `a` for `a.b`, if `a` is a field and not a map key.
    pub fn ensure_named(self, shape: MergeShape<'_>, set: &FieldSet) -> FieldSet {
        let nodes = set.nodes().iter().map(|node| {
            let (inner, named) = self.below(shape, &node.element);
            let below = self.ensure_named(inner, &node.spot.below);
            let member = node.spot.member || (named && !below.is_empty());
            SetNode { element: node.element.clone(), spot: FieldSetNode { member, below } }
        });
        FieldSet::from_nodes(nodes.collect())
    }

    /// Updates a set from a time when the schema split a value that is now atomic: owners of parts now own the whole.
    pub fn up_to_date(self, shape: MergeShape<'_>, set: FieldSet) -> FieldSet {
        set.changed(|element, spot| {
            if spot.below.is_empty() {
                return;
            }
            match self.below(shape, element) {
                (MergeShape::Leaf(_), _) => *spot = FieldSetNode::MEMBER,
                (MergeShape::Deduced, _) => {}
                (inner, _) => spot.below = self.up_to_date(inner, std::mem::take(&mut spot.below)),
            }
        })
    }

    /// The shape below an element, and whether the element is a field of a struct.
    fn below(self, shape: MergeShape<'_>, element: &PathElement) -> (MergeShape<'a>, bool) {
        match element {
            PathElement::Field(name) => match self.field(shape, name) {
                Some(inner) => (inner, matches!(shape, MergeShape::Struct(_))),
                None => (MergeShape::Deduced, false),
            },
            _ => (self.item(shape), false),
        }
    }
}

/// Whether a value of this shape consists of fields.
pub(super) fn is_container(shape: MergeShape<'_>) -> bool {
    !matches!(shape, MergeShape::Leaf(_) | MergeShape::Deduced)
}
