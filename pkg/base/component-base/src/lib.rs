//! Shared basics of every component: logging, lasting problems, metrics, version, clock, listeners, supervised tasks, back-off, rate
//! limits, reads of files, durable files, the table of mounts, unmounts, file watching, graceful shutdown, and an HTTP client and server.
//!
//! It must not know Kubernetes objects. Start reading at [`task`].

pub mod backoff;
pub mod cleanup;
pub mod clock;
pub mod durable;
pub mod files;
pub mod hash;
pub mod http;
pub mod lasting;
mod listener;
pub mod logging;
pub mod manual;
pub mod metrics;
pub mod mountinfo;
pub mod programs;
pub mod proxy;
pub mod rate_limit;
pub mod release;
pub mod resolv_conf;
pub mod sockets;
mod spawn;
pub mod task;
pub mod version;
pub mod watcher;

pub use listener::listen;
pub use task::Shutdown;
