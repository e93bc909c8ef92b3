//! A wrong clock and a slow disk for chosen processes, through the preloaded library. It cannot reach a static program.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::ensure;

use crate::host::{built_binary, work_dir};

/// The faults of the processes that have this environment. They have mapped the file, so it is changed in place.
pub struct Faults {
    pub environment: [(&'static str, PathBuf); 2],
    file: File,
}

impl Faults {
    pub fn new(name: &str) -> anyhow::Result<Self> {
        let library = built_binary().with_file_name("libpreload.so");
        ensure!(library.exists(), "{} is missing: cargo build -p preload", library.display());
        let path = work_dir().join(format!("faults-{name}"));
        let file = File::create(&path)?;
        file.set_len(24)?;
        Ok(Self { environment: [("LD_PRELOAD", library), ("CORACLE_FAULTS", path)], file })
    }

    /// Sets the wall clock this far from the real time.
    pub fn set_clock(&self, seconds: i64) -> anyhow::Result<()> {
        Ok(self.file.write_all_at(&(seconds * 1_000_000_000).to_ne_bytes(), 0)?)
    }

    pub fn delay_writes(&self, delay: Duration) -> anyhow::Result<()> {
        Ok(self.file.write_all_at(&u64::try_from(delay.as_micros())?.to_ne_bytes(), 16)?)
    }
}
