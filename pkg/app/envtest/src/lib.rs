//! Stands in for etcd and kube-apiserver in controller-runtime's envtest: <https://book.kubebuilder.io/reference/envtest>.
//!
//! The binary acts by the name of the link that started it. Start reading at [`StandIn`], then [`api_server`].

mod api_server;
mod etcd;
mod flags;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use futures::future::LocalBoxFuture;

use crate::flags::GoFlags;

const ETCD: &str = "etcd";
const API_SERVER: &str = "kube-apiserver";

/// The program that this process plays.
#[derive(Clone, Copy, Debug)]
pub enum StandIn {
    Etcd,
    ApiServer,
}

impl StandIn {
    /// `None` if the binary was started under another name.
    pub fn invoked() -> Option<Self> {
        match Path::new(&std::env::args_os().next()?).file_name()?.to_str()? {
            ETCD => Some(Self::Etcd),
            API_SERVER => Some(Self::ApiServer),
            _ => None,
        }
    }

    pub fn run(self) -> LocalBoxFuture<'static, anyhow::Result<()>> {
        Box::pin(async move {
            let flags = GoFlags::parse(std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()))?;
            // envtest reads the help to learn which flags it must pass.
            if flags.has("help") || flags.has("h") || flags.has("version") {
                println!("Coracle {}, in the place of this program for envtest.", env!("CARGO_PKG_VERSION"));
                return Ok(());
            }
            match self {
                Self::Etcd => etcd::run(flags).await,
                Self::ApiServer => api_server::run(flags).await,
            }
        })
    }
}

/// Links both programs in `directory` to this binary, and kubectl to the installed one. Returns the absolute path.
pub fn link(directory: &Path) -> anyhow::Result<PathBuf> {
    let made = std::fs::create_dir_all(directory).and_then(|()| directory.canonicalize());
    let directory = made.with_context(|| directory.display().to_string())?;
    let own = std::env::current_exe()?;
    for name in [ETCD, API_SERVER] {
        let path = directory.join(name);
        ensure!(path.is_symlink() || !path.exists(), "{} is a real program; give another directory", path.display());
    }
    let mut links = vec![(ETCD, own.clone()), (API_SERVER, own)];
    let search = std::env::var_os("PATH").unwrap_or_default();
    let kubectl = std::env::split_paths(&search).map(|place| place.join("kubectl")).find(|file| file.is_file());
    links.extend(kubectl.filter(|_| !directory.join("kubectl").exists()).map(|file| ("kubectl", file)));
    for (name, target) in links {
        // Tests that run now never find the link missing.
        let link = tempfile::Builder::new().make_in(&directory, |path| std::os::unix::fs::symlink(&target, path));
        link.and_then(|link| Ok(link.persist(directory.join(name))?))
            .with_context(|| directory.display().to_string())?;
    }
    Ok(directory)
}
