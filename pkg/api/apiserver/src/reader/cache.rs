//! A cache of decoded objects that admission reads with nearly every write.

use std::collections::HashMap;
use std::sync::Arc;

use apimachinery::GroupResource;
use futures::{FutureExt as _, StreamExt as _};
use model::Resource;
use parking_lot::Mutex;
use registry::{Registry, StoredObject, Watch, WatchEvent, WatchQuery};
use serde_json::Value;

/// Group and plural of the cached kinds, which have few objects and rarely change.
const KINDS: [(&str, &str); 14] = [
    ("", "namespaces"),
    ("", "limitranges"),
    ("", "serviceaccounts"),
    ("", "resourcequotas"),
    ("scheduling.k8s.io", "priorityclasses"),
    ("node.k8s.io", "runtimeclasses"),
    ("storage.k8s.io", "storageclasses"),
    ("networking.k8s.io", "ingressclasses"),
    (ADMISSION, "mutatingadmissionpolicies"),
    (ADMISSION, "mutatingadmissionpolicybindings"),
    (ADMISSION, "mutatingwebhookconfigurations"),
    (ADMISSION, "validatingadmissionpolicies"),
    (ADMISSION, "validatingadmissionpolicybindings"),
    (ADMISSION, "validatingwebhookconfigurations"),
];

const ADMISSION: &str = "admissionregistration.k8s.io";

/// The limit per kind, in stored bytes, and again for each cached list.
const BYTES_MAX: usize = 4 << 20;
const ANSWER_BYTES: usize = 256;

/// The cached kinds.
pub struct AdmissionCache(Vec<KindCache>);

/// The cache of one kind.
pub struct KindCache {
    resource: Arc<Resource>,
    answers: Mutex<CachedReads>,
}

/// The store queues every change for its watches before it becomes readable. The watch is polled before each read, so
/// an entry is current until the watch reports a change.
#[derive(Default)]
struct CachedReads {
    watch: Option<Watch>,
    /// By namespace. The empty name holds cluster-scoped objects, and lists of all namespaces.
    places: HashMap<String, CachedObjects>,
    bytes: usize,
}

#[derive(Default)]
struct CachedObjects {
    objects: HashMap<String, Arc<Value>>,
    list: Option<Vec<Arc<Value>>>,
}

impl AdmissionCache {
    pub fn new(registry: &Registry) -> Self {
        let rows = KINDS.iter().filter_map(|(group, plural)| registry.built_in().newest(group, plural));
        Self(rows.map(|found| KindCache { resource: found.resource.clone(), answers: Mutex::default() }).collect())
    }

    pub fn of(&self, resource: &GroupResource) -> Option<&KindCache> {
        self.0.iter().find(|kind| kind.resource.plural == resource.resource && kind.resource.group == resource.group)
    }
}

impl KindCache {
    /// The current state of an object.
    pub fn get(&self, registry: &Registry, namespace: &str, name: &str) -> Option<Arc<Value>> {
        let namespace = self.place_of(namespace);
        let mut answers = self.answers.lock();
        answers.forget_changed(registry, &self.resource);
        if let Some(object) = answers.places.get(namespace).and_then(|place| place.objects.get(name)) {
            return Some(object.clone());
        }
        let stored = registry.get(&self.resource, namespace, name).ok()?;
        let object = Arc::new(stored.decode());
        answers.place(namespace, &[stored]).objects.insert(name.to_owned(), object.clone());
        Some(object)
    }

    /// The current state of all objects in a namespace, or everywhere if that is empty.
    pub fn list(&self, registry: &Registry, namespace: &str) -> Vec<Arc<Value>> {
        let namespace = self.place_of(namespace);
        let mut answers = self.answers.lock();
        answers.forget_changed(registry, &self.resource);
        if let Some(list) = answers.places.get(namespace).and_then(|place| place.list.as_ref()) {
            return list.clone();
        }
        let stored = registry.read_all(self.resource.group, self.resource.plural, namespace);
        let list: Vec<_> = stored.iter().map(|one| Arc::new(one.decode())).collect();
        answers.place(namespace, &stored).list = Some(list.clone());
        list
    }

    fn place_of<'a>(&self, namespace: &'a str) -> &'a str {
        if self.resource.namespaced { namespace } else { "" }
    }
}

impl CachedReads {
    /// Removes outdated entries. The caller holds the lock, so that no other reader can consume an event first.
    fn forget_changed(&mut self, registry: &Registry, resource: &Arc<Resource>) {
        while let Some(watch) = &mut self.watch {
            match watch.next().now_or_never() {
                None => return,
                Some(Some(Ok(WatchEvent::Change { object, .. }))) => {
                    self.places.remove(registry::split_key(resource, object.key()).0);
                    self.places.remove("");
                }
                Some(Some(Ok(WatchEvent::Bookmark { .. }))) => {}
                // The watch fell behind, or the state was replaced.
                Some(Some(Err(_)) | None) => self.watch = None,
            }
        }
        self.clear();
        let query = WatchQuery { resource_version: registry.revision().to_string(), ..WatchQuery::default() };
        self.watch = registry.watch(resource, None, query).ok();
    }

    /// The place to cache a result computed from `read`.
    fn place(&mut self, namespace: &str, read: &[StoredObject]) -> &mut CachedObjects {
        if self.bytes >= BYTES_MAX {
            // Rare, and entries in use are soon back.
            self.clear();
        }
        self.bytes += ANSWER_BYTES + read.iter().map(|one| one.body().len()).sum::<usize>();
        self.places.entry(namespace.to_owned()).or_default()
    }

    fn clear(&mut self) {
        self.places.clear();
        self.bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use apimachinery::UserInfo;
    use apimachinery::meta::ObjectExt as _;
    use registry::{DeleteOptions, NoAdmission, Options, ServiceOptions, WriteCall};
    use serde_json::json;

    use super::*;

    /// A registry with its cache.
    struct World {
        registry: Arc<Registry>,
        kept: AdmissionCache,
        user: UserInfo,
        _dir: tempfile::TempDir,
    }

    impl World {
        async fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let storage = storage::Storage::open(storage::Config::new(dir.path())).await.unwrap();
            let options = Options { storage, resources: apis::resources(), services: ServiceOptions::default() };
            let registry = Registry::new(options).unwrap();
            Self { kept: AdmissionCache::new(&registry), registry, user: UserInfo::new("admin", []), _dir: dir }
        }

        fn call<'a>(&'a self, plural: &str, namespace: &'a str, name: &'a str) -> WriteCall<'a> {
            let found = self.registry.built_in().newest("", plural).unwrap();
            WriteCall {
                resource: found.resource,
                version: found.version,
                subresource: "",
                namespace,
                name,
                user: &self.user,
                field_manager: "test",
                stated: Default::default(),
                dry_run: false,
                admission: &NoAdmission,
                warnings: std::sync::Mutex::default(),
            }
        }

        async fn create(&self, plural: &str, kind: &str, namespace: &str, name: &str) {
            let object =
                json!({ "apiVersion": "v1", "kind": kind, "metadata": { "name": name }, "spec": { "limits": [] } });
            self.registry.create(&self.call(plural, namespace, ""), object).await.unwrap();
        }

        async fn delete(&self, plural: &str, namespace: &str, name: &str) {
            self.registry.delete(&self.call(plural, namespace, name), &DeleteOptions::default()).await.unwrap();
        }

        fn kind(&self, plural: &str) -> &KindCache {
            self.kept.of(&GroupResource::new("", plural)).unwrap()
        }

        fn names(&self, plural: &str, namespace: &str) -> Vec<String> {
            let list = self.kind(plural).list(&self.registry, namespace);
            list.iter().map(|object| object.name().to_owned()).collect()
        }
    }

    #[tokio::test]
    async fn reads_see_every_earlier_write() {
        let world = World::new().await;
        for round in 0..3 {
            assert_eq!(world.names("limitranges", "a"), Vec::<String>::new(), "round {round}");
            world.create("limitranges", "LimitRange", "a", "x").await;
            assert_eq!(world.names("limitranges", "a"), ["x"]);
            world.create("limitranges", "LimitRange", "b", "y").await;
            assert_eq!(world.names("limitranges", "b"), ["y"]);
            assert_eq!(world.names("limitranges", ""), ["x", "y"]);
            world.delete("limitranges", "a", "x").await;
            assert_eq!(world.names("limitranges", ""), ["y"]);
            world.delete("limitranges", "b", "y").await;
            assert_eq!(world.names("limitranges", "b"), Vec::<String>::new());
        }
    }

    #[tokio::test]
    async fn unchanged_objects_are_decoded_once() {
        let world = World::new().await;
        world.create("serviceaccounts", "ServiceAccount", "a", "default").await;
        world.create("serviceaccounts", "ServiceAccount", "b", "default").await;
        let read = |namespace| world.kind("serviceaccounts").get(&world.registry, namespace, "default").unwrap();
        let a = read("a");
        let b = read("b");
        world.create("serviceaccounts", "ServiceAccount", "a", "other").await;
        assert!(Arc::ptr_eq(&b, &read("b")), "other namespaces are not affected");
        assert_eq!(a, read("a"));
        world.delete("serviceaccounts", "b", "default").await;
        assert!(world.kind("serviceaccounts").get(&world.registry, "b", "default").is_none());
    }

    #[tokio::test]
    async fn a_watch_that_fell_behind_is_restarted() {
        let world = World::new().await;
        world.create("namespaces", "Namespace", "", "a").await;
        let read = || world.kind("namespaces").get(&world.registry, "", "a").unwrap();
        let first = read();
        world.kind("namespaces").answers.lock().watch = None;
        assert!(!Arc::ptr_eq(&first, &read()), "changes in the meantime may have been missed");
        let second = read();
        assert!(Arc::ptr_eq(&second, &read()));
    }

    #[tokio::test]
    async fn the_cache_is_limited() {
        let world = World::new().await;
        world.create("namespaces", "Namespace", "", "a").await;
        let read = || world.kind("namespaces").get(&world.registry, "", "a").unwrap();
        let first = read();
        world.kind("namespaces").answers.lock().bytes = BYTES_MAX;
        assert!(world.kind("namespaces").get(&world.registry, "", "b").is_none());
        assert!(Arc::ptr_eq(&first, &read()), "missing objects take no space");
        assert!(world.names("namespaces", "").contains(&"a".to_owned()));
        assert!(!Arc::ptr_eq(&first, &read()));
    }
}
