//! Stands in for etcd and kube-apiserver in controller-runtime's envtest: <https://book.kubebuilder.io/reference/envtest>.
//!
//! The binary acts by the name of the link that started it. Start reading at [`StandIn`], then [`api_server`].

mod api_server;
mod etcd;
mod flags;
pub mod setup;

use std::path::Path;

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
