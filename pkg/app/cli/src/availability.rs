//! `coracle availability`: what the loss of each node would do.

use admin_api::paths::SERVERS_PATH;
use admin_api::servers::{ServerList, ServerMember};
use anyhow::{bail, ensure};
use availability::{FailoverSettings, NodeFocus, StoreMember};
use config::availability::AvailabilityOptions;
use config::store::StoreOutputFormat;
use futures::future::LocalBoxFuture;

use crate::admin;

/// The prediction was made, and is bad. It has an exit code of its own.
#[derive(Debug, thiserror::Error)]
#[error("not every workload stays up or returns in time")]
pub struct OutagePredicted;

impl OutagePredicted {
    pub const EXIT_CODE: u8 = 3;
}

pub fn run(options: &AvailabilityOptions) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let servers: ServerList = admin::get(&options.admin, SERVERS_PATH).await?;
        let settings: FailoverSettings = apimachinery::json::from_value(&servers.failover)?;
        let server = |ServerMember { name, voter, reachable, .. }| StoreMember { name, voter, reachable };
        let mut members: Vec<_> = servers.members.into_iter().map(server).collect();
        // A single server without a peer port has no name in the store.
        if let [only] = &mut members[..] {
            only.name = servers.node_name;
        }
        let snapshot = availability::read(&admin::connect(&options.admin).await?, NodeFocus::All).await?;
        let mut report = availability::predict(&snapshot, &settings, &members);
        if let Some(unknown) = options.nodes.iter().find(|name| report.nodes.iter().all(|node| node.name != **name)) {
            bail!("there is no node {unknown:?}");
        }
        report.nodes.retain(|node| options.nodes.is_empty() || options.nodes.contains(&node.name));
        if let Some(namespace) = &options.namespace {
            ensure!(snapshot.has_namespace(namespace), "there is no namespace {namespace:?}");
            report.keep_namespace(namespace);
        }
        let text = match options.output {
            StoreOutputFormat::Table => report.to_string(),
            StoreOutputFormat::Json => serde_json::to_string_pretty(&report)? + "\n",
        };
        print!("{text}");
        ensure!(report.passes(options.within), OutagePredicted);
        Ok(())
    })
}
