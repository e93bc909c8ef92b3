//! `--server`: this server joins the cluster at that URL, or checks that it still belongs to it.

use std::sync::Arc;

use anyhow::{anyhow, bail};
use component_base::clock::{Clock as _, SystemClock};
use config::ServerOptions;
use join::ClusterClient;
use join::protocol::KeysRequest;
use membership::{JoiningServer, ServerAdmission, ServerDirectory, reset};

/// Gets the keys of the cluster to join. Returns `None` if this server joins none, or has joined already.
pub async fn begin(options: &ServerOptions, name: &str) -> anyhow::Result<Option<JoiningServer>> {
    let data_dir = &options.common.data_dir;
    let directory = ServerDirectory::of(data_dir);
    if let Some(url) = options.member.server.as_deref().filter(|_| directory.has_joined())
        && let Some(token) = options.member.token.read()?
    {
        let info = async { ClusterClient::find(url, &token, None).await?.cluster_info().await };
        let known = ClusterClient::known(url, None, pki::Pki::server_authorities_in(&data_dir.join("server/tls"))?)?;
        let missed_rotation = known.has_replaced_authorities();
        reset::check_timeline(data_dir, &token, info, missed_rotation).await?;
    }
    let Some(url) = options.member.server.as_deref().filter(|_| !directory.has_joined()) else {
        if directory.is_joining() {
            bail!(
                "this server has not finished joining a cluster: give --server and --token, or run `coracle machine rejoin`"
            );
        }
        return Ok(None);
    };
    let token = token(options)?;
    Ok(Some(JoiningServer::begin(directory, &token, request_keys(options, url, &token, name)).await?))
}

pub fn token(options: &ServerOptions) -> anyhow::Result<String> {
    options.member.token.read()?.ok_or_else(|| {
        anyhow!(
            "the server token is needed to join: give --token, --token-file or CORACLE_TOKEN; it is in server/token in the \
             data directory of a server"
        )
    })
}

async fn request_keys(
    options: &ServerOptions,
    url: &str,
    token: &str,
    name: &str,
) -> Result<ServerAdmission, join::Error> {
    let cluster = Arc::new(ClusterClient::find(url, token, None).await?);
    let request = KeysRequest {
        name: name.to_owned(),
        version: component_base::version::git_version(),
        time: SystemClock.wall().as_secs(),
        settings: options.shared_settings(),
        agent_token: options.member.agent_token().map(auth::authn::join_token::hash),
    };
    let keys = cluster.request_keys(&request).await?;
    let ca_pem = cluster.ca_pem().to_owned();
    let name = name.to_owned();
    let request_membership = Box::new(move |request| {
        let cluster = cluster.clone();
        let name = name.clone();
        Box::pin(async move { cluster.request_membership(&name, &request).await }) as _
    });
    Ok(ServerAdmission { ca_pem, keys, request_membership })
}
