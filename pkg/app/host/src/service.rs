//! Running as a service: signals, notifications to systemd, and an orderly shutdown.

use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::process::Stdio;
use std::time::Duration;

use component_base::Shutdown;
use futures::future::BoxFuture;
use tokio::signal::unix::{SignalKind, signal};

/// The first process of a development node creates this file before it shuts the node down.
pub const STOPPING_MARKER: &str = "/run/coracle-dev/stopping";
/// How long each component may take to stop.
const DRAIN_LIMIT: Duration = Duration::from_secs(10);
/// How long systemd may take to report its state.
const SYSTEMD_TIMEOUT: Duration = Duration::from_secs(3);
/// Extra time beyond the pods' grace period, for the last status updates.
const STATUS_TIME: Duration = Duration::from_secs(5);
/// The time for the rest of a stop, as in the definitions of the service.
const STOP_LIMIT: Duration = Duration::from_secs(120);

/// Waits for SIGTERM or SIGINT.
pub fn wait_for_signal() -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        Ok(())
    })
}

/// Notifies systemd of a state (`READY=1`, `STOPPING=1`), if the service has `Type=notify`.
pub fn notify(state: &str) {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET") else { return };
    // Under OpenRC, the socket exists only while `install.sh` waits for the start.
    if let Err(error) = send(socket.as_encoded_bytes(), state)
        && error.kind() != std::io::ErrorKind::NotFound
    {
        tracing::warn!(%error, state, "cannot notify systemd (NOTIFY_SOCKET)");
    }
}

/// Sends to a socket by path, or by abstract name if it begins with `@`.
fn send(socket: &[u8], state: &str) -> std::io::Result<()> {
    use std::os::unix::ffi::OsStrExt as _;
    let address = match socket.strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(std::ffi::OsStr::from_bytes(socket))?,
    };
    UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address).map(drop)
}

/// Stops the pods if the whole machine is shutting down. Otherwise containers keep running.
pub fn stop_pods_if_machine_stops(node: Option<kubelet::shutdown::ShutdownSettings>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let Some(node) = node else { return };
        if std::path::Path::new(STOPPING_MARKER).exists() {
            node.switch.announce_pause();
        } else if node.switch.is_going_down() || machine_is_stopping().await {
            node.switch.announce(true);
        } else {
            return;
        }
        let limit = node.grace.total + STATUS_TIME;
        extend_stop(limit);
        if tokio::time::timeout(limit, node.switch.drained()).await.is_err() {
            tracing::warn!("some pods did not stop in time");
        }
    })
}

/// Asks systemd or OpenRC to wait this much longer before it kills the service.
fn extend_stop(extra: Duration) {
    notify(&format!("EXTEND_TIMEOUT_USEC={}", (extra + STOP_LIMIT).as_micros()));
    let Ok(service) = std::env::var("RC_SVCNAME") else { return };
    // `stop_pre` of the service's script reads this value.
    let path = format!("/run/openrc/options/{service}/extra_seconds");
    if let Err(error) = std::fs::write(&path, extra.as_secs().to_string()) {
        tracing::warn!(%error, path, "cannot ask OpenRC for more time");
    }
}

/// Whether systemd or OpenRC is shutting down the machine.
async fn machine_is_stopping() -> bool {
    if std::env::var_os("RC_SVCNAME").is_some() {
        // OpenRC has this directory from the start of a shutdown, before its runlevel changes.
        return std::path::Path::new("/run/openrc/rc.stopping").exists();
    }

    let asked = tokio::process::Command::from(component_base::programs::command("systemctl"))
        .arg("is-system-running")
        .stdin(Stdio::null())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .output();
    match tokio::time::timeout(SYSTEMD_TIMEOUT, asked).await {
        Ok(Ok(output)) => output.stdout.trim_ascii() == b"stopping",
        // There is no systemd here.
        Ok(Err(_)) | Err(_) => false,
    }
}

/// Stops components one after the other, each within the limit.
pub async fn stop(components: impl IntoIterator<Item = Shutdown>) {
    for component in components {
        component.trigger();
        if !component.drained(DRAIN_LIMIT).await {
            tracing::warn!("some tasks did not stop in time");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn systemd_is_notified_by_either_kind_of_socket() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("notify");
        let name = format!("coracle-test-{}", std::process::id());
        let address = SocketAddr::from_abstract_name(name.as_bytes()).expect("a name");
        for (socket, receiver) in [
            (path.display().to_string(), UnixDatagram::bind(&path)),
            (format!("@{name}"), UnixDatagram::bind_addr(&address)),
        ] {
            let receiver = receiver.expect("bound");
            send(socket.as_bytes(), "READY=1").expect("sent");
            let mut said = [0; 32];
            let length = receiver.recv(&mut said).expect("received");
            assert_eq!(&said[..length], b"READY=1", "{socket}");
        }
        assert!(send(dir.path().join("nobody").as_os_str().as_encoded_bytes(), "READY=1").is_err());
    }
}
