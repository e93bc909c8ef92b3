//! The client that writes the entries of the ledger.

use std::time::Duration;

use futures::future::join_all;
use rand::RngExt as _;
use rand::rngs::StdRng;
use serde_json::json;

use crate::cluster::Cluster;
use crate::history::Happening;
use crate::host::Host;
use crate::ledger::{PATH, name_of};
use crate::random::seeded;

const PAUSE: Duration = Duration::from_secs(4);

/// Writes through each server, so that one that is away does not hold up the others. Never returns.
pub async fn keep(cluster: &Cluster, seed: u64) {
    join_all(
        cluster.servers().iter().map(|server| write_through(cluster, server, seeded((seed, server.id.0, "ledger")))),
    )
    .await;
}

async fn write_through(cluster: &Cluster, server: &Host, mut random: StdRng) {
    loop {
        tokio::time::sleep(PAUSE.mul_f64(random.random())).await;
        let (number, sent) = (cluster.ledger.add(server.is_dropped.get()), cluster.history.now());
        let secret = json!({ "metadata": { "name": name_of(number) }, "stringData": { "name": name_of(number) } });
        if cluster.api_of(server).send("POST", PATH, &secret).await.is_ok() {
            cluster.ledger.acknowledge(number);
            cluster.history.add(&server.name, Happening::Acknowledged { number, sent });
        }
    }
}
