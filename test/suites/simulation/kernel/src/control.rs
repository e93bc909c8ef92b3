//! How the first process causes faults. Its standard input is a socket that leads to the kernel.

use std::fs::File;
use std::io::{self, IoSlice, Read as _, Write as _};
use std::os::fd::{AsFd as _, IntoRawFd as _};

use serde::{Deserialize, Serialize};

use crate::machine::{Hardware, MachineId, Trap};
use crate::{seccomp, system_calls};

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Order {
    Set(MachineId, Hardware),
    /// Drops the packets from the first machine to the second, until each such order has its `Mend`.
    Cut(MachineId, MachineId),
    Mend(MachineId, MachineId),
    /// Replaces the machine's trap.
    SetTrap(MachineId, Option<Trap>),
}

/// A `File`, because the kernel handles `read`, and not `recv`.
pub struct Control(File);

impl Control {
    /// Puts this process under the kernel. Call it before anything else.
    pub fn enter() -> io::Result<Self> {
        let mut socket = File::from(io::stdin().as_fd().try_clone_to_owned()?);
        let listener = seccomp::install_filter(system_calls::HANDLED, system_calls::EXEMPT)?;
        // Nobody could answer a `write` yet.
        let number = listener.into_raw_fd().to_ne_bytes();
        if socket.write_vectored(&[IoSlice::new(&number)])? < number.len() {
            return Err(io::ErrorKind::WriteZero.into());
        }
        Ok(Self(socket))
    }

    /// Returns when the order has taken effect. The answer tells whether it has removed a trap that had not sprung.
    pub fn send(&self, order: Order) -> io::Result<bool> {
        (&self.0).write_all(&serde_json::to_vec(&order)?)?;
        let mut answer = [0];
        (&self.0).read_exact(&mut answer)?;
        Ok(answer != [0])
    }
}
