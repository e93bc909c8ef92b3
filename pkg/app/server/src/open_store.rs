//! This server's store, alone or as a member of several.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, bail};
use component_base::clock::{Clock as _, SystemClock};
use config::ServerOptions;
use membership::JoiningServer;
use storage::{KeepState, OpenError, PeerConfig, Storage};
use tokio::net::TcpListener;

use crate::context::ServerContext;
use crate::{addresses, store_report};

/// Listens for other servers, so that a single server can grow into a cluster without a restart. Without
/// `--cluster-init` or `--server`, a port in use means that no server can join, not that this one cannot start.
pub async fn listen(options: &ServerOptions) -> anyhow::Result<Option<TcpListener>> {
    // A server of production that reached this port would learn that it was replaced, and stop.
    if options.is_rehearsal {
        return Ok(None);
    }

    let member = &options.member;
    let address = SocketAddr::new(options.api.bind_address, member.peer_port);
    match component_base::listen(address).await {
        Ok(listener) => Ok(Some(listener)),
        Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => {
            if member.cluster_init || member.server.is_some() {
                bail!(agent::start_check::port_in_use("peer-port", address.port()));
            }
            tracing::warn!(port = address.port(), "the peer port is in use; other servers cannot join (--peer-port)");
            Ok(None)
        }
        Err(error) => Err(error).with_context(|| format!("listening on {address} (--bind-address, --peer-port)")),
    }
}

/// Opens the store, and finishes a join in progress.
pub async fn open(
    context: &ServerContext,
    listener: Option<TcpListener>,
    joining: Option<JoiningServer>,
) -> anyhow::Result<Storage> {
    let options = &context.options;
    let advertise = addresses::of_store(options, &context.inert_flags, *context.first_ips.primary()).to_string();
    let mut config = storage::Config::new(options.common.data_dir.join("server/db"));
    if let Some(listener) = listener {
        let (server, client) = context.pki.peer_configs(context.certificates.peer())?;
        config.peers = Some(PeerConfig {
            listener: Arc::new(listener),
            advertise: advertise.clone(),
            name: context.node_name.clone(),
            server: Arc::new(server),
            client: Arc::new(client),
            copies: context.copies.clone(),
        });
    }
    config.encryption = storage::Encryption { prefix: registry::SECRET_KEYS, keys: context.pki.secret_keys() };
    config.join = joining.is_some();
    config.non_voting = options.member.non_voting;
    let data_dir = options.common.data_dir.clone();
    let save = Arc::new(move |state| keep_state(&data_dir, state));
    config.keep_state = Some(KeepState { save, expires: registry::expires });
    config.timing = options.store.timing()?;
    config.version = store_report::version();
    config.quota_bytes = options.store.store_quota;
    let memory =
        |(bytes, swap_bytes)| storage::MemberMemory { bytes, swap_bytes, used_bytes: host::memory::used_bytes };
    config.memory = host::memory::size_and_swap().map(memory);
    // The quota of a full store must be able to grow.
    config.urgency_of = |key, body| match key == cluster_settings::STORE_KEY.as_bytes() {
        true => storage::Urgency::Cluster,
        false => registry::urgency(key, body),
    };
    let storage = open_when_there_is_space(config).await.inspect_err(|_| {
        if let Some(joining) = &joining {
            joining.give_up();
        }
    })?;
    if let Some(joining) = joining {
        joining.finish(&storage, &advertise, options.member.non_voting).await?;
    }
    // A refused join must leave no file behind.
    migrations::initialize(&options.common.data_dir)?;
    // The only voter has taken over by a reset.
    let voters = storage.voter_ids();
    if options.member.non_voting && voters.len() > 1 && voters.contains(&storage.node_id()) {
        tracing::warn!(
            "this server has a vote and keeps it; for --non-voting, run `coracle server remove`, then `coracle machine rejoin`"
        );
    }
    Ok(storage)
}

/// Saves a state that the leader's is about to replace.
fn keep_state(data_dir: &Path, state: backup::restore::StoreState) -> std::io::Result<()> {
    let saved = backup::replaced::save_state(data_dir, state, SystemClock.wall().as_secs());
    let saved = saved.map_err(std::io::Error::other).inspect_err(|error| {
        if client::should_log(data_dir) {
            tracing::error!(%error, "this server cannot follow the leader until it has saved its own store");
        }
    })?;
    tracing::warn!("the leader may lack the last writes of this server; {saved}");
    Ok(())
}

/// A server that starts on a full disk waits, as a running one does.
async fn open_when_there_is_space(config: storage::Config) -> Result<Storage, OpenError> {
    const PAUSE: std::time::Duration = std::time::Duration::from_secs(2);
    loop {
        match Storage::open(config.clone()).await {
            Err(OpenError::DiskFull { path, .. }) => {
                if client::should_log(&path) {
                    tracing::error!(path = %path.display(), "the store's disk is full; waiting for space");
                }
            }
            outcome => return outcome,
        }
        tokio::time::sleep(PAUSE).await;
    }
}
