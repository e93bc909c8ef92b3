//! A port on the loopback address of every node that leads to a live server. Network plugins that replace the proxy need
//! it, because no Service works before they run. TLS passes through.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use client::ServerList;
use component_base::Shutdown;
use component_base::backoff::Backoff;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

const CONNECTIONS_MAX: usize = 1024;
const CONNECT_LIMIT: Duration = Duration::from_secs(3);
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);

/// Port 0 turns it off. If another program has the port, the node runs without it until it is free.
pub fn start(port: u16, servers: ServerList, shutdown: &Shutdown) {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let own_names = [address.to_string(), format!("localhost:{port}")];
    if port == 0 || servers.all().iter().any(|server| own_names.contains(server)) {
        return;
    }

    let connections = shutdown.clone();
    shutdown.spawn_until_triggered(async move { serve(listen(address).await, servers, connections).await });
}

async fn listen(address: SocketAddr) -> TcpListener {
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
    loop {
        match component_base::listen(address).await {
            Ok(listener) => return listener,
            Err(error) if backoff.failures() == 0 => {
                tracing::warn!(%address, %error, "cannot open the local port for the API; free it, or set --lb-server-port");
            }
            Err(_) => {}
        }
        backoff.wait().await;
    }
}

async fn serve(listener: TcpListener, servers: ServerList, shutdown: Shutdown) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Ok(slot) = slots.clone().acquire_owned().await {
        let Ok((client, _)) = listener.accept().await else {
            // The process has most likely run out of file descriptors.
            tokio::time::sleep(RETRY_MIN).await;
            continue;
        };

        let servers = servers.clone();
        shutdown.spawn_until_triggered(async move {
            if let Err(error) = relay(client, &servers).await {
                tracing::debug!(%error, "a connection through the local port for the API has failed");
            }
            drop(slot);
        });
    }
}

/// The connection ends when the node turns to another server: its heartbeats notice a dead one long before TCP does.
async fn relay(mut client: TcpStream, servers: &ServerList) -> std::io::Result<()> {
    let mut changes = servers.changes();
    let (name, mut server) = connect(servers).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;

    let left = async { while changes.changed().await.is_ok() && servers.current().is_none_or(|now| now == name) {} };
    tokio::select! {
        copied = tokio::io::copy_bidirectional(&mut client, &mut server) => copied.map(drop),
        () = left => Ok(()),
    }
}

async fn connect(servers: &ServerList) -> std::io::Result<(String, TcpStream)> {
    for server in servers.order() {
        if let Ok(Ok(stream)) = tokio::time::timeout(CONNECT_LIMIT, TcpStream::connect(server.as_str())).await {
            return Ok((server, stream));
        }
    }
    Err(std::io::Error::other("no server answers"))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpSocket;

    use super::*;

    #[tokio::test]
    async fn a_connection_passes_a_server_that_refuses() {
        let any_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let refusing = TcpSocket::new_v4().unwrap();
        refusing.bind(any_port).unwrap();
        let live = listen(any_port).await;
        let servers = ServerList::new(&live.local_addr().unwrap().to_string(), None);
        servers.learn(vec![refusing.local_addr().unwrap().to_string()]);

        let local = listen(any_port).await;
        let mut client = TcpStream::connect(local.local_addr().unwrap()).await.unwrap();
        component_base::task::spawn(serve(local, servers, Shutdown::new()));
        live.accept().await.unwrap().0.write_u8(7).await.unwrap();
        assert_eq!(client.read_u8().await.unwrap(), 7);
    }
}
