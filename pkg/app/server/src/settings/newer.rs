//! Asks the other servers for the record, before this one's store is open.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use cluster_settings::SettingsRecord;
use component_base::files;
use config::ServerOptions;
use futures::future::join_all;
use join::ClusterClient;
use serde_json::Value;

use crate::context::TOKEN_FILE;

const ANSWER_LIMIT: Duration = Duration::from_secs(5);

/// The newest record after `revision`. An older one may lack a protection.
pub async fn ask_others(flags: &ServerOptions, revision: u64) -> io::Result<Option<SettingsRecord>> {
    if flags.is_rehearsal {
        return Ok(None);
    }

    let data_dir = &flags.common.data_dir;
    let Some(token) = files::read_text(data_dir.join(TOKEN_FILE))? else { return Ok(None) };
    // The store knows only the others' peer ports. Their API most likely has the same port as ours.
    let others = backup::restore::others_in(data_dir).unwrap_or_default();
    let addresses = others.iter().filter_map(|other| other.address.parse::<SocketAddr>().ok());
    let urls =
        addresses.map(|address| format!("https://{}", SocketAddr::new(address.ip(), flags.api.https_listen_port)));
    let urls = Vec::from_iter(urls.chain(flags.member.server.clone()));

    let answers = join_all(urls.iter().map(|url| ask(url, token.trim()))).await;
    let newest = answers.into_iter().flatten().max_by_key(|record| record["revision"].as_u64());
    let newer = newest.filter(|record| record["revision"].as_u64() > Some(revision));
    Ok(newer.and_then(|newer| SettingsRecord::parse(newer.to_string().as_bytes()).ok()))
}

async fn ask(url: &str, token: &str) -> Option<Value> {
    let asking = async { ClusterClient::find(url, token, None).await?.request_settings().await };
    tokio::time::timeout(ANSWER_LIMIT, asking).await.ok()?.ok()
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use config::{Cli, Command};

    use super::*;

    #[tokio::test]
    async fn only_a_missing_token_means_that_nobody_can_be_asked() {
        let data = tempfile::tempdir().unwrap();
        let line = ["coracle", "server", "--data-dir", data.path().to_str().unwrap()];
        let Command::Server(flags) = Cli::parse_from(line).command else { panic!("no server") };
        assert!(ask_others(&flags, 0).await.unwrap().is_none());
        std::fs::create_dir_all(data.path().join(TOKEN_FILE)).unwrap();
        assert!(ask_others(&flags, 0).await.is_err_and(|error| error.kind() == io::ErrorKind::IsADirectory));
    }
}
