//! A persistent B-tree of records ordered by key. A clone is a snapshot and costs one reference count. A change copies
//! only the path to its leaf, and nothing if no snapshot shares it. Subtree sizes make counting the keys after a given
//! one logarithmic.

use std::sync::Arc;

use bytes::Bytes;

use crate::{Record, StateDigest};

/// Maximum number of records in a leaf and of children in a branch. Copying a shared leaf touches each record's
/// reference count, so leaves are small. Tests use narrow nodes to get high trees.
const WIDTH: usize = if cfg!(test) { 4 } else { 32 };

#[derive(Clone, Default)]
pub(crate) struct RecordMap {
    root: Option<Arc<TreeNode>>,
    /// Sum over all records.
    digest: StateDigest,
    bytes: u64,
}

#[derive(Clone)]
enum TreeNode {
    Leaf(Vec<Arc<Record>>),
    Branch { length: usize, children: Vec<TreeChild> },
}

/// A child and the key that separates it from the previous one: not greater than any of its keys. For a first child it
/// has no meaning, because smaller keys are inserted there too.
#[derive(Clone)]
struct TreeChild {
    from: Bytes,
    node: Arc<TreeNode>,
}

/// The effect of inserting a record into a node.
struct InsertOutcome {
    record: Arc<Record>,
    previous: Option<Arc<Record>>,
    /// The right half, if the node had to be split.
    split: Option<TreeChild>,
}

impl RecordMap {
    pub(crate) fn len(&self) -> usize {
        self.root.as_ref().map_or(0, |root| root.len())
    }

    /// The sum of the records' digests.
    pub(crate) fn digest(&self) -> StateDigest {
        self.digest
    }

    /// Approximate memory use of the records.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&Arc<Record>> {
        let mut node = self.root.as_deref()?;
        loop {
            match node {
                TreeNode::Leaf(records) => {
                    return records.binary_search_by(|record| record.key().cmp(key)).ok().map(|at| &records[at]);
                }
                TreeNode::Branch { children, .. } => node = &children[child_for(children, key)].node,
            }
        }
    }

    /// Inserts `record` under its key and returns the previous one.
    pub(crate) fn insert(&mut self, record: Arc<Record>) -> Option<Arc<Record>> {
        let written = record.clone();
        self.replace(written.key(), |_| record).1
    }

    /// Inserts the record that `make` returns for the existing record of `key`. Returns the new and the previous one.
    pub(crate) fn replace(
        &mut self,
        key: &[u8],
        make: impl FnOnce(Option<&Record>) -> Arc<Record>,
    ) -> (Arc<Record>, Option<Arc<Record>>) {
        let (record, previous) = self.replace_node(key, make);
        self.digest += record.digest();
        self.bytes += record.weight() as u64;
        self.forget(previous.as_deref());
        (record, previous)
    }

    fn forget(&mut self, record: Option<&Record>) {
        if let Some(record) = record {
            self.digest -= record.digest();
            self.bytes -= record.weight() as u64;
        }
    }

    fn replace_node(
        &mut self,
        key: &[u8],
        make: impl FnOnce(Option<&Record>) -> Arc<Record>,
    ) -> (Arc<Record>, Option<Arc<Record>>) {
        let Some(root) = &mut self.root else {
            let record = make(None);
            self.root = Some(Arc::new(TreeNode::Leaf(vec![record.clone()])));
            return (record, None);
        };
        let InsertOutcome { record, previous, split } = Arc::make_mut(root).replace(key, make);
        if let Some(right) = split {
            let length = root.len() + right.node.len();
            let left = TreeChild { from: Bytes::new(), node: root.clone() };
            *root = Arc::new(TreeNode::Branch { length, children: vec![left, right] });
        }
        (record, previous)
    }

    /// Removes and returns the key's record.
    pub(crate) fn remove(&mut self, key: &[u8]) -> Option<Arc<Record>> {
        // If the key is missing, the path must not be copied.
        self.get(key)?;
        let root = self.root.as_mut()?;
        let removed = Arc::make_mut(root).remove(key);
        if root.len() == 0 {
            self.root = None;
        } else if let TreeNode::Branch { children, .. } = &**root
            && children.len() == 1
        {
            let only = children[0].node.clone();
            *root = only;
        }
        self.forget(removed.as_deref());
        removed
    }

    /// Number of keys smaller than `key`.
    pub(crate) fn rank(&self, key: &[u8]) -> usize {
        let Some(mut node) = self.root.as_deref() else { return 0 };
        let mut before = 0;
        loop {
            match node {
                TreeNode::Leaf(records) => return before + records.partition_point(|record| record.key() < key),
                TreeNode::Branch { children, .. } => {
                    let at = child_for(children, key);
                    before += children[..at].iter().map(|child| child.node.len()).sum::<usize>();
                    node = &children[at].node;
                }
            }
        }
    }

    /// All records from the first key that is not smaller than `start`, in order.
    pub(crate) fn iter_from(&self, start: &[u8]) -> Iter {
        let mut iter = Iter { stack: Vec::new(), leaf: None };
        let Some(mut node) = self.root.as_ref() else { return iter };
        loop {
            match &**node {
                TreeNode::Leaf(records) => {
                    let at = records.partition_point(|record| record.key() < start);
                    iter.leaf = Some((node.clone(), at));
                    return iter;
                }
                TreeNode::Branch { children, .. } => {
                    let at = child_for(children, start);
                    iter.stack.push((node.clone(), at + 1));
                    node = &children[at].node;
                }
            }
        }
    }
}

/// The child whose range contains `key`: the last one that starts at or before it.
fn child_for(children: &[TreeChild], key: &[u8]) -> usize {
    children.partition_point(|child| &*child.from <= key).saturating_sub(1)
}

impl TreeChild {
    fn leaf(records: Vec<Arc<Record>>) -> Self {
        // The record's key is copied because the separator may outlive the record.
        Self { from: Bytes::copy_from_slice(records[0].key()), node: Arc::new(TreeNode::Leaf(records)) }
    }
}

impl TreeNode {
    fn len(&self) -> usize {
        match self {
            Self::Leaf(records) => records.len(),
            Self::Branch { length, .. } => *length,
        }
    }

    fn replace(&mut self, key: &[u8], make: impl FnOnce(Option<&Record>) -> Arc<Record>) -> InsertOutcome {
        match self {
            Self::Leaf(records) => match records.binary_search_by(|probe| probe.key().cmp(key)) {
                Ok(at) => {
                    let record = make(Some(&records[at]));
                    let previous = std::mem::replace(&mut records[at], record.clone());
                    InsertOutcome { record, previous: Some(previous), split: None }
                }
                Err(at) => {
                    let record = make(None);
                    records.insert(at, record.clone());
                    InsertOutcome { record, previous: None, split: split(records, at).map(TreeChild::leaf) }
                }
            },
            Self::Branch { length, children } => {
                let at = child_for(children, key);
                let mut replaced = Arc::make_mut(&mut children[at].node).replace(key, make);
                *length += usize::from(replaced.previous.is_none());
                let Some(new_child) = replaced.split.take() else { return replaced };
                children.insert(at + 1, new_child);
                replaced.split = split(children, at + 1).map(|right| {
                    let moved = right.iter().map(|child| child.node.len()).sum();
                    *length -= moved;
                    TreeChild {
                        from: right[0].from.clone(),
                        node: Arc::new(Self::Branch { length: moved, children: right }),
                    }
                });
                replaced
            }
        }
    }

    /// Removes an existing key. May leave the node empty.
    fn remove(&mut self, key: &[u8]) -> Option<Arc<Record>> {
        match self {
            Self::Leaf(records) => {
                let at = records.binary_search_by(|record| record.key().cmp(key)).ok()?;
                Some(records.remove(at))
            }
            Self::Branch { length, children } => {
                let at = child_for(children, key);
                let removed = Arc::make_mut(&mut children[at].node).remove(key)?;
                *length -= 1;
                if children[at].node.len() == 0 {
                    children.remove(at);
                } else {
                    merge_around(children, at);
                }
                Some(removed)
            }
        }
    }

    fn width(&self) -> usize {
        match self {
            Self::Leaf(records) => records.len(),
            Self::Branch { children, .. } => children.len(),
        }
    }
}

/// Splits an overfull node. If keys arrive in ascending order, nodes are filled completely instead of half.
fn split<T>(items: &mut Vec<T>, inserted_at: usize) -> Option<Vec<T>> {
    if items.len() <= WIDTH {
        return None;
    }
    let at = if inserted_at + 1 == items.len() { items.len() - 1 } else { items.len() / 2 };
    let mut right = Vec::with_capacity(WIDTH + 1);
    right.extend(items.drain(at..));
    Some(right)
}

/// Merges a small child with a neighbour if both fit into one node with room to spare.
fn merge_around(children: &mut Vec<TreeChild>, at: usize) {
    if children[at].node.width() > WIDTH / 4 || children.len() < 2 {
        return;
    }
    let left = if at + 1 < children.len() { at } else { at - 1 };
    if children[left].node.width() + children[left + 1].node.width() > WIDTH * 3 / 4 {
        return;
    }
    let TreeChild { from, node } = children.remove(left + 1);
    match (Arc::make_mut(&mut children[left].node), &*node) {
        (TreeNode::Leaf(records), TreeNode::Leaf(more)) => records.extend(more.iter().cloned()),
        (TreeNode::Branch { length, children }, TreeNode::Branch { length: more_length, children: more }) => {
            *length += more_length;
            let joint = children.len();
            children.extend(more.iter().cloned());
            // It is no longer a first child, so from now on its separator must be right.
            children[joint].from = from;
        }
        // Siblings have the same height.
        _ => unreachable!("siblings of different height"),
    }
}

/// Remains of maps that are no longer used. Freeing a large map at once would delay the caller.
#[derive(Default)]
pub(crate) struct RetiredNodes(Vec<Arc<TreeNode>>);

impl RetiredNodes {
    pub(crate) fn add(&mut self, map: RecordMap) {
        self.0.extend(map.root);
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Frees at most `nodes_max` nodes, with up to [`WIDTH`] records per leaf. Returns how many it freed.
    pub(crate) fn free(&mut self, nodes_max: usize) -> usize {
        for freed in 0..nodes_max {
            let Some(node) = self.0.pop() else { return freed };
            // Nodes shared with another map are left alone.
            if let Some(TreeNode::Branch { children, .. }) = Arc::into_inner(node) {
                self.0.extend(children.into_iter().map(|child| child.node));
            }
        }
        nodes_max
    }
}

/// Owns the nodes that it visits, so it may outlive the map.
pub(crate) struct Iter {
    /// Branches above the leaf, each with the next child to visit.
    stack: Vec<(Arc<TreeNode>, usize)>,
    leaf: Option<(Arc<TreeNode>, usize)>,
}

impl Iter {
    fn descend(&mut self, mut node: Arc<TreeNode>) {
        loop {
            let next = match &*node {
                TreeNode::Leaf(_) => {
                    self.leaf = Some((node, 0));
                    return;
                }
                TreeNode::Branch { children, .. } => children[0].node.clone(),
            };
            self.stack.push((node, 1));
            node = next;
        }
    }
}

impl Iterator for Iter {
    type Item = Arc<Record>;

    fn next(&mut self) -> Option<Arc<Record>> {
        loop {
            if let Some((leaf, at)) = &mut self.leaf
                && let TreeNode::Leaf(records) = &**leaf
                && let Some(record) = records.get(*at)
            {
                *at += 1;
                return Some(record.clone());
            }
            self.leaf = None;
            let (branch, at) = self.stack.last_mut()?;
            let TreeNode::Branch { children, .. } = &**branch else { return None };
            match children.get(*at).cloned() {
                Some(child) => {
                    *at += 1;
                    self.descend(child.node);
                }
                None => {
                    self.stack.pop();
                }
            }
        }
    }
}

#[cfg(test)]
#[path = "map_tests.rs"]
mod tests;
