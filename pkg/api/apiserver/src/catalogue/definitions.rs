//! The kinds that CustomResourceDefinitions define.
//!
//! Clients see changes without delay: a request for a kind that is not built in first applies all pending events of the
//! watch. `controllers::definitions` does the slow part: conditions, and the deletion of a definition's objects.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use apimachinery::watch::EventType;
use customresources::WebhookConverter;
use futures::{FutureExt as _, StreamExt as _};
use model::{Resource, ResourceCatalogue};
use parking_lot::Mutex;
use registry::{ListQuery, Registry, StoredObject, Watch, WatchEvent, WatchQuery};
use serde_json::Value;

/// Group and plural of definitions.
pub const DEFINITIONS: (&str, &str) = ("apiextensions.k8s.io", "customresourcedefinitions");

/// The definitions that this server knows.
pub struct CrdCache(Mutex<CrdCacheState>);

struct CrdCacheState {
    converter: Arc<dyn WebhookConverter>,
    watch: Option<Watch>,
    /// By name of the definition.
    kinds: BTreeMap<String, CrdEntry>,
}

/// A definition. The whole object is only kept in its stored form, which the store holds anyway.
#[derive(Clone)]
pub struct StoredCrd {
    pub stored: StoredObject,
    /// See [`apiextensions::outline()`].
    pub outline: Arc<Value>,
}

/// A definition, and its resource if it is established.
struct CrdEntry {
    definition: StoredCrd,
    resource: Option<Arc<Resource>>,
}

impl CrdCache {
    pub fn new(converter: Arc<dyn WebhookConverter>) -> Self {
        Self(Mutex::new(CrdCacheState { converter, watch: None, kinds: BTreeMap::new() }))
    }

    /// The catalogue, including every change that was written before this call.
    pub fn catalogue(&self, registry: &Registry) -> Arc<ResourceCatalogue> {
        let mut known = self.0.lock();
        if known.follow(registry) {
            registry.serve_custom(known.kinds.values().filter_map(|kind| kind.resource.clone()));
        }
        registry.catalogue()
    }

    /// The definitions of all served kinds.
    pub fn served(&self) -> Vec<StoredCrd> {
        let known = self.0.lock();
        known.kinds.values().filter(|kind| kind.resource.is_some()).map(|kind| kind.definition.clone()).collect()
    }

    pub fn names(&self) -> BTreeSet<String> {
        self.0.lock().kinds.keys().cloned().collect()
    }

    /// The outlines of the definitions in the same group as the one with this name, by name.
    pub fn outlines_beside(&self, name: &str) -> BTreeMap<String, Arc<Value>> {
        let group = name.trim_start_matches(|letter| letter != '.');
        let known = self.0.lock();
        let is_beside = |name: &str| name.strip_suffix(group).is_some_and(|plural| !plural.contains('.'));
        let beside = known.kinds.iter().filter(|(name, _)| is_beside(name));
        beside.map(|(name, kind)| (name.clone(), kind.definition.outline.clone())).collect()
    }
}

impl CrdCacheState {
    /// Applies pending changes. Returns true if the served resources changed.
    fn follow(&mut self, registry: &Registry) -> bool {
        let mut changed = false;
        while let Some(watch) = &mut self.watch {
            match watch.next().now_or_never() {
                None => return changed,
                Some(Some(Ok(WatchEvent::Change { kind, object }))) => {
                    changed |= match kind {
                        EventType::Deleted => self.forget(name_of(&object)),
                        _ => self.put(object),
                    };
                }
                Some(Some(Ok(WatchEvent::Bookmark { .. }))) => {}
                // The watch fell behind, or the state was replaced.
                Some(Some(Err(_)) | None) => self.watch = None,
            }
        }
        self.load(registry) || changed
    }

    /// Reads all definitions and starts a new watch.
    fn load(&mut self, registry: &Registry) -> bool {
        let Some(definitions) = registry.built_in().resource(DEFINITIONS.0, DEFINITIONS.1) else { return false };
        let Ok(page) = registry.list(definitions, None, &ListQuery::default()) else { return false };
        let query = WatchQuery { resource_version: page.revision.to_string(), ..WatchQuery::default() };
        self.watch = registry.watch(definitions, None, query).ok();
        let there: HashSet<&str> = page.items.iter().map(name_of).collect();
        let gone: Vec<String> = self.kinds.keys().filter(|name| !there.contains(name.as_str())).cloned().collect();
        let forgotten = gone.iter().filter(|name| self.forget(name)).count();
        page.items.iter().filter(|stored| self.put((*stored).clone())).count() + forgotten > 0
    }

    fn forget(&mut self, name: &str) -> bool {
        self.kinds.remove(name).is_some_and(|kind| kind.resource.is_some())
    }

    /// Returns true if the served resources changed. If a definition still describes the same resource, that is kept
    /// and its watches continue.
    fn put(&mut self, stored: StoredObject) -> bool {
        let definition = stored.decode();
        let before = self.kinds.remove(name_of(&stored));
        let is_same = |before: &CrdEntry| customresources::defines_the_same(&before.definition.outline, &definition);
        let (resource, changed) = match before {
            Some(before) if is_same(&before) => (before.resource, false),
            before => {
                let resource = customresources::resource(&definition, &self.converter).map(Arc::new);
                let changed = resource.is_some() || before.is_some_and(|before| before.resource.is_some());
                (resource, changed)
            }
        };
        let name = name_of(&stored).to_owned();
        let outline = Arc::new(apiextensions::outline(definition));
        self.kinds.insert(name, CrdEntry { definition: StoredCrd { stored, outline }, resource });
        changed
    }
}

/// The name of a definition: the last part of its key.
pub fn name_of(stored: &StoredObject) -> &str {
    stored.key().rsplit('/').next().unwrap_or_default()
}
