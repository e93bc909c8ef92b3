//! Machines that claim this server's place: a copy of it, or a server of another cluster at its virtual address.

use admin_api::problem::{Problem, area};
use agent::checked_node::CheckedNode;
use failover::node_faults::DUPLICATE_MACHINE;
use host::service;
use membership::copied_server::{CopyRefusal, REPORT_INTERVAL, report_copy};
use storage::Storage;

use crate::context::ServerContext;
use crate::{addresses, conflicting_cluster};

pub fn problems(context: &ServerContext) -> Vec<Problem> {
    let name = &context.node_name;
    let mut problems = Vec::new();
    if let Some(copy) = context.copies.copy() {
        let message = format!("server {name}: the machine at {} is refused as a copy of it", host_of(&copy));
        problems.push(Problem::new(area::SERVERS, DUPLICATE_MACHINE, name, message, &copy_remedy(context)));
    }
    problems.extend(conflicting_cluster::problem(context));
    problems
}

fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

fn copy_remedy(context: &ServerContext) -> String {
    let file = CopyRefusal::path(&context.options.common.data_dir);
    format!(
        "Turn the copy off. Or turn the original off, and run `rm {}` on the copy to let it take over.",
        file.display()
    )
}

/// Returns when this server has turned out to be a copy, and has to restart without its store.
pub async fn wait_until_refused(context: &ServerContext, storage: &Storage) -> anyhow::Result<()> {
    let original = context.copies.original().await;
    Ok(CopyRefusal::save(&context.options.common.data_dir, storage.node_id(), &original)?)
}

/// Runs a refused copy until a signal, or restarts it when the refusal ends.
pub async fn stand_aside(
    context: &ServerContext,
    refusal: CopyRefusal,
    node: Option<CheckedNode>,
) -> anyhow::Result<()> {
    let options = &context.options;
    tracing::error!(
        "this machine is refused as a copy, and stops its pods: the machine at {} is the server. {}",
        host_of(&refusal.original),
        copy_remedy(context)
    );
    service::notify("READY=1");

    let (_, tls) = context.pki.peer_configs(context.certificates.peer())?;
    let own = addresses::of_store(options, &context.inert_flags, *context.first_ips.primary()).to_string();
    let reporting = async {
        while CopyRefusal::path(&options.common.data_dir).exists() {
            if let Err(error) = report_copy(&refusal.owner, &tls, &refusal.original, &own).await {
                tracing::debug!(%error, "the original does not answer");
            }
            tokio::time::sleep(REPORT_INTERVAL).await;
        }
    };
    let withdrawing = async {
        if let Some(node) = &node {
            agent::copied_machine::withdraw(&node.kubelet).await;
        }
    };
    tokio::select! {
        signal = service::wait_for_signal() => signal,
        _ = futures::future::join(reporting, withdrawing) => host::restart::now(),
    }
}
