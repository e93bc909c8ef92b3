//! A node port belongs to one Service, whichever server gets the requests. Each test has its own ports, in the lower part
//! of the range that servers choose last.

use anyhow::Context as _;
use futures::future::join_all;
use serde_json::{Value, json};

use crate::Cluster;
use crate::kinds::SERVICE;
use crate::must::{must, must_refuse};

tests!(node_ports: taken_for_all, released_for_all, one_of_many_wins);

/// Enough requests to reach each of three servers, even while other tests take turns at the balancer.
const ROUNDS: usize = 9;

fn node_port(name: &str, port: u16) -> Value {
    json!({"metadata": {"name": name}, "spec": {"type": "NodePort", "ports": [{"port": 80, "nodePort": port}]}})
}

async fn taken_for_all(cluster: &Cluster) -> anyhow::Result<()> {
    let services = cluster.of(SERVICE);
    let mut first = node_port("first", 30061);
    first["spec"]["type"] = json!("LoadBalancer");
    first["spec"]["loadBalancerClass"] = json!("example.com/nobody");
    first["spec"]["externalTrafficPolicy"] = json!("Local");
    first["spec"]["healthCheckNodePort"] = json!(30062);
    services.create(&first).await?;
    for port in [30061, 30062].repeat(ROUNDS) {
        let status = must_refuse(services.create(&node_port("second", port)).await, 422, "a port that is taken")?;
        must(
            status.message.ends_with("provided port is already allocated"),
            "it MUST say why",
            &json!(status.message),
        )?;
    }
    services.delete("first").await.map(drop)
}

async fn released_for_all(cluster: &Cluster) -> anyhow::Result<()> {
    let services = cluster.of(SERVICE);
    for round in 0..ROUNDS {
        let name = format!("round-{round}");
        services.create(&node_port(&name, 30063)).await.context("a released port MUST be free")?;
        match round % 2 {
            0 => services.delete(&name).await?,
            _ => services.patch(&name, &json!({"spec": {"type": "ClusterIP"}})).await?,
        };
        // With a fixed number of requests in a round, each server would release the port before its next turn.
        if round % 3 == 0 {
            services.list("").await?;
        }
    }
    Ok(())
}

async fn one_of_many_wins(cluster: &Cluster) -> anyhow::Result<()> {
    let services = cluster.of(SERVICE);
    let rivals: Vec<Value> = (0..ROUNDS).map(|number| node_port(&format!("rival-{number}"), 30064)).collect();
    let (winners, losers): (Vec<_>, Vec<_>) =
        join_all(rivals.iter().map(|rival| services.create(rival))).await.into_iter().partition(Result::is_ok);
    let stored = services.delete_collection("").await?;
    must(winners.len() == 1, "exactly one Service MUST get the port", &stored)?;
    losers.into_iter().try_for_each(|loser| must_refuse(loser, 422, "the port of another Service").map(drop))
}
