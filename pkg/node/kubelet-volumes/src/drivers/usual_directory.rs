//! Links `/var/lib/kubelet`, where the charts of CSI drivers expect the kubelet's directory, to the actual directory. A
//! driver that registers from below that path gets all paths translated accordingly.

use std::io;
use std::os::unix::fs::symlink;
use std::path::{Component, Path, PathBuf};

pub const USUAL: &str = "/var/lib/kubelet";

/// The directory for registration sockets, below the kubelet's directory.
pub const REGISTRY: &str = "plugins_registry";

/// The link. Dropping it removes the link, unless drivers are still using it.
#[derive(Debug)]
pub struct KubeletDirLink {
    at: PathBuf,
    to: PathBuf,
}

impl KubeletDirLink {
    /// `None` if the path belongs to somebody else, or is the kubelet's directory itself.
    pub fn new(at: &Path, to: &Path) -> Option<Self> {
        if at == to {
            return None;
        }
        let directory = to.display();
        let usual = at.display();
        match make(at, to) {
            Ok(true) => return Some(Self { at: at.to_owned(), to: to.to_owned() }),
            Ok(false) => {
                tracing::info!(%directory, "{usual} is not this kubelet's directory; configure CSI drivers with the right one")
            }
            Err(error) => {
                tracing::warn!(%directory, %error, "cannot link {usual}; configure CSI drivers with the kubelet's directory");
            }
        }
        None
    }
}

impl Drop for KubeletDirLink {
    fn drop(&mut self) {
        let has_drivers = std::fs::read_dir(self.to.join(REGISTRY)).is_ok_and(|mut found| found.next().is_some());
        if !has_drivers && leads_to(&self.at, &self.to) {
            // The next start creates it again.
            let _ = std::fs::remove_file(&self.at);
        }
    }
}

fn leads_to(link: &Path, to: &Path) -> bool {
    link.is_symlink() && link.canonicalize().is_ok_and(|found| to.canonicalize().is_ok_and(|to| to == found))
}

/// The link is relative, so that it also works in a container that mounts the node's root below `/host`.
fn make(at: &Path, to: &Path) -> io::Result<bool> {
    let parent = at.parent().unwrap_or(at).canonicalize()?;
    let common = parent.components().zip(to.components()).take_while(|(a, b)| a == b).count();
    let up = parent.components().skip(common).map(|_| Component::ParentDir);
    let relative: PathBuf = up.chain(to.components().skip(common)).collect();
    match std::fs::read_link(at) {
        Ok(found) if found == relative => return Ok(true),
        // An absolute link to this kubelet, or a dangling one of a kubelet that is gone.
        Ok(_) if leads_to(at, to) || !at.exists() => std::fs::remove_file(at)?,
        _ => {}
    }
    match symlink(relative, at) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
        Err(error) => Err(error),
    }
}

/// The kubelet's directory as a driver sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KubeletDirView {
    directory: PathBuf,
    seen: PathBuf,
}

impl KubeletDirView {
    /// The view of the driver that listens on `endpoint`.
    pub fn of(endpoint: &Path, directory: &Path) -> Self {
        let usual = Path::new(USUAL);
        let seen = if endpoint.starts_with(usual) { usual } else { directory };
        Self { directory: directory.to_owned(), seen: seen.to_owned() }
    }

    pub fn path(&self, path: &Path) -> String {
        let seen = path.strip_prefix(&self.directory).map_or_else(|_| path.to_owned(), |rest| self.seen.join(rest));
        seen.display().to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_takes_no_place_of_others_and_goes_with_the_kubelet() {
        let directory = tempfile::tempdir().expect("a directory");
        let at = directory.path().join("usual");
        let to = directory.path().join("own");
        std::fs::create_dir(&to).expect("made");
        let leads = || std::fs::read_link(&at).ok();

        let link = KubeletDirLink::new(&at, &to).expect("a free place");
        assert_eq!(leads(), Some("own".into()));
        assert!(KubeletDirLink::new(&at, directory.path()).is_none(), "another kubelet has it");
        let driver = to.join(REGISTRY).join("a.sock");
        std::fs::create_dir(to.join(REGISTRY)).and_then(|()| std::fs::write(&driver, "")).expect("written");
        drop(link);
        assert_eq!(leads(), Some("own".into()), "a driver needs it");
        std::fs::remove_file(driver).expect("removed");
        drop(KubeletDirLink::new(&at, &to));
        assert_eq!(leads(), None);

        symlink(directory.path().join("gone"), &at).expect("linked");
        let link = KubeletDirLink::new(&at, &to).expect("nobody's any more");
        std::fs::remove_file(&at).expect("removed");
        std::fs::create_dir(&at).expect("made");
        drop(link);
        assert!(at.is_dir(), "that is somebody else's");
        assert!(KubeletDirLink::new(&at, &to).is_none());
        assert!(KubeletDirLink::new(&to, &to).is_none());
    }

    #[test]
    fn a_driver_gets_paths_as_it_sees_them() {
        let directory = Path::new("/data/kubelet");
        for (endpoint, path, seen) in [
            ("/var/lib/kubelet/plugins/a/csi.sock", "/data/kubelet/pods/1", "/var/lib/kubelet/pods/1"),
            ("/var/lib/kubelet/plugins/a/csi.sock", "/elsewhere", "/elsewhere"),
            ("/data/kubelet/plugins/a/csi.sock", "/data/kubelet/pods/1", "/data/kubelet/pods/1"),
        ] {
            assert_eq!(
                KubeletDirView::of(Path::new(endpoint), directory).path(Path::new(path)),
                seen,
                "{endpoint} {path}"
            );
        }
    }
}
