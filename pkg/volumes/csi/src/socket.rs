//! Connections to plugins.

use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use rustix::fs::{Mode, OFlags};
use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint, Uri};

use crate::Error;

/// A connection to a socket, opened on first use and reopened when lost.
pub fn connect(socket: &Path) -> Channel {
    let socket = socket.to_owned();
    let connector = tower::service_fn(move |_: Uri| {
        let socket = socket.clone();
        async move { open(&socket).await.map(TokioIo::new) }
    });
    // The authority is never dialled: the connector above opens the socket.
    Endpoint::from_static("http://localhost").connect_with_connector_lazy(connector)
}

/// A socket's address holds only 107 bytes, so the kernel gets the short path of a descriptor.
async fn open(socket: &Path) -> std::io::Result<UnixStream> {
    let found = rustix::fs::open(socket, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    UnixStream::connect(format!("/proc/self/fd/{}", found.as_raw_fd())).await
}

/// Runs one call with a deadline and unwraps its response.
pub async fn call<T>(
    limit: Duration,
    answer: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
) -> Result<T, Error> {
    match tokio::time::timeout(limit, answer).await {
        Ok(answer) => Ok(answer?.into_inner()),
        Err(_) => Err(tonic::Status::deadline_exceeded("context deadline exceeded").into()),
    }
}

#[cfg(test)]
mod tests {
    #[tokio::test]
    async fn a_socket_may_have_a_long_path() {
        let directory = tempfile::tempdir().unwrap();
        let short = directory.path().join("s");
        let long = directory.path().join("s".repeat(200));
        let _listener = tokio::net::UnixListener::bind(&short).unwrap();
        std::fs::rename(short, &long).unwrap();
        super::open(&long).await.unwrap();
    }
}
