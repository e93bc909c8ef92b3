//! Succeeds if a TCP connection can be opened.

use std::time::Duration;

use tokio::net::TcpStream;

use super::ProbeOutcome;

pub async fn probe(host: &str, port: u16, timeout: Duration) -> ProbeOutcome {
    match tokio::time::timeout(timeout, TcpStream::connect((host, port))).await {
        Ok(Ok(_)) => ProbeOutcome::Success,
        Ok(Err(error)) => ProbeOutcome::Failure(format!("dial tcp {host}:{port}: {error}")),
        Err(_) => ProbeOutcome::Failure(format!("dial tcp {host}:{port}: i/o timeout")),
    }
}
