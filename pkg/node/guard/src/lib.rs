//! The guard: a small process beside the kubelet that stops pods when their permits end, also if Coracle is frozen or dead.
//!
//! It reads the node's record from the servers, and feeds timers in the kernel, which act if the guard itself fails. The
//! rules are those of `failover::permit::protocol`. A guard never hands over: its successor kills it and goes on from its
//! files while the timers still run. It must not know the kubelet's workers. Start reading at [`process`]; the kubelet's
//! side is [`Supervisor`].

mod files;
mod filter;
mod messages;
mod mounts;
mod pods;
pub mod process;
mod processes;
mod reader;
mod supervisor;
mod unmount;
mod watchdog;

pub use files::{Directory, Settings};
pub use messages::{CoveredPodStatus, FencingOrder, GuardVerdict, Request};
pub use mounts::flush;
pub use supervisor::{GuardUnavailable, Supervisor};
pub use watchdog::DEFAULT_DEVICE as DEFAULT_WATCHDOG;
