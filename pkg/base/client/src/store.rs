//! The cache of an informer, with its indices, handlers and subscribers.

mod handler;
mod object_set;
mod state;
mod subscription;

use std::any::Any;
use std::collections::HashSet;
use std::marker::PhantomData;
use std::sync::{Arc, Weak};

use compact_str::CompactString;
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock, RwLockWriteGuard};
use tokio::sync::{Notify, watch};

pub use self::handler::Handler;
use self::handler::WeakHandler;
use self::object_set::ObjectSet;
use self::state::StoreState;
use self::subscription::PendingChanges;
pub use self::subscription::Subscription;
use crate::cached::{Cached, ErasedObject, ObjectKey, typed};
use crate::metrics;
use crate::reflector::ReflectorSink;

/// A change of one object. At least one of `old` and `new` is present. With both it is an update, which may hide a
/// deletion and re-creation (compare UIDs if that matters): a relist only shows what exists, and changes that a
/// [`Subscription`] has not read yet are merged.
pub struct ObjectChange<T: ?Sized> {
    pub key: ObjectKey,
    pub old: Option<Arc<T>>,
    pub new: Option<Arc<T>>,
}

impl<T: ?Sized> Clone for ObjectChange<T> {
    fn clone(&self) -> Self {
        Self { key: self.key.clone(), old: self.old.clone(), new: self.new.clone() }
    }
}

/// A change of an object of any kind.
pub(crate) type AnyChange = ObjectChange<dyn ErasedObject>;

impl AnyChange {
    fn addition(object: Arc<dyn ErasedObject>) -> Self {
        Self { key: object.key(), old: None, new: Some(object) }
    }

    pub(crate) fn typed<T: Cached>(self) -> ObjectChange<T> {
        ObjectChange { key: self.key, old: self.old.map(typed), new: self.new.map(typed) }
    }
}

impl<T> ObjectChange<T> {
    /// The newest known state: the current object, or its last state before the deletion.
    pub fn latest(&self) -> Option<&Arc<T>> {
        self.new.as_ref().or(self.old.as_ref())
    }
}

/// What the server has said about the collection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SyncProgress {
    Unknown,
    /// It does not know the kind, as an older version or without a definition.
    NotServed,
    Synced,
}

/// The contents with their handlers and subscribers, shared by the reflector's task and all handles.
pub(crate) struct StoreCore {
    resource: String,
    /// Gives a change its type, once for all handlers.
    typed: fn(&AnyChange) -> Box<dyn Any>,
    state: RwLock<StoreState>,
    /// Handlers that have received the contents. Only the reflector's task locks them, while it calls them.
    handlers: Mutex<Vec<Weak<WeakHandler>>>,
    /// Wakes the reflector's task for a new handler.
    arrival: Notify,
    progress: watch::Sender<SyncProgress>,
}

impl StoreCore {
    pub(crate) fn new(resource: String, typed: fn(&AnyChange) -> Box<dyn Any>) -> Self {
        let handlers = Mutex::default();
        let arrival = Notify::new();
        Self {
            resource,
            typed,
            state: RwLock::default(),
            handlers,
            arrival,
            progress: watch::Sender::new(SyncProgress::Unknown),
        }
    }

    pub(crate) fn synced(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.reached(|progress| progress == SyncProgress::Synced))
    }

    pub(crate) fn synced_if_served(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.reached(|progress| progress != SyncProgress::Unknown))
    }

    async fn reached(&self, is_enough: fn(SyncProgress) -> bool) {
        // This cannot fail, as `self` owns the sender.
        let _ = self.progress.subscribe().wait_for(|progress| is_enough(*progress)).await;
    }

    pub(crate) fn is_synced(&self) -> bool {
        *self.progress.borrow() == SyncProgress::Synced
    }

    /// Whether the server has listed the collection, or said that it does not know it.
    pub(crate) fn is_answered(&self) -> bool {
        *self.progress.borrow() != SyncProgress::Unknown
    }

    pub(crate) fn subscribe(&self) -> Arc<PendingChanges> {
        let pending = Arc::new(PendingChanges::default());
        let mut state = self.state.write();
        for object in state.all() {
            pending.push(AnyChange::addition(object.clone()));
        }
        state.subscribers.push(Arc::downgrade(&pending));
        pending
    }

    /// Registers a handler. It gets the contents before any change.
    pub(crate) fn register(&self, callee: &Arc<WeakHandler>) {
        self.state.write().arrived.push_back(Arc::downgrade(callee));
        self.arrival.notify_one();
    }

    /// Sends the contents to new handlers. Runs in the reflector's task, so that no event comes in between.
    pub(crate) async fn greet(&self) {
        loop {
            self.arrival.notified().await;
            while self.greet_one() {
                // Yields, as there may be many objects and, at startup, many handlers.
                tokio::task::yield_now().await;
            }
        }
    }

    fn get(&self, namespace: &str, name: &str) -> Option<Arc<dyn ErasedObject>> {
        self.state.read().objects.get(namespace)?.get(name).cloned()
    }

    fn greet_one(&self) -> bool {
        let mut state = self.state.write();
        let Some(arrived) = state.arrived.pop_front() else { return false };
        let contents: Vec<Arc<dyn ErasedObject>> = state.all().cloned().collect();
        drop(state);
        let tell = |callee: Arc<WeakHandler>| {
            contents.into_iter().all(|object| callee.call(&*(self.typed)(&AnyChange::addition(object))))
        };
        if arrived.upgrade().is_some_and(tell) {
            self.handlers.lock().push(arrived);
        }
        true
    }

    /// Locks the state for a change. Every handler has received the current contents.
    fn state_to_change(&self) -> RwLockWriteGuard<'_, StoreState> {
        loop {
            let state = self.state.write();
            if state.arrived.is_empty() {
                return state;
            }
            drop(state);
            self.greet_one();
        }
    }

    fn tell(&self, change: &AnyChange) {
        let mut handlers = self.handlers.lock();
        if handlers.is_empty() {
            return;
        }
        let change = (self.typed)(change);
        handlers.retain(|handler| handler.upgrade().is_some_and(|callee| callee.call(&*change)));
    }
}

impl StoreCore {
    fn replace(&self, objects: Vec<Arc<dyn ErasedObject>>) {
        let mut state = self.state_to_change();
        let mut gone: HashSet<ObjectKey> = state.all().map(|object| object.key()).collect();
        let mut changes = Vec::new();
        for object in objects {
            let key = object.key();
            gone.remove(&key);
            let same = state.get(&key).is_some_and(|old| old.revision() == object.revision());
            if !same {
                changes.push(state.put(key, object));
            }
        }
        changes.extend(gone.into_iter().filter_map(|key| state.remove(key, None)));
        drop(state);
        if self.is_synced() {
            metrics::relist_changes(&self.resource, changes.len() as u64);
        }
        for change in changes {
            self.tell(&change);
        }
        self.progress.send_replace(SyncProgress::Synced);
    }

    fn not_served(&self) {
        self.progress.send_if_modified(|progress| {
            let is_news = *progress == SyncProgress::Unknown;
            if is_news {
                *progress = SyncProgress::NotServed;
            }
            is_news
        });
    }

    fn upsert(&self, object: Arc<dyn ErasedObject>) {
        let change = self.state_to_change().put(object.key(), object);
        self.tell(&change);
    }

    fn delete(&self, object: Arc<dyn ErasedObject>) {
        let change = self.state_to_change().remove(object.key(), Some(object));
        if let Some(change) = change {
            self.tell(&change);
        }
    }
}

/// Puts objects of one type into a cache.
pub(crate) struct StoreFeeder(pub(crate) Arc<StoreCore>);

impl<T: Cached> ReflectorSink<T> for StoreFeeder {
    fn revision(object: &T) -> &str {
        object.resource_version()
    }

    fn trim(object: &mut T) {
        object.forget_owners();
    }

    fn replace(&mut self, objects: Vec<T>) {
        self.0.replace(objects.into_iter().map(kept).collect());
    }

    fn not_served(&mut self) {
        self.0.not_served();
    }

    fn upsert(&mut self, object: T) {
        self.0.upsert(kept(object));
    }

    fn delete(&mut self, object: T) {
        self.0.delete(kept(object));
    }
}

fn kept<T: Cached>(object: T) -> Arc<dyn ErasedObject> {
    object.into_shared()
}

/// A read handle to an informer's contents. Cheap to clone. The informer runs as long as one exists.
pub struct Store<T> {
    core: Arc<StoreCore>,
    _running: Arc<dyn Send + Sync>,
    kind: PhantomData<fn() -> T>,
}

impl<T> Clone for Store<T> {
    fn clone(&self) -> Self {
        Self { core: self.core.clone(), _running: self._running.clone(), kind: PhantomData }
    }
}

impl<T: Cached> Store<T> {
    pub(crate) fn new(core: Arc<StoreCore>, running: Arc<dyn Send + Sync>) -> Self {
        Self { core, _running: running, kind: PhantomData }
    }

    /// Returns the object if it exists. The namespace is empty for cluster-scoped kinds.
    pub fn get(&self, namespace: &str, name: &str) -> Option<Arc<T>> {
        self.core.get(namespace, name).map(typed)
    }

    pub fn get_key(&self, key: &ObjectKey) -> Option<Arc<T>> {
        self.get(&key.namespace, &key.name)
    }

    /// All objects, in any order.
    pub fn list(&self) -> Vec<Arc<T>> {
        self.core.state.read().all().cloned().map(typed).collect()
    }

    /// The objects of one namespace, in any order.
    pub fn list_namespace(&self, namespace: &str) -> Vec<Arc<T>> {
        let state = self.core.state.read();
        let objects = state.objects.get(namespace).into_iter().flat_map(ObjectSet::iter);
        objects.cloned().map(typed).collect()
    }

    pub fn len(&self) -> usize {
        self.core.state.read().len
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// An index by the values that `extract` returns for an object. The name identifies the index: a second call with
    /// the same name returns the existing one, so a name must always have the same function.
    pub fn index(
        &self,
        name: &'static str,
        extract: impl Fn(&T) -> Vec<CompactString> + Send + Sync + 'static,
    ) -> Index<T> {
        let extract =
            move |object: &dyn ErasedObject| (object as &dyn Any).downcast_ref().map(&extract).unwrap_or_default();
        let slot = self.core.state.write().index(name, Box::new(extract));
        Index { store: self.clone(), slot }
    }
}

/// One index of a [`Store`].
pub struct Index<T> {
    store: Store<T>,
    slot: usize,
}

impl<T> Clone for Index<T> {
    fn clone(&self) -> Self {
        Self { store: self.store.clone(), slot: self.slot }
    }
}

impl<T: Cached> Index<T> {
    /// The objects with this value, in any order.
    pub fn get(&self, value: &str) -> Vec<Arc<T>> {
        let state = self.store.core.state.read();
        let objects = state.indices[self.slot].entries.get(value).into_iter().flat_map(ObjectSet::iter);
        objects.cloned().map(typed).collect()
    }

    pub fn count(&self, value: &str) -> usize {
        self.store.core.state.read().indices[self.slot].entries.get(value).map_or(0, ObjectSet::len)
    }
}
