//! Gives a start the URL of its cluster if that comes from a command, from a recovery or from the virtual address.
//! A server that has its cluster announces it there.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _, UdpSocket};
use std::path::Path;

use anyhow::{Context as _, bail};
use cluster_settings::SavedSettings;
use component_base::Shutdown;
use component_base::task::spawn;
use config::ServerOptions;
use config::cluster_wide::RULES;
use join::ClusterClient;
use join::redirection::JoinRedirection;
use membership::{ServerDirectory, giving_way};
use virtual_ip::{ClusterSearch, SearchOutcome, SearchRole};

use crate::conflicting_cluster::api_url;
use crate::{local_node, virtual_addresses};

const PAUSE: std::time::Duration = std::time::Duration::from_millis(500);

/// If this server has a cluster, keeps blank servers from founding another until its `heartbeats` begin. Call it first, as
/// any later step may take long or end the start.
pub async fn announce(options: &ServerOptions, heartbeats: &Shutdown) {
    let data_dir = &options.common.data_dir;
    let has_cluster = ServerDirectory::of(data_dir).has_joined()
        || backup::restore::half_done(data_dir).is_some()
        || giving_way::path(data_dir).exists();
    if !has_cluster || options.is_rehearsal {
        return;
    }

    let flags = &options.virtual_addresses;
    // The start goes on, since only a server that runs can defend its address.
    let saved = saved_vip(data_dir, options.encryption.secrets_encryption_key_file.as_deref()).unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot announce the cluster at its saved virtual IP; start no new server until this one is ready");
        None
    });
    let saved = saved.filter(|saved| flags.vip != Some(*saved));
    for vip in flags.vip.into_iter().chain(saved) {
        virtual_ip::announce_cluster(vip, flags.vip_interface.clone(), heartbeats.clone()).await;
    }
}

/// The cluster's setting at the last run, which this server's own files need not have.
fn saved_vip(data_dir: &Path, key_file: Option<&Path>) -> anyhow::Result<Option<IpAddr>> {
    let saved = SavedSettings::read(data_dir, key_file)?;
    Ok(saved.and_then(|saved| saved.record.values(&RULES).get("vip")?.texts.first()?.parse().ok()))
}

/// After this server's unused cluster has given way, makes this start a join of the other one. Like a wait for a quorum, the
/// wait for that cluster has no limit.
pub async fn follow_used_cluster(options: &mut ServerOptions) -> anyhow::Result<()> {
    let Some(url) = giving_way::resume(&options.common.data_dir).await? else { return Ok(()) };
    // `coracle machine rejoin` may have named another cluster since.
    if JoinRedirection::is_pending(&options.common.data_dir)? {
        return Ok(());
    }

    let file = giving_way::path(&options.common.data_dir);
    let way_out = format!("to found a new cluster instead, remove {} and restart", file.display());
    tracing::info!(url, "joining the cluster at the virtual IP; {way_out}");
    let failed = || format!("this server has given way to the cluster at {url}; {way_out}");
    let token = options.member.token.read()?.ok_or(join::Error::TokenNeeded).with_context(failed)?;
    while !ClusterClient::is_open_to_server(&url, &token).await.with_context(failed)? {
        tokio::time::sleep(PAUSE).await;
    }
    options.member.server = Some(url);
    Ok(())
}

/// Gives this start the URL and the token of `coracle machine rejoin`.
pub fn follow_rejoin(options: &mut ServerOptions) -> Result<Option<JoinRedirection>, join::Error> {
    let found = JoinRedirection::find(&options.common.data_dir, options.member.server.as_deref())?;
    let Some(redirection) = found else { return Ok(None) };

    options.member.server = Some(redirection.server.clone());
    options.member.token.prefer(redirection.token.as_deref());
    Ok(Some(redirection))
}

/// After a notice of `coracle recover`, makes this start one with `--server`, `--token` and `--resync`. An interrupted join
/// goes on with its data.
pub async fn follow_successor(options: &mut ServerOptions) -> Result<(), succession::Error> {
    let Some(notice) = succession::restored::awaited(&options.common.data_dir).await? else { return Ok(()) };

    options.member.server = Some(notice.url);
    options.member.token.prefer(Some(&notice.token));
    options.reset.resync = ServerDirectory::of(&options.common.data_dir).has_joined();
    Ok(())
}

/// Lets a server without data join the cluster at its `--vip`. If it founds that cluster instead, it keeps others from doing
/// so until its `heartbeats` begin.
pub async fn find_at_vip(options: &mut ServerOptions, heartbeats: &Shutdown) -> anyhow::Result<()> {
    let Some(vip) = options.virtual_addresses.vip else { return Ok(()) };
    let Some(role) = role(options, vip).await? else { return Ok(()) };
    let url = api_url(vip, options.api.https_listen_port);
    options.member.server = None;

    let opened = ClusterSearch::open(vip, options.virtual_addresses.vip_interface.as_deref(), role).await;
    if opened.is_err() {
        // This names a wrong flag more exactly.
        virtual_addresses::check(options, &local_node::describe(options)?.ips).await?;
    }
    let mut search = opened.with_context(|| format!("--vip {vip}"))?;
    tracing::info!(%vip, "looking for the cluster at the virtual IP");

    let taken = "another cluster answers at this address. To join it, give its server token as --token; to found a \
                 cluster beside it, give another --vip";
    let refused = || format!("--vip {vip}: the token may be wrong, or {taken}");
    // The cluster may have given a vote to an interrupted join. Then it has no quorum until this server is back.
    let data_dir = &options.common.data_dir;
    let is_awaited = ServerDirectory::of(data_dir).is_joining() && backup::restore::cluster_in(data_dir)?.is_some();
    while search.outcome().await? == SearchOutcome::ClusterExists {
        let Some(token) = options.member.token.read()? else { bail!("--vip {vip}: {taken}") };
        if is_awaited || ClusterClient::is_open_to_server(&url, &token).await.with_context(refused)? {
            tracing::info!(url, "joining the cluster at the virtual IP");
            options.member.server = Some(url);
            return Ok(());
        }
        tokio::time::sleep(PAUSE).await;
    }

    tracing::info!(%vip, "no cluster has the virtual IP; founding one");
    spawn(search.keep_claim(heartbeats.clone()));
    Ok(())
}

/// As in [`find_at_vip`], a URL of this very server names no cluster to join.
pub fn forget_own_url(options: &mut ServerOptions) {
    let (vip, port) = (options.virtual_addresses.vip, options.api.https_listen_port);
    options.member.server.take_if(|url| vip.is_some_and(|vip| is_own(url, port, vip)));
}

/// `None` if the data or `--server` names the cluster.
async fn role(options: &ServerOptions, vip: IpAddr) -> anyhow::Result<Option<SearchRole>> {
    let data_dir = &options.common.data_dir;
    let directory = ServerDirectory::of(data_dir);
    backup::mounted::resume(data_dir)?;
    if directory.has_joined() || backup::restore::half_done(data_dir).is_some() || options.disable_apiserver {
        return Ok(None);
    }
    if options.member.server.as_deref().is_some_and(|url| !is_own(url, options.api.https_listen_port, vip)) {
        return Ok(None);
    }

    if !options.reset.resync {
        directory.complete_join_of_voter().await?;
    }
    let must_join = directory.is_joining() || options.member.non_voting;
    Ok(match (options.member.token.read()?, must_join) {
        _ if directory.has_joined() => None,
        (None, true) => None,
        (None, false) => Some(SearchRole::Founder),
        (Some(_), true) => Some(SearchRole::Joiner),
        (Some(_), false) => Some(SearchRole::Either),
    })
}

/// Whether the URL names this very server, as in a file that all servers share.
fn is_own(url: &str, port: u16, vip: IpAddr) -> bool {
    let found = client::balanced::server_address(url).ok().and_then(|address| address.to_socket_addrs().ok());
    // With `ip_nonlocal_bind`, only the second step fails for another machine's address. It sends nothing.
    let is_local = |address: SocketAddr| {
        let socket = UdpSocket::bind((address.ip(), 0));
        socket.is_ok_and(|socket| socket.connect(address).is_ok())
    };
    found.into_iter().flatten().any(|address| address.port() == port && address.ip() != vip && is_local(address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreadable_settings_do_not_pass_for_those_without_a_virtual_ip() {
        let data = tempfile::tempdir().unwrap();
        assert_eq!(saved_vip(data.path(), None).unwrap(), None);
        std::fs::create_dir_all(data.path().join("server/cluster-settings")).unwrap();
        assert!(saved_vip(data.path(), None).unwrap_err().to_string().contains("cluster-settings"));
    }
}
