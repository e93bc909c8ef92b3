//! Keeps equal values only once: the many pods of a controller have the same specs, labels and owners.

use std::borrow::Borrow;
use std::collections::HashMap;
use std::hash::{DefaultHasher, Hasher as _};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

const SWEEP_MIN: usize = 1024;

/// The values in use.
pub struct Interner<T: ?Sized>(Mutex<InternedValues<T>>);

struct InternedValues<T: ?Sized> {
    by_hash: HashMap<u64, Vec<Weak<T>>>,
    /// The number of hashes that triggers the next removal of unused values.
    sweep_at: usize,
}

impl<T: ?Sized> Default for Interner<T> {
    fn default() -> Self {
        Self(Mutex::new(InternedValues { by_hash: HashMap::new(), sweep_at: SWEEP_MIN }))
    }
}

impl<T: PartialEq + ?Sized> Interner<T> {
    /// Returns the shared copy of `value`. `hash` may leave out parts that rarely differ.
    pub fn get<V: Borrow<T> + Into<Arc<T>>>(&self, value: V, hash: impl FnOnce(&T, &mut DefaultHasher)) -> Arc<T> {
        let mut hasher = DefaultHasher::new();
        hash(value.borrow(), &mut hasher);
        let mut known = self.0.lock();
        if known.by_hash.len() >= known.sweep_at {
            known.by_hash.retain(|_, list| list.iter().any(|weak| weak.strong_count() > 0));
            known.sweep_at = (known.by_hash.len() * 2).max(SWEEP_MIN);
        }
        let list = known.by_hash.entry(hasher.finish()).or_default();
        list.retain(|weak| weak.strong_count() > 0);
        if let Some(shared) = list.iter().filter_map(Weak::upgrade).find(|shared| **shared == *value.borrow()) {
            return shared;
        }
        let value = value.into();
        list.push(Arc::downgrade(&value));
        value
    }
}

#[cfg(test)]
mod tests {
    use std::hash::Hash as _;

    use super::*;

    #[test]
    fn equal_values_are_stored_once() {
        let shared = Interner::<[String]>::default();
        let get = |text: &str| shared.get(vec![text.to_owned()], |value, hasher| value.hash(hasher));
        let first = get("a");
        let second = get("a");
        let other = get("b");
        assert!(Arc::ptr_eq(&first, &second));
        assert_eq!((&*first, &*other), (&["a".to_owned()][..], &["b".to_owned()][..]));
        // Different values with the same hash stay apart.
        let alike = |text: &str| shared.get(vec![text.to_owned()], |_, _| {});
        assert_ne!(alike("a"), alike("b"));
    }

    #[test]
    fn unused_values_are_forgotten() {
        let shared = Interner::<str>::default();
        for number in 0..10 * SWEEP_MIN {
            shared.get(number.to_string(), |value, hasher| value.hash(hasher));
        }
        assert!(shared.0.lock().by_hash.len() <= SWEEP_MIN);
    }
}
