//! Finds out why this machine's server does not run, for `coracle status`.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use backup::restore::DAMAGE_REMEDY;
use client::raw;
use config::joining::AdminOptions;
use futures::future::join_all;
use health::{OtherServers, ServerOutage};
use join::ClusterClient;
use rustix::io::Errno;
use server::local_access;

use crate::local_server::LocalServer;
use crate::next_start;
use crate::output::with_causes;

/// This includes an election among the other servers.
const ANSWER_LIMIT: Duration = Duration::from_secs(8);
const REJOIN: &str = "`coracle machine rejoin`";

pub async fn of(server: &LocalServer, admin: &AdminOptions) -> ServerOutage {
    // On such a disk, a server leaves no error.
    if let Some(error) = disk_error(&server.data_dir) {
        return ServerOutage::DiskUnwritable(error);
    }

    // A mistake in the configuration ends a server before it knows where to leave its error.
    let of_next_start = || next_start::check(&server.invocation).err().map(|error| with_causes(&error));
    match local_access::last_error(&server.data_dir).or_else(of_next_start) {
        Some(error) => of_error(error, &server.data_dir).await,
        None if LocalServer::running(admin).is_none() => ServerOutage::Stopped,
        None if membership::ServerDirectory::of(&server.data_dir).has_files() => ServerOutage::Starting,
        None => ServerOutage::WithoutCluster,
    }
}

/// Opening a file for writing changes nothing.
fn disk_error(data_dir: &Path) -> Option<String> {
    let error = File::options().write(true).open(data_dir.join("server/db/LOCK")).err()?;
    matches!(Errno::from_io_error(&error)?, Errno::ROFS | Errno::IO).then(|| error.to_string())
}

/// The errors of damaged files have the remedies for all clusters. Only one of them fits this one.
async fn of_error(error: String, data_dir: &Path) -> ServerOutage {
    let Some(urls) = local_access::other_servers(data_dir) else { return ServerOutage::Failed(error) };
    let of_shared_key =
        || error.split_once("; restore ").filter(|(_, remedy)| remedy.contains(REJOIN) && !urls.is_empty());
    let Some((damage, _)) = error.split_once(DAMAGE_REMEDY).or_else(of_shared_key) else {
        return ServerOutage::Failed(error);
    };

    let token = std::fs::read_to_string(data_dir.join("server/token")).unwrap_or_default();
    let answers =
        join_all(urls.iter().map(|url| tokio::time::timeout(ANSWER_LIMIT, check_ready(url, token.trim())))).await;
    let ready = urls.iter().zip(answers).find(|(_, answer)| matches!(answer, Ok(Ok(()))));
    let others = match (ready, urls.first()) {
        (Some((url, _)), _) => OtherServers::Ready(url.clone()),
        (None, Some(url)) => OtherServers::NotReady(url.clone()),
        (None, None) => OtherServers::None,
    };
    ServerOutage::Damaged(damage.trim_end_matches([' ', '.']).to_owned(), others)
}

/// The token proves that the server belongs to this cluster.
async fn check_ready(url: &str, token: &str) -> anyhow::Result<()> {
    let client = ClusterClient::find(url, token, None).await?.with_token()?;
    raw::get(&client, "/readyz").await?;
    Ok(())
}
