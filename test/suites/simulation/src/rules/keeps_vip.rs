//! A retired cluster that is switched on again leaves the virtual IP to the cluster that serves it.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::json;
use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::coverage::{self, Success};
use crate::history::LogText;
use crate::host::Host;

/// In seconds.
const VISIT: u32 = 15;

/// Gives the machine a cluster with an application and the virtual IP, and switches it off. Call it before the real one starts.
pub async fn retire(cluster: &Cluster, retired: &Host) -> Result<()> {
    cluster.change(retired, |hardware| hardware.is_off = false)?;
    let api = cluster.trust(retired).await?;
    let shop = json!({ "metadata": { "name": "shop" } });
    while api.send("POST", "/api/v1/namespaces", &shop).await.is_err() || !cluster.vip_answers().await {
        sleep(Duration::from_secs(1)).await;
    }
    cluster.change(retired, |hardware| hardware.is_off = true)
}

/// Call it while there is no fault, because the address is free for the taking when its servers are away.
pub async fn check(cluster: &Cluster, retired: &Host) -> Result<()> {
    let known = cluster.history.records().len();
    cluster.change(retired, |hardware| hardware.is_off = false)?;
    for second in 0..VISIT {
        sleep(Duration::from_secs(1)).await;
        ensure!(
            cluster.vip_answers().await,
            "after {second} s, the virtual IP leads to the retired cluster or nowhere"
        );
    }
    cluster.change(retired, |hardware| hardware.is_off = true)?;

    let records = cluster.history.records();
    let has_said = |text| records[known..].iter().any(|it| it.machine == retired.name && it.what.has(text));
    ensure!(has_said(LogText::IsReady), "the retired cluster has not started");
    ensure!(!has_said(LogText::TakesVip), "the retired cluster has taken the virtual IP");
    coverage::reach(Success::RetiredClusterWaited);
    Ok(())
}
