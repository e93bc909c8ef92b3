//! Shared basics of every component: logging, metrics, version, clock, listeners, supervised tasks, file watching and
//! graceful shutdown.
//!
//! It must not know Kubernetes objects. Start reading at [`task`].

pub mod clock;
pub mod hash;
pub mod http;
mod listener;
pub mod logging;
pub mod metrics;
pub mod proxy;
pub mod task;
pub mod version;
pub mod watcher;

pub use listener::listen;
pub use task::Shutdown;
