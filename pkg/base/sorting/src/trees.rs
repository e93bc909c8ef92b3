//! B-trees from iterators, by insertion.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

/// `collect()` for B-trees.
pub trait CollectTree: Iterator + Sized {
    /// Of entries with equal keys, the last value stays.
    fn collect_tree<C: Tree<Self::Item>>(self) -> C {
        C::from_items(self)
    }
}

impl<I: Iterator> CollectTree for I {}

/// What [`CollectTree`] makes: a B-tree, or one in a `Result` or an `Option`, which stops at the first failure.
pub trait Tree<T> {
    fn from_items(items: impl Iterator<Item = T>) -> Self;
}

impl<K: Ord, V> Tree<(K, V)> for BTreeMap<K, V> {
    fn from_items(items: impl Iterator<Item = (K, V)>) -> Self {
        let mut tree = Self::new();
        for (key, value) in items {
            tree.insert(key, value);
        }
        tree
    }
}

impl<T: Ord> Tree<T> for BTreeSet<T> {
    fn from_items(items: impl Iterator<Item = T>) -> Self {
        let mut tree = Self::new();
        for item in items {
            tree.insert(item);
        }
        tree
    }
}

impl Tree<(String, Value)> for Map<String, Value> {
    fn from_items(items: impl Iterator<Item = (String, Value)>) -> Self {
        let mut tree = Self::new();
        for (key, value) in items {
            tree.insert(key, value);
        }
        tree
    }
}

impl<T, E, C: Tree<T>> Tree<Result<T, E>> for Result<C, E> {
    fn from_items(items: impl Iterator<Item = Result<T, E>>) -> Self {
        let mut failure = None;
        let tree = C::from_items(items.map_while(|item| item.map_err(|error| failure = Some(error)).ok()));
        failure.map_or(Ok(tree), Err)
    }
}

impl<T, C: Tree<T>> Tree<Option<T>> for Option<C> {
    fn from_items(items: impl Iterator<Item = Option<T>>) -> Self {
        Result::<C, ()>::from_items(items.map(|item| item.ok_or(()))).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_value_of_a_key_stays() {
        let entries = [(2, 'a'), (1, 'b'), (2, 'c')];
        assert_eq!(entries.into_iter().collect_tree::<BTreeMap<_, _>>(), BTreeMap::from(entries));
    }

    #[test]
    fn the_first_failure_ends_the_tree() {
        let collect = |items: [Result<u8, u8>; 3]| items.into_iter().collect_tree::<Result<BTreeSet<_>, _>>();
        assert_eq!(collect([Ok(2), Ok(1), Ok(2)]), Ok(BTreeSet::from([1, 2])));
        assert_eq!(collect([Ok(1), Err(2), Err(3)]), Err(2));
    }
}
