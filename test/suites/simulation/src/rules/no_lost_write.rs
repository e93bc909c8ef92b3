//! In the end, each server has all acknowledged writes that no act has released, and can decrypt them.

use std::collections::HashSet;

use anyhow::{Result, ensure};
use apimachinery::meta::ObjectExt as _;

use crate::cluster::Cluster;
use crate::ledger;

pub async fn check(cluster: &Cluster) -> Result<()> {
    let mut present = HashSet::new();
    for server in cluster.servers() {
        let secrets = cluster.api_of(server).list(ledger::PATH).await?;
        present =
            secrets.iter().filter(|it| !it.str_at("data/name").is_empty()).map(|it| it.name().to_owned()).collect();

        let lost =
            Vec::from_iter(cluster.ledger.owed().into_iter().filter(|it| !present.contains(&ledger::name_of(*it))));
        ensure!(lost.is_empty(), "{} lacks these entries of the ledger: {lost:?}", server.name);
    }

    cluster.ledger.close_round(|number| present.contains(&ledger::name_of(number)));
    Ok(())
}
