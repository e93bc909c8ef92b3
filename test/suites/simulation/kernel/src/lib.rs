//! Runs unchanged programs so that one seed decides everything that they see.
//!
//! A seccomp filter hands [`Kernel`] each system call that waits, or whose result would vary. The caller sleeps until it
//! gets an answer, and only one thread has an answer at a time. When all wait, the clock jumps to the next deadline.
//! Random bytes and the choice of the next thread come from the seed.
//!
//! | Real | Simulated |
//! |---|---|
//! | Processes, memory, pipes, signals, files | Clocks, randomness, futexes, the order of threads |
//! | Reading and writing a socket | TCP between [`MachineId`]s: addresses, delays, partitions, keepalive |
//! | Interfaces, and their own addresses | Ethernet frames, ARP, and addresses with a lifetime |
//! | The page cache | Syncs, a full or failing disk, and what a power cut does to unsynced writes and renames |
//!
//! Clocks are read without a system call, so `test/suites/chaos/preload` takes them from a file for each machine.
//! A thread that waits in any other system call fails the run. Start reading at [`Kernel::run`].

mod control;
mod disk;
mod error;
mod files;
mod journal;
mod kernel;
mod link;
mod machine;
mod network;
mod process;
mod renames;
mod scheduler;
mod seccomp;
mod sockets;
mod sys;
mod system_calls;

pub use control::{Control, Order};
pub use error::KernelError;
pub use kernel::{Kernel, RunSummary};
pub use machine::{Defect, Hardware, MachineId, Mishap, ROOT, Trap};
