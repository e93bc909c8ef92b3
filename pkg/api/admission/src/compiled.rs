//! Compiled forms of cluster-scoped objects, cached per version of the object.

use std::collections::HashMap;
use std::sync::Arc;

use apimachinery::meta::ObjectExt as _;
use parking_lot::Mutex;
use serde_json::Value;

/// A cache of compiled objects. [`crate::ObjectReader::list`] returns the same `Arc`s until an object changes, so comparing
/// addresses is enough to see that nothing did. After a change it may return new `Arc`s for the unchanged objects too;
/// these are matched by content.
pub struct CompiledCache<T> {
    make: fn(&Value) -> T,
    kept: Mutex<CompiledEntries<T>>,
}

struct CompiledEntries<T> {
    listed: Vec<Arc<Value>>,
    made: Arc<Vec<Arc<T>>>,
}

impl<T> CompiledCache<T> {
    pub fn new(make: fn(&Value) -> T) -> Self {
        Self { make, kept: Mutex::new(CompiledEntries { listed: Vec::new(), made: Arc::default() }) }
    }

    /// Returns the compiled form of each listed object, in the same order.
    pub fn of(&self, listed: Vec<Arc<Value>>) -> Arc<Vec<Arc<T>>> {
        let mut kept = self.kept.lock();
        let is_same = kept.listed.len() == listed.len()
            && kept.listed.iter().zip(&listed).all(|(known, object)| Arc::ptr_eq(known, object));
        if !is_same {
            let known: HashMap<&str, (&Arc<Value>, &Arc<T>)> =
                kept.listed.iter().zip(&*kept.made).map(|(object, made)| (object.name(), (object, made))).collect();
            let one = |object: &Arc<Value>| match known.get(object.name()) {
                Some((known, made)) if *known == object => Arc::clone(made),
                _ => Arc::new((self.make)(object)),
            };
            let made = Arc::new(listed.iter().map(one).collect());
            *kept = CompiledEntries { listed, made };
        }
        Arc::clone(&kept.made)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_changed_objects_are_compiled_again() {
        let compiled = CompiledCache::new(Value::clone);
        let object = |name: &str, of: i32| Arc::new(json!({ "metadata": { "name": name }, "of": of }));
        let first = compiled.of(vec![object("a", 1), object("b", 1)]);
        let listed = vec![object("a", 1), object("b", 2), object("c", 1)];
        let second = compiled.of(listed.clone());
        assert!(Arc::ptr_eq(&first[0], &second[0]) && !Arc::ptr_eq(&first[1], &second[1]));
        assert_eq!(second.iter().map(|made| made["of"].as_i64()).collect::<Vec<_>>(), [Some(1), Some(2), Some(1)]);
        assert!(Arc::ptr_eq(&second, &compiled.of(listed)));
        assert!(compiled.of(Vec::new()).is_empty());
    }
}
