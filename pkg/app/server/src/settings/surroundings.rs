//! The checks of a change that need the store or other machines. A refusal by them never stops a start.

use std::time::Duration;

use anyhow::{anyhow, ensure};
use apimachinery::meta::ObjectExt as _;
use config::cluster_wide::RULES;
use config::{ServerOptions, names};
use storage::{ListOptions, Storage};

use super::pod_network;
use crate::context::ServerContext;
use crate::virtual_addresses;

const BUCKET_LIMIT: Duration = Duration::from_secs(20);

/// `keys` have new values in `options`.
pub async fn check(
    context: &ServerContext,
    storage: &Storage,
    options: &ServerOptions,
    keys: &[String],
) -> anyhow::Result<()> {
    let is_new = |key: &str| keys.iter().any(|changed| changed == key);
    if is_new("cluster-domain") {
        names::check_domain("cluster-domain", &options.network.cluster_domain)?;
    }
    if is_new("tls-san") {
        options.api.tls_san.iter().try_for_each(|name| names::check_certificate_name("tls-san", name))?;
    }
    if is_new("flannel-backend") {
        pod_network::check_port(storage, &options.node)?;
    }
    if pod_network::KEYS.into_iter().any(is_new) {
        pod_network::check_nodes(storage, &options.node)?;
    }
    if is_new("store-quota") && options.store.store_quota != 0 {
        let bytes = storage.states().await.into_iter().filter_map(|(_, report)| Some(report?.bytes)).max().unwrap_or(0);
        ensure!(options.store.store_quota > bytes, "--store-quota: the store has {bytes} bytes already");
    }

    let node_ips = *context.node_ips.borrow();
    let has_new_address = virtual_addresses::KEYS.into_iter().any(is_new);
    if has_new_address || virtual_addresses::check(&context.current_options(), &node_ips).await.is_ok() {
        virtual_addresses::check(options, &node_ips).await?;
    }
    if has_new_address {
        check_addresses_are_free(storage, options).await?;
    }

    if keys.iter().any(|key| RULES.has(key, |rules| rules.is_of_bucket))
        && crate::backup_disk::other_server(options, &context.node_name).is_none()
        && let Some(bucket) = options.offsite.bucket.open()?
    {
        let survey = tokio::time::timeout(BUCKET_LIMIT, bucket.clone().impatient().survey()).await;
        survey.map_err(|_| anyhow!("{} does not answer", bucket.location("")))??;
    }
    Ok(())
}

async fn check_addresses_are_free(storage: &Storage, options: &ServerOptions) -> anyhow::Result<()> {
    let flags = &options.virtual_addresses;
    for node in storage.list("/registry/core/nodes/", &ListOptions::default())?.items.iter().map(|node| node.decode()) {
        let internal = node.array_at("status/addresses").iter().filter(|address| address["type"] == "InternalIP");
        for address in internal.filter_map(|address| address.str_at("address").parse().ok()) {
            let is_wanted = flags.vip == Some(address)
                || flags.load_balancer_addresses.iter().any(|range| range.contains(&address));
            ensure!(!is_wanted, "{address} is the address of the node {}", node.name());
        }
    }

    let Some(vip) = flags.vip else { return Ok(()) };
    virtual_addresses::check_is_of_host(vip, &host::interfaces::outer_networks().await)
}
