//! Requests between the processes of a cluster. Each is a connection to a socket in its directory, with JSON in both
//! directions. Only the owner of the directory and root can reach them.

use std::fs::{self, File};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use component_base::task::spawn;
use futures::FutureExt as _;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};

const MESSAGE_BYTES_MAX: u64 = 4 << 20;
/// For imports, and for the end of a node, whose pods have their own grace period.
pub(crate) const IMPORT_LIMIT: Duration = Duration::from_secs(3600);
pub(crate) const STOP_LIMIT: Duration = Duration::from_secs(180);
/// For everything else.
pub(crate) const ANSWER_LIMIT: Duration = Duration::from_secs(10);
/// After a failed accept, most likely for lack of file descriptors.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The name of the forwarder's socket and log. Those of a node have its name.
pub(crate) const FORWARDER: &str = "forwarder";
/// The socket that leads to the host's localhost. A connection begins with the port.
pub(crate) const HOST_SERVICES: &str = "forwarder.localhost";

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum NodeRequest {
    Ping,
    /// The text of a server's kubeconfig.
    Kubeconfig,
    /// Imports an archive in the cluster's directory, and returns the names of its images.
    Import {
        file: PathBuf,
    },
    /// Returns a [`NodeStatus`].
    Status,
    /// Follows the record. Returns the time at which that has restarted the server or agent, if it has.
    Apply,
    /// Catches up with the loads and pushes of images.
    SyncImages,
    /// Returns the name and the size of each image.
    Images,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct NodeStatus {
    /// Its server or agent runs.
    pub is_running: bool,
    /// Its binary has not been replaced since the boot.
    pub can_restart: bool,
    pub has_kubelet: bool,
    /// It is Ready only when the user has installed a network plugin.
    pub needs_network_plugin: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ForwarderRequest {
    Ports,
    /// Returns the DNS response, if there is one.
    Resolve {
        query: Vec<u8>,
        is_udp: bool,
    },
    Quit,
    /// Follows the record. Returns the sockets that only root can open.
    Reload,
}

/// The path of a socket has at most 107 bytes, so it leads through an open directory.
pub(crate) fn socket_path(directory: &File, name: &str) -> PathBuf {
    format!("/proc/self/fd/{}/{name}.sock", directory.as_raw_fd()).into()
}

pub(crate) async fn connect(directory: &Path, name: &str) -> std::io::Result<UnixStream> {
    let directory = File::open(directory)?;
    UnixStream::connect(socket_path(&directory, name)).await
}

pub(crate) async fn call<T: DeserializeOwned>(
    directory: &Path,
    process: &str,
    request: &impl Serialize,
    limit: Duration,
) -> anyhow::Result<T> {
    let exchange = async {
        let mut stream = connect(directory, process).await?;
        send(&mut stream, request).await?;
        receive::<Result<T, String>>(&mut stream).await
    };
    let answer = tokio::time::timeout(limit, exchange).await.map_err(Into::into).flatten();
    answer.with_context(|| format!("{process} does not answer"))?.map_err(anyhow::Error::msg)
}

/// Replaces the socket of an earlier run.
pub(crate) fn listen(directory: &Path, process: &str) -> anyhow::Result<UnixListener> {
    let directory = File::open(directory)?;
    let path = socket_path(&directory, process);
    let _ = fs::remove_file(&path);
    let listener = UnixListener::bind(&path).with_context(|| format!("creating the socket of {process}"))?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
    std::os::unix::fs::lchown(&path, Some(directory.metadata()?.uid()), None)?;
    Ok(listener)
}

/// Never returns.
pub(crate) async fn serve<R, F>(listener: UnixListener, handle: impl Fn(R) -> F + Clone + Send + 'static)
where
    R: DeserializeOwned + Send,
    F: Future<Output = anyhow::Result<Value>> + Send,
{
    loop {
        let Ok((mut stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let handle = handle.clone();
        let conversation = async move {
            let request = tokio::time::timeout(ANSWER_LIMIT, receive(&mut stream)).await??;
            let answer = handle(request).await.map_err(|error| format!("{error:#}"));
            send(&mut stream, &answer).await
        };
        spawn(conversation.map(drop));
    }
}

async fn send(stream: &mut UnixStream, message: &impl Serialize) -> anyhow::Result<()> {
    stream.write_all(&serde_json::to_vec(message)?).await?;
    Ok(stream.shutdown().await?)
}

async fn receive<T: DeserializeOwned>(stream: &mut UnixStream) -> anyhow::Result<T> {
    let mut bytes = Vec::new();
    stream.take(MESSAGE_BYTES_MAX).read_to_end(&mut bytes).await?;
    Ok(apimachinery::json::from_slice(&bytes)?)
}
