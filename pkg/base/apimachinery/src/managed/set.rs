//! Sets of fields, as trees of path elements.

use super::element::{ElementPath, PathElement};

/// A set of fields of an object. A field can be a member without the fields below it, and the other way round.
///
/// Nodes are ordered by element, and each is a member or has members below it, so equal sets are equal trees.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FieldSet {
    nodes: Vec<FieldSetChild>,
}

/// The part of a set for one field: whether it is a member, and which fields below it are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FieldSetNode {
    pub member: bool,
    pub below: FieldSet,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldSetChild {
    pub element: PathElement,
    pub spot: FieldSetNode,
}

impl FieldSetNode {
    pub const MEMBER: Self = Self { member: true, below: FieldSet { nodes: Vec::new() } };

    pub fn is_empty(&self) -> bool {
        !self.member && self.below.is_empty()
    }

    fn union(self, other: Self) -> Self {
        Self { member: self.member || other.member, below: self.below.union(other.below) }
    }
}

impl FieldSet {
    pub fn of(paths: impl IntoIterator<Item = ElementPath>) -> Self {
        let mut set = Self::default();
        for path in paths {
            set.insert(path);
        }
        set
    }

    /// An empty set with room for this many elements at its root.
    pub(super) fn with_capacity(elements: usize) -> Self {
        Self { nodes: Vec::with_capacity(elements) }
    }

    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    pub fn nodes(&self) -> &[FieldSetChild] {
        &self.nodes
    }

    /// Number of members.
    pub fn len(&self) -> usize {
        self.nodes.iter().map(|node| usize::from(node.spot.member) + node.spot.below.len()).sum()
    }

    pub fn get(&self, element: &PathElement) -> Option<&FieldSetNode> {
        let at = self.nodes.binary_search_by(|node| node.element.cmp(element)).ok()?;
        Some(&self.nodes[at].spot)
    }

    /// The spot of a field by name, without creating an element.
    pub fn get_field(&self, name: &str) -> Option<&FieldSetNode> {
        let order = |node: &FieldSetChild| match &node.element {
            PathElement::Field(field) => field.as_str().cmp(name),
            // Fields come first.
            _ => std::cmp::Ordering::Greater,
        };
        let at = self.nodes.binary_search_by(order).ok()?;
        Some(&self.nodes[at].spot)
    }

    pub fn contains(&self, path: &ElementPath) -> bool {
        let mut set = self;
        let mut elements = path.0.iter().peekable();
        while let Some(element) = elements.next() {
            let Some(spot) = set.get(element) else { return false };
            if elements.peek().is_none() {
                return spot.member;
            }
            set = &spot.below;
        }
        false
    }

    /// Whether `other` has every member of this set.
    pub(super) fn is_subset(&self, other: &Self) -> bool {
        self.all_twins(other, |spot, twin| (twin.member || !spot.member) && spot.below.is_subset(&twin.below))
    }

    /// Whether all [`Self::leaves`] of this set are leaves of `other` too.
    pub(super) fn has_only_leaves_of(&self, other: &Self) -> bool {
        self.all_twins(other, |spot, twin| {
            spot.below.is_empty() == twin.below.is_empty() && spot.below.has_only_leaves_of(&twin.below)
        })
    }

    /// Whether `other` has each node too, and every such pair passes `test`.
    fn all_twins(&self, other: &Self, test: fn(&FieldSetNode, &FieldSetNode) -> bool) -> bool {
        let mut rest = other.nodes.as_slice();
        self.nodes.iter().all(|node| twin(&mut rest, &node.element).is_some_and(|twin| test(&node.spot, twin)))
    }

    /// Adds one field, without its parent fields.
    pub fn insert(&mut self, path: ElementPath) {
        let mut set = self;
        let mut elements = path.0.into_iter().peekable();
        while let Some(element) = elements.next() {
            let spot = set.spot(element);
            if elements.peek().is_none() {
                spot.member = true;
                return;
            }
            set = &mut spot.below;
        }
    }

    /// Adds `spot` to what the set contains for `element`.
    pub fn add(&mut self, element: PathElement, spot: FieldSetNode) {
        if spot.is_empty() {
            return;
        }
        // Fields are nearly always added in order.
        if self.nodes.last().is_none_or(|last| last.element < element) {
            self.nodes.push(FieldSetChild { element, spot });
            return;
        }
        let slot = self.spot(element);
        *slot = std::mem::take(slot).union(spot);
    }

    fn spot(&mut self, element: PathElement) -> &mut FieldSetNode {
        let at = match self.nodes.binary_search_by(|node| node.element.cmp(&element)) {
            Ok(at) => at,
            Err(at) => {
                self.nodes.insert(at, FieldSetChild { element, spot: FieldSetNode::default() });
                at
            }
        };
        &mut self.nodes[at].spot
    }

    /// Members of either set.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        if self.is_empty() {
            return other;
        }
        if other.is_empty() {
            return self;
        }
        let mut nodes = Vec::with_capacity(self.nodes.len().max(other.nodes.len()));
        let mut left = self.nodes.into_iter().peekable();
        let mut right = other.nodes.into_iter().peekable();
        while let (Some(a), Some(b)) = (left.peek(), right.peek()) {
            match a.element.cmp(&b.element) {
                std::cmp::Ordering::Less => nodes.extend(left.next()),
                std::cmp::Ordering::Greater => nodes.extend(right.next()),
                std::cmp::Ordering::Equal => {
                    if let (Some(a), Some(b)) = (left.next(), right.next()) {
                        nodes.push(FieldSetChild { element: a.element, spot: a.spot.union(b.spot) });
                    }
                }
            }
        }
        nodes.extend(left);
        nodes.extend(right);
        Self { nodes }
    }

    /// Members of both sets.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        let mut rest = other.nodes.as_slice();
        let both = self.nodes.iter().filter_map(|node| {
            let twin = twin(&mut rest, &node.element)?;
            let below = node.spot.below.intersection(&twin.below);
            let spot = FieldSetNode { member: node.spot.member && twin.member, below };
            (!spot.is_empty()).then(|| FieldSetChild { element: node.element.clone(), spot })
        });
        Self { nodes: both.collect() }
    }

    /// Members that are not in `other`.
    #[must_use]
    pub fn difference(self, other: &Self) -> Self {
        self.reduced(other, &|spot, gone| {
            spot.member &= !gone.member;
            spot.below = std::mem::take(&mut spot.below).difference(&gone.below);
        })
    }

    /// Members that are neither in `other` nor below a member of it.
    #[must_use]
    pub fn recursive_difference(self, other: &Self) -> Self {
        self.reduced(other, &|spot, gone| {
            let below = std::mem::take(&mut spot.below);
            if gone.member {
                spot.member = false;
            } else {
                spot.below = below.recursive_difference(&gone.below);
            }
        })
    }

    /// Calls `reduce` for each node that `other` has too, and removes nodes that become empty.
    fn reduced(mut self, other: &Self, reduce: &dyn Fn(&mut FieldSetNode, &FieldSetNode)) -> Self {
        let mut rest = other.nodes.as_slice();
        if rest.is_empty() {
            return self;
        }
        self.nodes.retain_mut(|node| {
            if let Some(twin) = twin(&mut rest, &node.element) {
                reduce(&mut node.spot, twin);
            }
            !node.spot.is_empty()
        });
        self
    }

    /// Calls `change` for each node, and removes nodes that become empty.
    #[must_use]
    pub(super) fn changed(mut self, mut change: impl FnMut(&PathElement, &mut FieldSetNode)) -> Self {
        self.nodes.retain_mut(|node| {
            change(&node.element, &mut node.spot);
            !node.spot.is_empty()
        });
        self
    }

    /// Members without members below them.
    #[must_use]
    pub fn leaves(&self) -> Self {
        let keep = |node: &FieldSetChild| {
            let member = node.spot.member && node.spot.below.is_empty();
            let spot = FieldSetNode { member, below: node.spot.below.leaves() };
            (!spot.is_empty()).then(|| FieldSetChild { element: node.element.clone(), spot })
        };
        Self { nodes: self.nodes.iter().filter_map(keep).collect() }
    }

    /// The set below `element`.
    #[must_use]
    pub fn with_prefix(&self, element: &PathElement) -> Self {
        self.get(element).map(|spot| spot.below.clone()).unwrap_or_default()
    }

    /// All members, each before those below it.
    pub fn paths(&self) -> Vec<ElementPath> {
        let mut paths = Vec::with_capacity(self.len());
        self.collect(&mut ElementPath::default(), &mut paths);
        paths
    }

    fn collect(&self, prefix: &mut ElementPath, paths: &mut Vec<ElementPath>) {
        // As upstream: first the members of a level, then those below.
        for node in self.nodes.iter().filter(|node| node.spot.member) {
            let mut path = prefix.clone();
            path.0.push(node.element.clone());
            paths.push(path);
        }
        for node in self.nodes.iter().filter(|node| !node.spot.below.is_empty()) {
            prefix.0.push(node.element.clone());
            node.spot.below.collect(prefix, paths);
            prefix.0.pop();
        }
    }

    /// `nodes` must be in order, and none may be empty.
    pub(super) fn from_nodes(nodes: Vec<FieldSetChild>) -> Self {
        Self { nodes }
    }
}

/// What a set contains for `element`; `rest` are the nodes from there on. Elements must be requested in order.
fn twin<'s>(rest: &mut &'s [FieldSetChild], element: &PathElement) -> Option<&'s FieldSetNode> {
    // Steps that double make this as quick for a small set against a large one as for two similar ones.
    let mut reach = 1;
    while rest.get(reach - 1).is_some_and(|node| node.element < *element) {
        *rest = &rest[reach..];
        reach *= 2;
    }
    *rest = &rest[rest[..rest.len().min(reach - 1)].partition_point(|node| node.element < *element)..];
    rest.first().filter(|first| first.element == *element).map(|first| &first.spot)
}
