//! Processes that only keep the CPUs busy.

use std::process::{Child, Command};

/// Runs until it is dropped, or until this process ends.
pub struct BusyProcess(Child);

impl BusyProcess {
    pub fn start(count: usize) -> std::io::Result<Vec<Self>> {
        (0..count)
            .map(|_| Command::new("sh").args(["-c", "while kill -0 $PPID; do :; done"]).spawn().map(Self))
            .collect()
    }
}

impl Drop for BusyProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
