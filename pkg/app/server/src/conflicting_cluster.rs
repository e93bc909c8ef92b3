//! Another cluster that wants this one's virtual addresses: an unused cluster gives way to it, and the status names it.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use admin_api::problem::{Problem, area};
use component_base::backoff::Backoff;
use join::ClusterClient;
use membership::{giving_way, unused};
use storage::Storage;
use virtual_ip::{ConflictingCluster, Precedence, PrecedenceReason};

use crate::context::{ServerContext, TOKEN_FILE};

const RETRY_FIRST: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(5);
/// The pause after the other cluster has refused the token.
const RETRY_REFUSED: Duration = Duration::from_secs(15);

/// Returns when this server's unused cluster has given way, and the server has to restart to join the other one.
///
/// Heartbeats prove nothing, so that cluster must also accept the token of this server's settings at the virtual IP.
pub async fn wait_until_given_way(context: &ServerContext, storage: &Storage) -> anyhow::Result<()> {
    let mut conflict = context.conflicting_cluster.subscribe();
    let mut retry = Backoff::new(RETRY_FIRST, RETRY_MAX);
    loop {
        let other = conflict.borrow_and_update().as_ref().filter(|other| has_more_use(other)).map(|other| other.id);
        let options = context.current_options();
        let token =
            options.member.token.read().ok().flatten().filter(|_| other.is_some() && unused::is_unused(storage));
        let (Some(vip), Some(token), Some(own)) = (options.virtual_addresses.vip, token, storage.cluster_id()) else {
            conflict.changed().await?;
            continue;
        };

        let url = api_url(vip, options.api.https_listen_port);
        match admitting_cluster(&url, &token).await {
            Ok(found) if found == other && unused::is_unused(storage) => {
                tracing::warn!(url, "a cluster that is in use has the same token; restarting to join it");
                return Ok(giving_way::record(&options.common.data_dir, own, &url)?);
            }
            Err(error @ join::Error::Token(_)) => {
                if client::should_log("token of the other cluster") {
                    tracing::warn!(%error, "this server cannot join the other cluster at its virtual IP");
                }
                tokio::time::sleep(RETRY_REFUSED).await;
            }
            _ => retry.wait().await,
        }
    }
}

fn has_more_use(other: &ConflictingCluster) -> bool {
    other.precedence == Precedence::Theirs(PrecedenceReason::Use) && other.is_first_ready
}

/// The ID of the cluster at `url`, if that takes a server with this token.
async fn admitting_cluster(url: &str, token: &str) -> Result<Option<u64>, join::Error> {
    let cluster = ClusterClient::find(url, token, None).await?;
    cluster.check_server_token().await?;
    Ok(cluster.cluster_info().await?.timeline.cluster)
}

pub fn api_url(host: IpAddr, port: u16) -> String {
    format!("https://{}", SocketAddr::new(host, port))
}

pub fn problem(context: &ServerContext) -> Option<Problem> {
    let other = context.conflicting_cluster.borrow().clone().filter(|other| other.is_reported_here)?;
    let options = context.current_options();
    let reporter = Reporter {
        name: context.node_name.clone(),
        host: *context.advertised.borrow(),
        port: options.api.https_listen_port,
        token_file: options.common.data_dir.join(TOKEN_FILE),
    };
    let message = message(crate::virtual_addresses::first_address(&options)?, &other);
    Some(Problem::new(area::NETWORK, "OtherCluster", "", message, &reporter.remedy(&other)?))
}

fn message(address: IpAddr, other: &ConflictingCluster) -> String {
    let finding = match other.precedence {
        Precedence::Ours(PrecedenceReason::Use) => "; it has no applications",
        Precedence::Theirs(PrecedenceReason::Use) => "; this cluster has no applications",
        Precedence::Ours(PrecedenceReason::Age) => "; it came to the address after this cluster",
        Precedence::Theirs(PrecedenceReason::Age) => "; it had the address before this cluster",
        Precedence::Ours(PrecedenceReason::Timeline) => "; its data is from before a reset or restore",
        Precedence::Theirs(PrecedenceReason::Timeline) => "; this cluster's data is from before a reset or restore",
        Precedence::Undecided => "",
    };
    let servers = Vec::from_iter(other.servers.iter().map(IpAddr::to_string)).join(" and ");
    format!("{address}: another cluster answers at this address, with a server at {servers}{finding}")
}

/// The server that reports the conflict.
struct Reporter {
    name: String,
    host: IpAddr,
    port: u16,
    token_file: PathBuf,
}

impl Reporter {
    /// Both sides name the same direction, which leads into the cluster that comes first.
    fn remedy(&self, other: &ConflictingCluster) -> Option<String> {
        const OTHERWISE: &str = "Otherwise give one of the clusters another address.";
        let Self { name, host, port, token_file } = self;
        let theirs = *other.servers.first()?;
        let (reason, to, from, keeper) = match other.precedence {
            Precedence::Ours(reason) => (reason, *host, format!("the server at {theirs}"), name.clone()),
            Precedence::Theirs(reason) => (reason, theirs, name.clone(), format!("the server at {theirs}")),
            Precedence::Undecided => {
                return Some(format!(
                    "If both are meant to be one cluster, compare `coracle kubectl get all -A` on them, and run \
                     `coracle machine rejoin` on the servers of the one that lacks your applications. {OTHERWISE}"
                ));
            }
        };

        let mut remedy = format!(
            "If both are meant to be one cluster, run `coracle machine rejoin --server {} --token TOKEN` on {from} and on \
             any other machine of its cluster, with the token from {} of {keeper}.",
            api_url(to, *port),
            token_file.display()
        );
        if reason != PrecedenceReason::Use {
            remedy += " That sets their objects aside, so first copy those that you need.";
        }
        if !other.is_first_ready {
            remedy += &format!(" Before that, {keeper} must be ready; see its status.");
        }
        Some(format!("{remedy} {OTHERWISE}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn remedy(name: &str, [own, other]: [u8; 2], precedence: Precedence) -> String {
        let host = IpAddr::from([192, 0, 2, own]);
        let reporter = Reporter { name: name.to_owned(), host, port: 6443, token_file: "/d/server/token".into() };
        let servers = vec![IpAddr::from([192, 0, 2, other])];
        let other = ConflictingCluster { id: 7, servers, precedence, is_first_ready: true, is_reported_here: true };
        reporter.remedy(&other).unwrap()
    }

    #[test]
    fn the_remedies_of_both_sides_lead_into_the_cluster_that_comes_first() {
        const COMMAND: &str = "`coracle machine rejoin --server https://192.0.2.2:6443 --token TOKEN`";
        for reason in [PrecedenceReason::Use, PrecedenceReason::Age, PrecedenceReason::Timeline] {
            let of_real = remedy("real", [2, 1], Precedence::Ours(reason));
            assert!(of_real.contains(&format!("{COMMAND} on the server at 192.0.2.1 ")), "{of_real}");
            let of_blank = remedy("blank", [1, 2], Precedence::Theirs(reason));
            assert!(of_blank.contains(&format!("{COMMAND} on blank ")), "{of_blank}");
        }
        assert!(!remedy("blank", [1, 2], Precedence::Undecided).contains("--server"));
    }
}
