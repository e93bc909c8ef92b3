//! Decides which cluster a server belongs to: the one in its data, one that a command or a recovery has named, the one at
//! its virtual address, or a new one.
//!
//! Silence is no proof that no cluster exists, because all other servers may be off. So a server that could join creates
//! a cluster only if it is told to.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _, UdpSocket};
use std::path::Path;

use anyhow::{Context as _, anyhow};
use cluster_settings::SavedSettings;
use component_base::Shutdown;
use config::ServerOptions;
use config::cluster_wide::RULES;
use join::ClusterClient;
use join::redirection::JoinRedirection;
use membership::{ServerDirectory, reset};
use virtual_ip::Patience;

use crate::conflicting_cluster::api_url;
use crate::{local_node, virtual_addresses};

const PAUSE: std::time::Duration = std::time::Duration::from_millis(500);

/// If this server has a cluster, keeps blank servers from creating another until its `heartbeats` begin. Call it first, as
/// any later step may take long or end the start.
pub async fn announce(options: &ServerOptions, heartbeats: &Shutdown) {
    let data_dir = &options.common.data_dir;
    if !has_cluster(data_dir) || options.is_rehearsal {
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

fn has_cluster(data_dir: &Path) -> bool {
    ServerDirectory::of(data_dir).has_joined() || backup::restore::half_done(data_dir).is_some()
}

/// The cluster's setting at the last run, which this server's own files need not have.
fn saved_vip(data_dir: &Path, key_file: Option<&Path>) -> anyhow::Result<Option<IpAddr>> {
    let saved = SavedSettings::read(data_dir, key_file)?;
    Ok(saved.and_then(|saved| saved.record.values(&RULES).get("vip")?.texts.first()?.parse().ok()))
}

/// Makes this start a join of the cluster at `url`, whatever the flags say.
fn join_at(options: &mut ServerOptions, url: String) {
    options.member.server = Some(url);
    options.member.cluster_init = false;
}

/// Gives this start the URL and the token of `coracle machine rejoin`.
pub fn follow_rejoin(options: &mut ServerOptions) -> Result<Option<JoinRedirection>, join::Error> {
    let found = JoinRedirection::find(&options.common.data_dir, options.member.server.as_deref())?;
    let Some(redirection) = found else { return Ok(None) };

    join_at(options, redirection.server.clone());
    options.member.token.prefer(redirection.token.as_deref());
    Ok(Some(redirection))
}

/// After a notice of `coracle recover`, sets the replaced store aside, and makes this start a join of the restored cluster.
pub async fn follow_successor(options: &mut ServerOptions) -> anyhow::Result<()> {
    let data_dir = &options.common.data_dir;
    let Some(notice) = succession::restored::awaited(data_dir).await? else { return Ok(()) };

    backup::mounted::resume(data_dir)?;
    if backup::restore::cluster_in(data_dir)? == Some(notice.replaces) {
        tracing::warn!("joining the restored cluster; {}", reset::set_aside(data_dir)?);
    }
    join_at(options, notice.url);
    options.member.token.prefer(Some(&notice.token));
    Ok(())
}

/// Lets a server without data and without `--server` wait for the cluster at its `--vip`, or create it. A creator keeps others
/// from doing the same until its `heartbeats` begin.
pub async fn find_or_create(options: &mut ServerOptions, heartbeats: &Shutdown) -> anyhow::Result<()> {
    let data_dir = options.common.data_dir.clone();
    let directory = ServerDirectory::of(&data_dir);
    backup::mounted::resume(&data_dir)?;
    directory.complete_join_of_voter().await?;
    if has_cluster(&data_dir) || options.disable_apiserver {
        return Ok(());
    }
    let must_join = directory.is_joining() || options.member.non_voting;
    let token = options.member.token.read()?;
    if token.is_some() || !must_join {
        forget_own_url(options);
    }
    let (Some(vip), None) = (options.virtual_addresses.vip, &options.member.server) else { return Ok(()) };
    virtual_addresses::check(options, &local_node::describe(options)?.ips).await?;

    let interface = options.virtual_addresses.vip_interface.clone();
    if !must_join && (options.member.cluster_init || token.is_none()) {
        tracing::info!(%vip, "listening for a cluster at the virtual IP");
        let patience = if token.is_some() { Patience::Long } else { Patience::Short };
        if !virtual_ip::has_cluster(vip, interface.as_deref(), patience)
            .await
            .with_context(|| format!("--vip {vip}"))?
        {
            tracing::info!(%vip, "no cluster has the virtual IP; creating one");
            virtual_ip::announce_cluster(vip, interface, heartbeats.clone()).await;
            return Ok(());
        }
    }

    let taken = "another cluster answers at this address. To join it, give its server token as --token; to create a \
                 cluster beside it, give another --vip";
    let Some(token) = token else { return if must_join { Ok(()) } else { Err(anyhow!("--vip {vip}: {taken}")) } };
    let refused = || format!("--vip {vip}: the token may be wrong, or {taken}");
    let url = api_url(vip, options.api.https_listen_port);
    // The cluster may have given a vote to an interrupted join. Then it has no quorum until this server is back.
    let is_awaited = directory.is_joining() && backup::restore::cluster_in(&data_dir)?.is_some();
    // Like a wait for a quorum, this has no limit.
    while !is_awaited && !ClusterClient::is_open_to_server(&url, &token).await.with_context(refused)? {
        tokio::time::sleep(PAUSE).await;
    }
    tracing::info!(url, "joining the cluster at the virtual IP");
    join_at(options, url);
    Ok(())
}

/// Drops a `--server` that names no other machine, as in a file that all servers share. The server then looks for its cluster at
/// the virtual IP, or creates it if it is told to.
pub fn forget_own_url(options: &mut ServerOptions) {
    let (vip, is_told) = (options.virtual_addresses.vip, options.member.cluster_init);
    let port = options.api.https_listen_port;
    let is_vip = |url: &str| addresses_of(url).any(|address| Some(address.ip()) == vip && address.port() == port);
    options
        .member
        .server
        .take_if(|url| (is_told && is_vip(url)) || ((is_told || vip.is_some()) && is_own_url(url, port, vip)));
}

/// Whether `url` names this machine's server, whose API has this port. The virtual IP names whichever server has it.
pub fn is_own_url(url: &str, port: u16, vip: Option<IpAddr>) -> bool {
    addresses_of(url).any(|address| address.port() == port && Some(address.ip()) != vip && is_local(address))
}

fn addresses_of(url: &str) -> impl Iterator<Item = SocketAddr> {
    client::balanced::server_address(url).ok().and_then(|address| address.to_socket_addrs().ok()).into_iter().flatten()
}

/// With `ip_nonlocal_bind`, only the second step fails for another machine's address. It sends nothing.
fn is_local(address: SocketAddr) -> bool {
    UdpSocket::bind((address.ip(), 0)).is_ok_and(|socket| socket.connect(address).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_the_own_one_by_any_local_name_but_not_by_the_virtual_ip() {
        let loopback = Some(IpAddr::from([127, 0, 0, 1]));
        assert!(is_own_url("https://localhost:6443", 6443, None));
        assert!(
            !is_own_url("https://127.0.0.1:16443", 6443, None) && !is_own_url("https://127.0.0.1:6443", 6443, loopback)
        );
    }

    #[test]
    fn unreadable_settings_do_not_pass_for_those_without_a_virtual_ip() {
        let data = tempfile::tempdir().unwrap();
        assert_eq!(saved_vip(data.path(), None).unwrap(), None);
        std::fs::create_dir_all(data.path().join("server/cluster-settings")).unwrap();
        assert!(saved_vip(data.path(), None).unwrap_err().to_string().contains("cluster-settings"));
    }
}
