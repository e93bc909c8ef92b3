//! The objects of one namespace, or with one value in an index.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use compact_str::CompactString;

use crate::cached::ErasedObject;

type SharedObject = Arc<dyn ErasedObject>;

/// What tells the objects of a set apart.
pub(super) trait SetKey: Eq + Hash {
    fn of(object: &SharedObject) -> Self;
}

/// The name.
impl SetKey for CompactString {
    fn of(object: &SharedObject) -> Self {
        object.object_name().into()
    }
}

/// The address in memory, which is smaller and faster than the namespace and name.
impl SetKey for usize {
    fn of(object: &SharedObject) -> Self {
        Arc::as_ptr(object).addr()
    }
}

/// Most sets have a single object, and a hash table for each would take more memory than the objects do.
#[derive(Default)]
pub(super) enum ObjectSet<K> {
    #[default]
    Empty,
    One(SharedObject),
    #[allow(clippy::box_collection)] // The box halves the size of the other variants.
    Many(Box<HashMap<K, SharedObject>>),
}

impl<K: SetKey> ObjectSet<K> {
    /// Returns the object that had the same key.
    pub fn insert(&mut self, new: SharedObject) -> Option<SharedObject> {
        let key = K::of(&new);
        match self {
            Self::Empty => *self = Self::One(new),
            Self::One(old) if K::of(old) == key => return Some(std::mem::replace(old, new)),
            Self::One(other) => *self = Self::Many(Box::new([(K::of(other), other.clone()), (key, new)].into())),
            Self::Many(objects) => return objects.insert(key, new),
        }
        None
    }

    pub fn remove(&mut self, key: &K) -> Option<SharedObject> {
        match self {
            Self::One(old) if K::of(old) == *key => {
                let old = old.clone();
                *self = Self::Empty;
                Some(old)
            }
            Self::Empty | Self::One(_) => None,
            Self::Many(objects) => objects.remove(key),
        }
    }

    pub fn len(&self) -> usize {
        match self {
            Self::Empty => 0,
            Self::One(_) => 1,
            Self::Many(objects) => objects.len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn iter(&self) -> impl Iterator<Item = &SharedObject> {
        let (one, many) = match self {
            Self::Empty => (None, None),
            Self::One(object) => (Some(object), None),
            Self::Many(objects) => (None, Some(objects.values())),
        };
        one.into_iter().chain(many.into_iter().flatten())
    }
}

impl ObjectSet<CompactString> {
    pub fn get(&self, name: &str) -> Option<&SharedObject> {
        match self {
            Self::Empty => None,
            Self::One(object) => (object.object_name() == name).then_some(object),
            Self::Many(objects) => objects.get(name),
        }
    }
}
