//! A blank server may found a cluster while the others are away. That cluster must give way when they return.

use crate::cluster::Cluster;
use crate::history::{Happening, LogText};

/// Call it when a blank server has had time to join.
pub async fn violation(cluster: &Cluster) -> Option<String> {
    let blank = cluster.servers().iter().find(|server| server.is_blank.get())?;
    let founded = {
        let records = cluster.history.records();
        let own = records.iter().rev().filter(|record| record.machine == blank.name);
        let mut since_wipe = own.take_while(|record| record.what != Happening::DataReplaced);
        since_wipe.find(|record| record.what.has(LogText::Founds))?.at
    };

    let loss = if cluster.vip_answers().await { "" } else { ", and the virtual IP does not lead to the real one" };
    Some(format!("{} has founded an empty cluster at {founded:.3?}, which is still there{loss}", blank.name))
}
