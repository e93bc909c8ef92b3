//! Pods come, go, fall sick and change their labels, while their Service changes too. Its endpoints must follow.

use anyhow::{Result, ensure};
use apimachinery::meta::ObjectExt as _;
use serde_json::{Value, json};

use super::objects::{named, pod_spec, service};
use super::user::{Checked, User};
use crate::node::{SICK, is_ready};

const SERVICE: &str = "services/web";
const PODS_MAX: usize = 4;

pub async fn step(user: &User<'_>) -> Result<()> {
    let app = user.one_of(&["red", "red", "blue"]);
    if user.find(SERVICE).await?.is_none() {
        user.add("services", &service("web", Some(app))).await?;
    }

    let pods = user.list("pods").await?;
    let Some(pod) = pods.get(user.below(PODS_MAX)) else {
        let mut pod = named(&user.new_name(), pod_spec("v0"));
        pod["metadata"]["labels"]["app"] = app.into();
        return user.add("pods", &pod).await;
    };

    let path = format!("pods/{}", pod.name());
    let sickness = user.one_of(&[Some("yes"), None]);
    match user.below(6) {
        0 => user.delete("pods", pod.name()).await,
        1 => user.merge(&path, &json!({ "metadata": { "labels": { "app": app } } })).await,
        2 | 3 => user.merge(&path, &json!({ "metadata": { "annotations": { SICK: sickness } } })).await,
        4 => user.merge(SERVICE, &json!({ "spec": { "selector": { "app": app } } })).await,
        _ => user.delete("services", "web").await,
    }
}

pub async fn check(user: &User<'_>) -> Result<Checked> {
    let pods = user.list_settled("pods").await?;
    for pod in &pods {
        let is_sick = pod["metadata"]["annotations"][SICK].is_string();
        ensure!(pod["status"]["podIP"].is_string() && is_ready(pod) != is_sick, "{} is not reported", pod.name());
    }
    let Some(service) = user.find(SERVICE).await? else {
        user.ensure_none("endpoints").await?;
        user.ensure_none("endpointslices").await?;
        return Ok(Checked::Nothing);
    };

    let selected = pods.iter().filter(|pod| pod["metadata"]["labels"]["app"] == service["spec"]["selector"]["app"]);
    let wanted = sorted(selected.map(|pod| (pod.str_at("status/podIP"), is_ready(pod))).collect());
    let (slices, endpoints) = (user.list("endpointslices").await?, user.get("endpoints/web").await?);
    let (sliced, plain) = (addresses_of_slices(&slices), addresses_of_endpoints(&endpoints));
    ensure!(sliced == wanted, "the slices have {sliced:?}, not {wanted:?}");
    ensure!(plain == wanted, "the Endpoints have {plain:?}, not {wanted:?}");
    Ok(Checked::something_if(!wanted.is_empty()))
}

/// Each address with its readiness.
fn addresses_of_slices(slices: &[Value]) -> Vec<(&str, bool)> {
    let all = slices.iter().flat_map(|slice| slice.array_at("endpoints"));
    sorted(all.map(|one| (one["addresses"][0].as_str().unwrap_or(""), one["conditions"]["ready"] == true)).collect())
}

fn addresses_of_endpoints(endpoints: &Value) -> Vec<(&str, bool)> {
    let mut found = Vec::new();
    for subset in endpoints.array_at("subsets") {
        for (list, is_ready) in [("addresses", true), ("notReadyAddresses", false)] {
            found.extend(subset.array_at(list).iter().map(|address| (address.str_at("ip"), is_ready)));
        }
    }
    sorted(found)
}

fn sorted<T: Ord>(mut items: Vec<T>) -> Vec<T> {
    items.sort();
    items
}
