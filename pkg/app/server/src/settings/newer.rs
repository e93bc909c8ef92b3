//! Asks the other servers for the record, before this one's store is open.

use std::net::SocketAddr;
use std::time::Duration;

use cluster_settings::SettingsRecord;
use config::ServerOptions;
use futures::future::join_all;
use join::ClusterClient;
use serde_json::Value;

use crate::context::TOKEN_FILE;

const ANSWER_LIMIT: Duration = Duration::from_secs(5);

/// The newest record after `revision`. An older one may lack a protection.
pub async fn ask_others(flags: &ServerOptions, revision: u64) -> Option<SettingsRecord> {
    if flags.is_rehearsal {
        return None;
    }

    let data_dir = &flags.common.data_dir;
    let token = std::fs::read_to_string(data_dir.join(TOKEN_FILE)).ok()?;
    // The store knows only the others' peer ports. Their API most likely has the same port as ours.
    let others = backup::restore::others_in(data_dir).unwrap_or_default();
    let addresses = others.iter().filter_map(|other| other.address.parse::<SocketAddr>().ok());
    let urls =
        addresses.map(|address| format!("https://{}", SocketAddr::new(address.ip(), flags.api.https_listen_port)));
    let urls = Vec::from_iter(urls.chain(flags.member.server.clone()));

    let answers = join_all(urls.iter().map(|url| ask(url, token.trim()))).await;
    let newest = answers.into_iter().flatten().max_by_key(|record| record["revision"].as_u64());
    let newer = newest.filter(|record| record["revision"].as_u64() > Some(revision))?;
    SettingsRecord::parse(newer.to_string().as_bytes()).ok()
}

async fn ask(url: &str, token: &str) -> Option<Value> {
    let asking = async { ClusterClient::find(url, token, None).await?.request_settings().await };
    tokio::time::timeout(ANSWER_LIMIT, asking).await.ok()?.ok()
}
