//! The kernel's links, addresses, routes and neighbours over netlink, without starting a process for each step.
//!
//! All calls are idempotent: creating what exists and deleting what is gone succeed. It must not know pods, nodes or
//! Services. Start reading at [`Netlink`]; its operations are in [`link`], [`address`], [`route`] and
//! [`neighbour`].

pub mod address;
mod error;
pub mod generic;
pub mod link;
mod mac;
pub mod neighbour;
pub mod route;
pub mod rule;
mod shaping;
mod watch;

use component_base::task;
use rtnetlink::Handle;
use tokio::task::AbortHandle;

pub use address::Address;
pub use error::Error;
pub use link::{Link, Vxlan};
pub use mac::{InvalidMac, Mac};
pub use route::Route;
pub use watch::{Event, ForwardingWatch, Watch};

/// A netlink connection to the network namespace of the thread that opened it.
pub struct Netlink {
    handle: Handle,
    connection: AbortHandle,
}

impl Netlink {
    /// Opens a connection. A task of the current runtime serves it until this is dropped.
    pub fn open() -> Result<Self, Error> {
        let (connection, handle, _) = rtnetlink::new_connection().map_err(Error::Open)?;
        Ok(Self { handle, connection: task::spawn(connection).abort_handle() })
    }
}

impl Drop for Netlink {
    fn drop(&mut self) {
        self.connection.abort();
    }
}

/// Runs `work` with a connection to this thread's namespace and blocks until it is done. For callers outside of a
/// runtime.
pub fn block_on<T>(work: impl AsyncFnOnce(&Netlink) -> Result<T, Error>) -> Result<T, Error> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().map_err(Error::Open)?;
    runtime.block_on(async { work(&Netlink::open()?).await })
}
