//! `coracle dev logs`.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _, Seek as _};
use std::path::Path;

use anyhow::Context as _;
use component_base::watcher::{DirectoryWatcher, WatchFlags};

const LINE_BYTES_MAX: u64 = 1 << 20;

pub async fn print(file: &Path, follows: bool) -> anyhow::Result<()> {
    let mut log = BufReader::new(File::open(file).with_context(|| file.display().to_string())?);
    let watcher = DirectoryWatcher::new(file.parent().unwrap_or(file), WatchFlags::MODIFY)?;
    loop {
        let mut line = Vec::new();
        if (&mut log).take(LINE_BYTES_MAX).read_until(b'\n', &mut line)? > 0 {
            print!("{}", String::from_utf8_lossy(&line));
            continue;
        }
        if !follows {
            return Ok(());
        }

        tokio::select! {
            changed = watcher.changed() => changed?,
            () = reader_has_left() => return Ok(()),
        }
        // The log begins anew with each start of the node.
        if log.get_ref().metadata()?.len() < log.stream_position()? {
            log.rewind()?;
        }
    }
}

/// Returns when the output is a pipe that a program such as `grep -m1` has closed.
// The condition of the deprecated constructor holds: standard output stays open.
#[allow(deprecated)]
async fn reader_has_left() {
    use tokio::io::Interest;
    match tokio::io::unix::AsyncFd::with_interest(std::io::stdout(), Interest::ERROR) {
        Ok(output) => drop(output.ready(Interest::ERROR).await),
        Err(_) => std::future::pending().await,
    }
}
