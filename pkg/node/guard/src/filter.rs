//! The timer that mutes a pod. Its rules are in the pod's own network namespace, so they work with every network plugin,
//! and a reload of the host's firewall does not remove them.

use std::fs::File;
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;

use failover::permit::protocol::TIMER;
use nft::KernelTimer;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

const TABLE: &str = "coracle_permit";

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the pod's network: {0}")]
    Network(#[from] io::Error),
    #[error(transparent)]
    Rules(#[from] nft::Error),
    #[error("the timer of the pod's network does not start")]
    Stuck,
}

pub struct NetworkFence {
    namespace: File,
    timer: KernelTimer,
}

impl NetworkFence {
    /// Checks that this machine can have such rules. They never apply here.
    pub async fn check() -> Result<(), nft::Error> {
        nft::apply(&format!("{}delete table inet {TABLE}\n", KernelTimer::script(TABLE, TIMER))).await
    }

    pub fn open(namespace: File) -> Result<Self, Error> {
        let timer = within(&namespace, || Ok(KernelTimer::open(TABLE)?))?;
        Ok(Self { namespace, timer })
    }

    pub fn is_in(&self, namespace: &File) -> bool {
        let number = |file: &File| file.metadata().ok().map(|found| found.ino());
        number(&self.namespace) == number(namespace)
    }

    /// Lets the pod's packets pass for a while longer. Every renewal follows a new look at the permit.
    pub fn feed(&self, is_permitted: impl Fn() -> bool) -> Result<(), Error> {
        for _ in 0..3 {
            if !is_permitted() || self.timer.renew()? {
                return Ok(());
            }
            if !self.timer.prime()? {
                self.apply(&KernelTimer::script(TABLE, TIMER))?;
            }
        }
        Err(Error::Stuck)
    }

    pub fn mute(&self) -> io::Result<()> {
        self.timer.end()
    }

    /// Lets all packets pass for good.
    pub fn remove(&self) -> Result<(), Error> {
        self.apply(&format!("add table inet {TABLE}\ndelete table inet {TABLE}\n"))
    }

    fn apply(&self, script: &str) -> Result<(), Error> {
        within(&self.namespace, || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            Ok(runtime.block_on(nft::apply(script))?)
        })
    }
}

/// Runs `work` on a thread inside the namespace.
fn within<T: Send>(namespace: &File, work: impl FnOnce() -> Result<T, Error> + Send) -> Result<T, Error> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, || {
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).map_err(io::Error::from)?;
            work()
        })?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
