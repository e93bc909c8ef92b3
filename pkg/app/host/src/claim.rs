//! One node for each machine. A second one would replace the first one's rules and take its container runtime.
//!
//! The claim is a socket without a file. Like the rules, it belongs to the network namespace, and it ends with its process.

use std::io::{self, Read as _, Write as _};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail};
use component_base::task::spawn;

const SOCKET: &str = "coracle-node";
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
const ANSWER_BYTES_MAX: u64 = 8 << 10;

/// Claims this machine for the node until the process ends. The error names the node that has it.
pub fn claim_machine(node: &str, data_dir: &Path) -> anyhow::Result<()> {
    let description = format!("{node} (process {}, --data-dir {})", std::process::id(), data_dir.display());
    claim(SOCKET, description)
}

fn claim(socket: &str, description: String) -> anyhow::Result<()> {
    let address = SocketAddr::from_abstract_name(socket)?;
    let listener = match UnixListener::bind_addr(&address) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => return refuse(&address),
        listener => listener.context("claiming this machine for the node")?,
    };
    listener.set_nonblocking(true)?;
    let listener = tokio::net::UnixListener::from_std(listener)?;
    spawn(async move {
        loop {
            match listener.accept().await.and_then(|(stream, _)| stream.into_std()) {
                // The text fits into the socket's buffer. The reader may have left.
                Ok(mut stream) => drop(stream.write_all(description.as_bytes())),
                Err(_) => tokio::time::sleep(ANSWER_LIMIT).await,
            }
        }
    });
    Ok(())
}

fn refuse(address: &SocketAddr) -> anyhow::Result<()> {
    // Any user can take the name, and must not keep a node from starting that way.
    let is_own_user = |stream: &UnixStream| {
        rustix::net::sockopt::socket_peercred(stream).is_ok_and(|peer| peer.uid == rustix::process::geteuid())
    };
    let Some(stream) = connect(address).ok().filter(is_own_user) else {
        tracing::warn!("another user's program has the socket @{SOCKET}, so a second node would not be noticed");
        return Ok(());
    };
    let mut first = String::new();
    // A frozen node cannot describe itself.
    if stream.take(ANSWER_BYTES_MAX).read_to_string(&mut first).is_err() || first.is_empty() {
        "that does not answer".clone_into(&mut first);
    }
    bail!(
        "this machine already runs a node: {first}. Stop it first; for several clusters side by side, use `coracle dev up NAME`"
    )
}

/// Does not wait for room in the listener's queue.
fn connect(address: &SocketAddr) -> io::Result<UnixStream> {
    use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
    rustix::net::connect(&socket, &SocketAddrUnix::new_abstract_name(address.as_abstract_name().unwrap_or_default())?)?;
    let stream = UnixStream::from(socket);
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(ANSWER_LIMIT))?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_second_claim_names_the_first() {
        let socket = format!("coracle-test-{}", uuid::Uuid::new_v4());
        claim(&socket, "one".to_owned()).unwrap();
        let error = claim(&socket, "two".to_owned()).unwrap_err().to_string();
        assert!(error.contains("already runs a node: one."), "{error}");
    }
}
