//! Root's way to a server, for diagnosis and repair. It needs no port, certificate, audit log or quorum.
//!
//! A running server has its API on a socket in the data directory. One that has failed leaves its error beside it, and the
//! addresses of the other servers, which a damaged store no longer tells.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use apimachinery::UserInfo;
use client::Client;
use component_base::http::{Body, BoxError, Handler, body, open_http1, serve_with_upgrades};
use component_base::task::spawn_blocking;
use component_base::{Shutdown, durable};
use config::ServerOptions;
use futures::FutureExt as _;
use http::{Request, Response};
use storage::Storage;
use tokio::net::{UnixListener, UnixStream};
use tower::Service as _;

const SOCKET: &str = "admin.sock";
const LAST_ERROR: &str = "last-error";
const OTHER_SERVERS: &str = "server/last-known/other-servers";
const USER: &str = "system:coracle-root";
const ACCEPT_RETRY: Duration = Duration::from_secs(1);

/// The path of a socket has at most 107 bytes, so it leads through the open directory.
fn socket_in(directory: &File) -> PathBuf {
    format!("/proc/self/fd/{}/{SOCKET}", directory.as_raw_fd()).into()
}

fn listen(data_dir: &Path) -> io::Result<UnixListener> {
    let directory = File::open(data_dir)?;
    let path = socket_in(&directory);
    // A killed server leaves its socket.
    let _ = fs::remove_file(&path);
    let listener = UnixListener::bind(&path)?;
    fs::set_permissions(&path, Permissions::from_mode(0o600))?;
    Ok(listener)
}

async fn connect(data_dir: &Path) -> io::Result<UnixStream> {
    let directory = File::open(data_dir)?;
    UnixStream::connect(socket_in(&directory)).await
}

/// Call it with the store open: its lock proves that no other server has the socket.
pub(crate) fn serve(data_dir: &Path, server: apiserver::Server, shutdown: &Shutdown) {
    // Usually there is none.
    let _ = fs::remove_file(data_dir.join(LAST_ERROR));
    let listener = match listen(data_dir) {
        Ok(listener) => listener,
        Err(error) => {
            tracing::warn!(%error, "cannot create {SOCKET} in the data directory; all commands need the API's port");
            return;
        }
    };

    let handler = Handler::new(move |request| answer(server.service(), request.map(body)));
    let path = data_dir.join(SOCKET);
    let stop = shutdown.clone();
    shutdown.spawn(async move {
        while let Some(accepted) = stop.race(listener.accept()).await {
            match accepted {
                Ok((stream, _)) if is_owner(&stream) => {
                    stop.spawn_until_triggered(serve_with_upgrades(Box::new(stream), handler.clone()).map(drop));
                }
                Ok(_) => {}
                Err(_) => tokio::time::sleep(ACCEPT_RETRY).await,
            }
        }
        fs::remove_file(path)
    });
}

/// These users can read the cluster's keys anyway.
fn is_owner(stream: &UnixStream) -> bool {
    stream.peer_cred().is_ok_and(|peer| [0, rustix::process::geteuid().as_raw()].contains(&peer.uid()))
}

async fn answer(mut api: apiserver::InProcess, mut request: Request<Body>) -> Response<Body> {
    let is_read = request.method().is_safe();
    if !is_read {
        tracing::info!(method = %request.method(), path = request.uri().path(), "root requests a change through {SOCKET}");
    }

    if is_read || request.uri().path().starts_with("/v1-coracle/") {
        request.extensions_mut().insert(apiserver::RepairRequest);
    }
    request.extensions_mut().insert(UserInfo::new(USER, ["system:masters"]));
    let Ok(response) = api.call(request).await;
    response.map(body)
}

/// Fails unless a server runs in this directory.
pub async fn client(data_dir: &Path) -> io::Result<Client> {
    connect(data_dir).await?;

    let data_dir = data_dir.to_owned();
    let service = tower::service_fn(move |request: Request<kube::client::Body>| {
        let data_dir = data_dir.clone();
        let request = request.map(body);
        async move {
            let stream = connect(&data_dir).await?;
            let mut sender = open_http1(Box::new(stream)).await?;
            Ok::<_, BoxError>(sender.send_request(request).await?)
        }
    });
    Ok(client::in_process(service, "default"))
}

/// A refused first start leaves nothing behind, and a second process says nothing about the server that runs.
pub(crate) async fn note_error(data_dir: &Path, error: &anyhow::Error) {
    let has_run = ["server/db/FORMAT", OTHER_SERVERS].iter().any(|file| data_dir.join(file).exists());
    if has_run && connect(data_dir).await.is_err() {
        // The disk may be the cause. The log has the error too.
        let _ = durable::write_private(&data_dir.join(LAST_ERROR), format!("{error:#}").as_bytes());
    }
}

/// Why the server in this directory has ended, unless it has served since.
pub fn last_error(data_dir: &Path) -> Option<String> {
    fs::read_to_string(data_dir.join(LAST_ERROR)).ok()
}

/// Keeps the list of [`other_servers`] up to date. They are taken to have their API on the same port as this one.
pub(crate) fn note_other_servers(options: &ServerOptions, storage: &Storage, shutdown: &Shutdown) {
    let (file, port) = (options.common.data_dir.join(OTHER_SERVERS), options.api.https_listen_port);
    let mut roster = storage.roster();
    roster.mark_changed();
    shutdown.spawn_until_triggered(async move {
        while roster.changed().await.is_ok() {
            let others = roster.borrow_and_update().others.clone();
            let addresses = others.values().filter_map(|address| address.parse::<SocketAddr>().ok());
            let text =
                String::from_iter(addresses.map(|peer| format!("https://{}\n", SocketAddr::new(peer.ip(), port))));

            let file = file.clone();
            let write = move || {
                if !fs::read_to_string(&file).is_ok_and(|known| known == text) {
                    // The store reports a disk that refuses writes.
                    let _ = file.parent().map(|directory| DirBuilder::new().mode(0o700).create(directory));
                    let _ = durable::write_private(&file, text.as_bytes());
                }
            };
            let _ = spawn_blocking(write).await;
        }
    });
}

/// The URLs of the cluster's other servers, from the last run of this one.
pub fn other_servers(data_dir: &Path) -> Option<Vec<String>> {
    Some(fs::read_to_string(data_dir.join(OTHER_SERVERS)).ok()?.lines().map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_socket_is_private_at_any_depth_and_only_a_stopped_server_leaves_an_error() {
        let root = tempfile::tempdir().unwrap();
        let data_dir = root.path().join("d".repeat(200));
        fs::create_dir_all(data_dir.join("server/db")).unwrap();
        fs::write(data_dir.join("server/db/FORMAT"), "").unwrap();
        let error = anyhow::anyhow!("cause").context("step");

        let listener = listen(&data_dir).unwrap();
        assert_eq!(data_dir.join(SOCKET).metadata().unwrap().permissions().mode() & 0o777, 0o600);
        note_error(&data_dir, &error).await;
        assert_eq!(last_error(&data_dir), None);

        drop(listener);
        note_error(&data_dir, &error).await;
        assert_eq!(last_error(&data_dir).unwrap(), "step: cause");
        listen(&data_dir).expect("the old socket is replaced");
    }
}
