//! The objects of a cache and their indices.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Weak};

use compact_str::CompactString;

use super::AnyChange;
use super::handler::WeakHandler;
use super::object_set::{ObjectSet, SetKey as _};
use super::subscription::PendingChanges;
use crate::cached::{ErasedObject, ObjectKey};

/// Returns the values of an object in an index.
pub(super) type Extract = Box<dyn Fn(&dyn ErasedObject) -> Vec<CompactString> + Send + Sync>;

pub(super) struct IndexEntries {
    name: &'static str,
    extract: Extract,
    /// The objects with each value.
    pub entries: HashMap<CompactString, ObjectSet<usize>>,
}

impl IndexEntries {
    fn change(&mut self, old: Option<&Arc<dyn ErasedObject>>, new: Option<&Arc<dyn ErasedObject>>) {
        let after = new.map(|new| (self.extract)(&**new)).unwrap_or_default();
        if let Some(old) = old {
            for value in (self.extract)(&**old) {
                let Some(objects) = self.entries.get_mut(&value) else { continue };
                objects.remove(&usize::of(old));
                if objects.is_empty() && !after.contains(&value) {
                    self.entries.remove(&value);
                }
            }
        }
        let Some(new) = new else { return };
        for value in after {
            self.entries.entry(value).or_default().insert(new.clone());
        }
    }
}

#[derive(Default)]
pub(super) struct StoreState {
    pub objects: HashMap<CompactString, ObjectSet<CompactString>>,
    pub indices: Vec<IndexEntries>,
    pub subscribers: Vec<Weak<PendingChanges>>,
    /// New handlers that have not received the contents yet.
    pub arrived: VecDeque<Weak<WeakHandler>>,
    pub len: usize,
}

impl StoreState {
    /// Returns the position of an index and creates it if there is none with this name.
    pub fn index(&mut self, name: &'static str, extract: Extract) -> usize {
        self.indices.iter().position(|index| index.name == name).unwrap_or_else(|| {
            let mut index = IndexEntries { name, extract, entries: HashMap::new() };
            for object in self.all() {
                index.change(None, Some(object));
            }
            self.indices.push(index);
            self.indices.len() - 1
        })
    }

    pub fn get(&self, key: &ObjectKey) -> Option<&Arc<dyn ErasedObject>> {
        self.objects.get(&key.namespace)?.get(&key.name)
    }

    pub fn put(&mut self, key: ObjectKey, new: Arc<dyn ErasedObject>) -> AnyChange {
        let namespace = self.objects.entry(key.namespace.clone()).or_default();
        let old = namespace.insert(new.clone());
        self.len += usize::from(old.is_none());
        for index in &mut self.indices {
            index.change(old.as_ref(), Some(&new));
        }
        self.published(AnyChange { key, old, new: Some(new) })
    }

    /// `last` is the object's state at its deletion, which subscribers get instead of an older one.
    pub fn remove(&mut self, key: ObjectKey, last: Option<Arc<dyn ErasedObject>>) -> Option<AnyChange> {
        let namespace = self.objects.get_mut(&key.namespace)?;
        let old = namespace.remove(&key.name)?;
        if namespace.is_empty() {
            self.objects.remove(&key.namespace);
        }
        self.len -= 1;
        for index in &mut self.indices {
            index.change(Some(&old), None);
        }
        Some(self.published(AnyChange { key, old: last.or(Some(old)), new: None }))
    }

    /// Queues the change for subscribers and returns it for the handlers, which are called without the lock.
    fn published(&mut self, change: AnyChange) -> AnyChange {
        self.subscribers.retain(|subscriber| match subscriber.upgrade() {
            Some(pending) => {
                pending.push(change.clone());
                true
            }
            None => false,
        });
        change
    }

    pub fn all(&self) -> impl Iterator<Item = &Arc<dyn ErasedObject>> {
        self.objects.values().flat_map(ObjectSet::iter)
    }
}
