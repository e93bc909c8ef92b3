//! Limits the size of containerd's log. containerd outlives Coracle and cannot reopen its output, so the file is copied and emptied.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use component_base::clock::until_beat;
use component_base::task;
use kubelet_base::warn_once;

/// As for the logs of containers. One older file of this size stays.
const SIZE_MAX: u64 = 10 << 20;
/// The process wakes at this beat anyway.
const EVERY: Duration = Duration::from_secs(60);

pub async fn limit_regularly(path: PathBuf) {
    loop {
        tokio::time::sleep(until_beat(EVERY)).await;
        if path.metadata().is_ok_and(|file| file.len() > SIZE_MAX) {
            let path = path.clone();
            if let Ok(Err(error)) = task::spawn_blocking(move || rotate(&path, SIZE_MAX)).await {
                warn_once!((), error, "cannot keep the older log of containerd");
            }
        }
    }
}

/// Empties the file also if the copy fails, as on a full disk. containerd appends, so it goes on at the start.
fn rotate(path: &Path, kept: u64) -> io::Result<()> {
    let mut log = File::options().read(true).write(true).open(path)?;
    log.seek(SeekFrom::Start(log.metadata()?.len().saturating_sub(kept)))?;
    let older = File::options().write(true).create(true).truncate(true).mode(0o600).open(path.with_extension("log.1"));
    let copied = older.and_then(|mut older| io::copy(&mut log.by_ref().take(2 * kept), &mut older));

    log.set_len(0)?;
    copied.map(drop)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn the_end_is_kept_and_the_writer_goes_on() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("containerd.log");
        let mut writer = File::options().create(true).append(true).open(&path).unwrap();
        writer.write_all(b"oldest\nold\n").unwrap();

        rotate(&path, 4).unwrap();
        writer.write_all(b"new\n").unwrap();
        let read = |name| std::fs::read_to_string(directory.path().join(name)).unwrap();
        assert_eq!(["containerd.log.1", "containerd.log"].map(read), ["old\n", "new\n"]);
    }
}
