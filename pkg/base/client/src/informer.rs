//! Shared informers: a process lists and watches each kind and scope once, for any number of loops.
//! Follows `k8s.io/client-go/tools/cache`.
//!
//! Guarantees: a store never goes back in time. After [`Informer::synced`] it holds a complete list. Every subscriber
//! and handler gets the last state of each object, deletions included, across reconnects and relists. A store may lag
//! behind the server, so loops check the live object before they do anything irreversible.

use std::any::TypeId;
use std::collections::HashMap;
use std::marker::PhantomData;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use component_base::Shutdown;
use futures::future::BoxFuture;
use kube::Client;
use parking_lot::Mutex;

use crate::cached::{Cached, ListWatchSource, SavedForm, WatchScope};
use crate::reflector;
use crate::repeats::should_log;
use crate::saved::SavedCopy;
use crate::store::{Handler, ObjectChange, Store, StoreCore, StoreFeeder, Subscription};

/// How long an informer with a saved copy waits for the first list.
const FIRST_LIST_WAIT: Duration = Duration::from_secs(1);

/// Stops the reflector when the last handle is dropped.
struct RunningReflector(Shutdown);

impl Drop for RunningReflector {
    fn drop(&mut self) {
        self.0.trigger();
    }
}

struct SharedInformer {
    core: Arc<StoreCore>,
    running: RunningReflector,
}

/// Informers with the same type and source are shared.
type Id = (TypeId, ListWatchSource);

/// The informers of one process, or of one identity in it. Cheap to clone.
#[derive(Clone)]
pub struct Informers {
    client: Client,
    shutdown: Shutdown,
    running: Arc<Mutex<HashMap<Id, Weak<SharedInformer>>>>,
    directory: Option<Arc<Path>>,
    /// For the copies of Secrets.
    keys: pki::SecretKeys,
}

impl Informers {
    /// Informers that read through `client` until `shutdown`.
    pub fn new(client: Client, shutdown: Shutdown) -> Self {
        Self { client, shutdown, running: Arc::default(), directory: None, keys: pki::SecretKeys::default() }
    }

    /// Keeps a copy of the objects in `directory`. If no server answers within a second, an informer starts with its copy
    /// and counts as synced. The copy can be of any age: serve traffic from it, but do nothing irreversible.
    #[must_use]
    pub fn saved_in(self, directory: impl Into<PathBuf>) -> Self {
        Self { directory: Some(directory.into().into()), ..self }
    }

    /// Encrypts the copies of Secrets while `keys` has an active one.
    #[must_use]
    pub fn encrypted_with(self, keys: pki::SecretKeys) -> Self {
        Self { keys, ..self }
    }

    /// Returns the informer of a kind. It runs as long as anyone holds a handle.
    pub fn get<T: Cached>(&self, scope: WatchScope) -> Informer<T> {
        self.get_at(ListWatchSource::of::<T>(&scope))
    }

    /// The same for a resource that is only known at run time, or that is read in another form.
    pub fn get_at<T: Cached>(&self, source: ListWatchSource) -> Informer<T> {
        let feeder = |core| reflector::receiver::<T, _>(StoreFeeder(core));
        let make = |path| StoreCore::new(path, |change| Box::new(change.clone().typed::<T>()));
        Informer { shared: self.shared((TypeId::of::<T>(), source), make, feeder, T::SAVED_FORM), kind: PhantomData }
    }

    fn shared(
        &self,
        id: Id,
        make: fn(String) -> StoreCore,
        feeder: fn(Arc<StoreCore>) -> reflector::Receiver,
        saved_form: Option<SavedForm>,
    ) -> Arc<SharedInformer> {
        let mut running = self.running.lock();
        if let Some(shared) = running.get(&id).and_then(Weak::upgrade) {
            return shared;
        }
        let stop = self.shutdown.child();
        let core = Arc::new(make(id.1.path.clone()));
        let shared = Arc::new(SharedInformer { core: core.clone(), running: RunningReflector(stop.clone()) });
        let client = self.client.clone();
        let source = id.1.clone();
        let keys = || if source.path.ends_with("/secrets") { self.keys.clone() } else { pki::SecretKeys::default() };
        let copy = self.directory.as_ref().map(|directory| SavedCopy::new(directory, &source, keys()));
        let mut receiver = feeder(core.clone());
        if let Some(copy) = &copy {
            receiver = copy.record(receiver, saved_form);
            self.shutdown.spawn(copy.clone().keep_written(stop.clone()));
        }
        self.shutdown.spawn(async move {
            let greet = async {
                if let Some(copy) = &copy {
                    start_from_copy(copy, &core, feeder(core.clone())).await;
                }
                core.greet().await;
            };
            tokio::select! {
                biased;
                () = reflector::follow(client, source, receiver, stop) => {}
                () = greet => {}
            }
        });
        running.retain(|_, shared| shared.strong_count() > 0);
        running.insert(id, Arc::downgrade(&shared));
        shared
    }

    pub fn client(&self) -> &Client {
        &self.client
    }
}

/// Fills the store from its copy unless a server answers first. It runs in the reflector's task, so that the copy never
/// replaces a server's list.
async fn start_from_copy(copy: &SavedCopy, core: &StoreCore, mut receiver: reflector::Receiver) {
    let is_late = tokio::time::timeout(FIRST_LIST_WAIT, core.synced_if_served()).await.is_err();
    if is_late && copy.list(&mut *receiver).await && !core.is_answered() {
        if should_log("starting from saved objects") {
            tracing::info!("no API server has answered yet; serving the last known state");
        }
        receiver.finish();
    }
}

/// A handle to a shared list and watch. Cheap to clone.
pub struct Informer<T> {
    shared: Arc<SharedInformer>,
    kind: PhantomData<fn() -> T>,
}

impl<T> Clone for Informer<T> {
    fn clone(&self) -> Self {
        Self { shared: self.shared.clone(), kind: PhantomData }
    }
}

impl<T: Cached> Informer<T> {
    pub fn store(&self) -> Store<T> {
        Store::new(self.shared.core.clone(), self.shared.clone())
    }

    /// Waits until the store holds a complete list.
    pub fn synced(&self) -> BoxFuture<'_, ()> {
        self.shared.core.synced()
    }

    /// The same for kinds that a server may lack: also returns when the server does not know the kind. The store is then
    /// empty, and fills if the kind appears.
    pub fn synced_if_served(&self) -> BoxFuture<'_, ()> {
        self.shared.core.synced_if_served()
    }

    pub fn is_synced(&self) -> bool {
        self.shared.core.is_synced() && !self.shared.running.0.is_triggered()
    }

    /// Subscribes to changes. The current contents come first, as additions.
    pub fn subscribe(&self) -> Subscription<T> {
        Subscription::new(self.shared.core.subscribe(), self.shared.clone())
    }

    /// Calls `function` with every change until the handler is dropped. The current contents come first, as additions.
    ///
    /// All calls are made in order by the reflector's task, with no lock held. A queue and a task for each handler
    /// would cost as much as reading the objects. `function` may read stores (this one is never older than the change)
    /// and start handlers, but must not wait or do long work: subscribe for that.
    ///
    /// A panic ends only this handler; [`Handler::panics`] reports it.
    #[must_use]
    pub fn handle(&self, function: impl FnMut(&ObjectChange<T>) + Send + 'static) -> Handler<T> {
        let handler = Handler::new(function, self.shared.clone());
        self.shared.core.register(handler.callee());
        handler
    }
}
