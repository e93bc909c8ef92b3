//! The clients of API servers: creating a [`Client`], shared caches fed by list and watch, work queues, Events and
//! leader election.
//!
//! It must not know how the server works, nor what any kind means. Start reading at [`informer`], then [`reflector`].
//!
//! A control loop in five lines:
//! ```ignore
//! let informers = client::Informers::new(client.clone(), shutdown.clone());
//! let pods = informers.get::<SlimPod>(Scope::all());       // one list and watch per process, however many use it
//! let mut changes = pods.subscribe();                       // the current contents, then every change
//! pods.synced().await;                                      // the store now holds a complete list
//! while let Some(change) = changes.next().await { queue.add(change.key); }
//! ```

#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod answer;
mod api;
pub mod balanced;
mod cached;
mod connect;
pub mod election;
pub mod informer;
pub mod kinds;
mod kubeconfig_file;
mod metrics;
mod paging;
pub mod queue;
pub mod raw;
pub mod recorder;
pub mod reflector;
pub mod refusals;
mod repeats;
mod saved;
mod servers;
mod shared;
mod store;

pub use answer::{Answer, IfFound, request};
pub use api::{Api, ObjectList};
#[doc(hidden)]
pub use apimachinery::json;
pub use balanced::ServerBalancer;
pub use cached::{Cached, ListWatchSource, ObjectKey, SavedForm, WatchScope, null_as_empty, percent_encode};
pub use connect::{
    Error, authority, from_kubeconfig, from_kubeconfig_for_upgrades, from_kubeconfig_with_agent, in_process,
    read_kubeconfig, webhook_from_kubeconfig,
};
pub use informer::{Informer, Informers};
pub use kube::Client;
pub use paging::{Detail, pages};
pub use queue::WorkQueue;
pub use recorder::{EventType, ObjectReference, Recorder};
pub use repeats::should_log;
pub use servers::ServerList;
pub use shared::Interner;
pub use store::{Handler, Index, ObjectChange, Store, Subscription};
