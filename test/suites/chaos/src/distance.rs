//! Puts the servers far apart: their stores talk through relays that hold every byte back. This needs no netem.

use std::net::UdpSocket;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use crate::group::Group;

const PEER_PORT: u16 = 2380;

/// Adds a round trip time to all new connections between the servers.
pub async fn separate(group: &Group, round_trip: Duration) -> anyhow::Result<()> {
    let mut rules = "add table ip far; add chain ip far out { type nat hook output priority -150; }".to_owned();
    for server in &group.servers {
        let target = format!("{}:{PEER_PORT}", server.address);
        // Finds this process's address on the hosts' network.
        let route = UdpSocket::bind("0.0.0.0:0")?;
        route.connect(&target)?;
        let listener = TcpListener::bind((route.local_addr()?.ip(), 0)).await?;
        let address = &server.address;
        let relay_address = listener.local_addr()?;
        rules += &format!("; add rule ip far out ip daddr {address} tcp dport {PEER_PORT} dnat to {relay_address}");
        tokio::spawn(async move {
            while let Ok((caller, _)) = listener.accept().await {
                tokio::spawn(relay(caller, target.clone(), round_trip / 2));
            }
        });
    }
    group.servers.iter().try_for_each(|server| server.host.lock().run(&format!("nft -- {rules}")).map(drop))
}

async fn relay(caller: TcpStream, target: String, delay: Duration) -> std::io::Result<()> {
    let server = TcpStream::connect(target).await?;
    caller.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let caller = caller.into_split();
    let server = server.into_split();
    tokio::join!(pass_on(caller.0, server.1, delay), pass_on(server.0, caller.1, delay));
    Ok(())
}

async fn pass_on(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: Duration) {
    let (sender, mut under_way) = mpsc::channel(1024);
    tokio::spawn(async move {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            if sender.send((Instant::now() + delay, buffer[..length].to_vec())).await.is_err() {
                return;
            }
        }
    });
    while let Some((due, bytes)) = under_way.recv().await {
        sleep_until(due).await;
        if to.write_all(&bytes).await.is_err() {
            return;
        }
    }
}
