//! In the end, each server has all acknowledged writes, and can decrypt them.

use anyhow::{Result, ensure};
use apimachinery::meta::ObjectExt as _;

use crate::clients::{Clients, LEDGER};

pub async fn check(clients: &Clients) -> Result<()> {
    for server in &clients.servers {
        // The rule `linearizable` judges these.
        clients.read_all_registers(server).await?;

        let secrets = server.list(LEDGER).await?;
        let mut lost = clients.seen.borrow().ledger.clone();
        lost.retain(|name| {
            !secrets.iter().any(|secret| secret.name() == name && !secret.str_at("data/name").is_empty())
        });
        ensure!(lost.is_empty(), "these Secrets are gone: {lost:?}");
    }
    Ok(())
}
