//! Somebody evicts pods as fast as a disruption budget allows. It must never allow too much, and must recover.

use anyhow::{Result, ensure};
use apimachinery::meta::ObjectExt as _;
use serde_json::{Value, json};

use super::objects::{describe, ensure_status, ensure_working, find, named, workload};
use super::user::{Checked, User};
use crate::node::is_ready;

const REPLICAS: usize = 3;

pub async fn begin(user: &User<'_>) -> Result<()> {
    let mut spec = json!({ "selector": { "matchLabels": { "app": "web" } } });
    let (member, count) = user.one_of(&[("minAvailable", REPLICAS - 1), ("maxUnavailable", 1)]);
    spec[member] = count.into();
    user.add("poddisruptionbudgets", &named("web", spec)).await?;

    // With this strategy it gets no spare pods, which go without asking the budget.
    let mut deployment = workload("web", REPLICAS);
    deployment["spec"]["strategy"] = json!({ "type": "Recreate" });
    user.add("deployments", &deployment).await
}

pub async fn step(user: &User<'_>) -> Result<()> {
    // As in Kubernetes, a wrong clock makes the controller forget an eviction that was just granted.
    if has_wrong_clock(user) {
        return Ok(());
    }

    let mut pods = user.list("pods").await?;
    for is_first in [true, false] {
        let Some(name) = user.any_of(&pods).map(|pod| pod.name().to_owned()) else { break };
        match user.create(&format!("pods/{name}/eviction"), &json!({ "metadata": { "name": name } })).await {
            Err(failure) if failure.is(429) && !is_first => break,
            answer => answer?,
        };

        // The pods of a lost node are not ready, whatever the budget does. So this counts those that have started.
        pods = user.list("pods").await?;
        let left = pods.iter().filter(|pod| pod["status"]["phase"] == "Running" && !pod.is_deleting()).count();
        let has_counted = find(&pods, &name).is_some_and(is_ready) && !has_wrong_clock(user);
        ensure!(!has_counted || left >= REPLICAS - 1, "the eviction of {name} leaves too few: {}", describe(&pods));
    }
    Ok(())
}

fn has_wrong_clock(user: &User<'_>) -> bool {
    user.cluster.servers().iter().any(|server| server.hardware.get().clock_error != 0)
}

pub async fn check(user: &User<'_>) -> Result<Checked> {
    let pods = user.list("pods").await?;
    ensure_working(&pods, REPLICAS)?;

    // A server may have ended between the grant of an eviction and the deletion. That grant counts for two minutes.
    let budget = user.get("poddisruptionbudgets/web").await?;
    let granted =
        pods.iter().map(Value::name).filter(|name| budget["status"]["disruptedPods"][name].is_string()).count();
    let allowed = usize::from(granted == 0);
    let wanted = [("expectedPods", REPLICAS), ("currentHealthy", REPLICAS - granted), ("disruptionsAllowed", allowed)];
    ensure_status(&budget, &wanted)?;
    Ok(Checked::something_if(granted == 0))
}
