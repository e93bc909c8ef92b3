//! The hash of a run's messages and writes to disks.

use std::fmt::Arguments;
use std::fs::File;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::{BufWriter, Write as _};
use std::time::Duration;

pub(crate) struct Journal {
    hasher: DefaultHasher,
    /// Also has each system call, so that `diff` finds the place where two runs part.
    trace: Option<BufWriter<File>>,
}

impl Journal {
    pub fn new(trace: Option<File>) -> Self {
        Self { hasher: DefaultHasher::new(), trace: trace.map(BufWriter::new) }
    }

    /// `place` is a socket, or an offset in a file.
    pub fn note(&mut self, now: Duration, kind: &str, place: u64, data: &[u8]) {
        let checksum = crc32fast::hash(data);
        (now, kind, place, checksum).hash(&mut self.hasher);
        self.trace(format_args!("{now:?} {kind} {place}: {} bytes, {checksum:08x}", data.len()));
    }

    pub fn trace(&mut self, line: Arguments<'_>) {
        if let Some(file) = &mut self.trace {
            // The hash does not depend on it.
            let _ = writeln!(file, "{line}");
        }
    }

    pub fn hash(&self) -> u64 {
        self.hasher.finish()
    }
}
