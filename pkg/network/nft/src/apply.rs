//! Runs nftables transactions with the `nft` program.

use std::process::Stdio;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

/// The timeout of a transaction.
const LIMIT: Duration = Duration::from_secs(60);

fn why_not_started(error: &std::io::Error) -> String {
    match error.kind() {
        std::io::ErrorKind::NotFound => "; install the nftables package".to_owned(),
        _ => format!(": {error}"),
    }
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("starting nft failed{}", why_not_started(.0))]
    Start(#[source] std::io::Error),
    #[error("talking to nft failed")]
    Talk(#[source] std::io::Error),
    #[error("nft refused the rules: {0}")]
    Refused(String),
    #[error("nft did not answer within {} s", LIMIT.as_secs())]
    Slow,
    #[error("cannot watch the kernel's nftables: {0}")]
    Watch(std::io::Error),
}

/// Applies a script atomically.
pub fn apply(script: &str) -> BoxFuture<'_, Result<(), Error>> {
    Box::pin(async move { tokio::time::timeout(LIMIT, run(script)).await.unwrap_or(Err(Error::Slow)) })
}

/// Removes a table that may not exist. Failures do not matter: a kernel without support for its family has no such table.
pub async fn remove(table: &str) {
    let _ = apply(&format!("add table {table}\ndelete table {table}\n")).await;
}

async fn run(script: &str) -> Result<(), Error> {
    let mut command = Command::from(component_base::programs::command("nft"));
    command.args(["-f", "-"]).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().map_err(Error::Start)?;
    // If nft exits early, its own message says more than the broken pipe.
    let written = match child.stdin.take() {
        Some(mut stdin) => stdin.write_all(script.as_bytes()).await,
        None => Ok(()),
    };
    let output = child.wait_with_output().await.map_err(Error::Talk)?;
    if output.status.success() {
        return written.map_err(Error::Talk);
    }
    let text = String::from_utf8_lossy(&output.stderr);
    let first: String = text.trim().chars().take(500).collect();
    Err(Error::Refused(first))
}
