//! `coracle availability`: what the loss of each node would do.

use anyhow::{Context as _, bail, ensure};
use auth::bootstrap::joining::SERVERS_PATH;
use availability::{Focus, Server, Settings};
use config::availability::AvailabilityOptions;
use config::store::Form;
use serde::Deserialize;
use server::quota_usage::AdmissionUsage;

use crate::admin;

/// The prediction was made, and is bad. It has an exit code of its own.
#[derive(Debug, thiserror::Error)]
#[error("not every workload stays up or returns in time")]
pub struct Unavailable;

impl Unavailable {
    pub const EXIT_CODE: u8 = 3;
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Servers {
    members: Vec<Server>,
    failover: Option<Settings>,
    /// Of the server that answers.
    #[serde(default)]
    node_name: String,
}

pub async fn run(options: &AvailabilityOptions) -> anyhow::Result<()> {
    let mut servers: Servers = serde_json::from_value(admin::get(&options.admin, SERVERS_PATH).await?)?;
    let settings = servers.failover.context("the server has an earlier version; upgrade it first")?;
    // A single server without a peer port has no name in the store.
    if let [only] = &mut servers.members[..] {
        only.name = servers.node_name;
    }
    let snapshot = availability::read(&admin::connect(&options.admin).await?, Focus::All).await?;
    let mut report = availability::predict(&snapshot, &settings, &servers.members, &AdmissionUsage);
    if let Some(unknown) = options.nodes.iter().find(|name| report.nodes.iter().all(|node| node.name != **name)) {
        bail!("there is no node {unknown:?}");
    }
    report.nodes.retain(|node| options.nodes.is_empty() || options.nodes.contains(&node.name));
    if let Some(namespace) = &options.namespace {
        ensure!(snapshot.has_namespace(namespace), "there is no namespace {namespace:?}");
        report.keep_namespace(namespace);
    }
    let text = match options.output {
        Form::Table => report.to_string(),
        Form::Json => serde_json::to_string_pretty(&report)? + "\n",
    };
    print!("{text}");
    ensure!(report.passes(options.within), Unavailable);
    Ok(())
}
