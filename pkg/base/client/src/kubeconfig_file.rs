//! Reads kubeconfigs from files, from pipes, and from lists in the form of `KUBECONFIG`.

use std::path::{Path, PathBuf};

use kube::config::{Kubeconfig, KubeconfigError};
use parking_lot::Mutex;

/// A pipe gives its text only once. A file is not kept: a server replaces it during a rotation or a recovery.
static FROM_PIPES: Mutex<Vec<(PathBuf, Kubeconfig)>> = Mutex::new(Vec::new());

/// In a list, the first file with a value wins and missing files do not count, as for kubectl.
pub(crate) fn read(path: &Path) -> Result<Kubeconfig, KubeconfigError> {
    let listed: Vec<PathBuf> = std::env::split_paths(path).filter(|file| file.exists()).collect();
    if path.exists() || listed.is_empty() {
        return read_one(path);
    }
    listed.iter().try_fold(Kubeconfig::default(), |merged, file| merged.merge(read_one(file)?))
}

fn read_one(path: &Path) -> Result<Kubeconfig, KubeconfigError> {
    if path.metadata().map_or(true, |found| found.is_file()) {
        return Kubeconfig::read_from(path);
    }

    let mut known = FROM_PIPES.lock();
    if let Some((_, kubeconfig)) = known.iter().find(|(pipe, _)| pipe == path) {
        return Ok(kubeconfig.clone());
    }
    let kubeconfig = Kubeconfig::read_from(path)?;
    known.push((path.to_owned(), kubeconfig.clone()));
    Ok(kubeconfig)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::os::fd::AsRawFd as _;

    use super::*;

    fn context_in(path: impl AsRef<Path>) -> Option<String> {
        read(path.as_ref()).expect("a kubeconfig").current_context
    }

    #[test]
    fn a_pipe_serves_every_client() {
        let (reader, mut writer) = std::io::pipe().expect("a pipe");
        writer.write_all(b"current-context: piped").expect("written");
        drop(writer);

        for _ in 0..2 {
            assert_eq!(context_in(format!("/dev/fd/{}", reader.as_raw_fd())).as_deref(), Some("piped"));
        }
    }

    #[test]
    fn the_first_file_of_a_list_wins_and_a_replaced_file_counts() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let files = ["missing", "first", "second"].map(|name| directory.path().join(name));
        std::fs::write(&files[2], "current-context: second").expect("written");

        for name in ["first", "replaced"] {
            std::fs::write(&files[1], format!("current-context: {name}")).expect("written");
            assert_eq!(context_in(std::env::join_paths(&files).expect("a list")).as_deref(), Some(name));
        }
        assert!(read(&files[0]).is_err());
    }
}
