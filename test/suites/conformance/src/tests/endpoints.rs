//! Endpoints and EndpointSlices, and the traffic that follows them.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _};
use serde_json::{Value, json};

use crate::Cluster;
use crate::kinds::{ENDPOINT_SLICE, ENDPOINTS, POD, SERVICE};
use crate::must::must;
use crate::resource::Resource;
use crate::samples::{pod, pod_spec};
use crate::visitor::{Visitor, is_ready, server_of, service, web_container};

tests!(endpoints:
    slices_of_pods, endpoints_of_pods, slices_without_pods, endpoints_without_pods, several_ports, several_addresses,
    mirrored, of_changing_pods, of_changing_pods_and_ports, latency,
);

/// An address with a port number.
type AddressAndPort = (String, u64);

fn pairs(addresses: Vec<&Value>, ports: Option<&Vec<Value>>) -> BTreeSet<AddressAndPort> {
    let numbers: Vec<u64> = ports.into_iter().flatten().filter_map(|port| port["port"].as_u64()).collect();
    let texts = addresses.into_iter().filter_map(Value::as_str);
    texts.flat_map(|text| numbers.iter().map(move |number| (text.to_owned(), *number))).collect()
}

/// The ready places in an Endpoints object.
fn in_endpoints(endpoints: &Value) -> BTreeSet<AddressAndPort> {
    let subsets = endpoints["subsets"].as_array().into_iter().flatten();
    let places = subsets.flat_map(|subset| {
        let addresses = subset["addresses"].as_array().into_iter().flatten();
        pairs(addresses.map(|address| &address["ip"]).collect(), subset["ports"].as_array())
    });
    places.collect()
}

/// The ready places in EndpointSlices.
fn in_slices(slices: &[Value]) -> BTreeSet<AddressAndPort> {
    let places = slices.iter().flat_map(|slice| {
        let ready = slice["endpoints"].as_array().into_iter().flatten().filter(|e| e["conditions"]["ready"] != false);
        let addresses = ready.flat_map(|endpoint| endpoint["addresses"].as_array().into_iter().flatten());
        pairs(addresses.collect(), slice["ports"].as_array())
    });
    places.collect()
}

fn selector_of(service: &str) -> String {
    format!("kubernetes.io/service-name={service}")
}

/// Waits until a Service's Endpoints and EndpointSlices both have exactly these places.
async fn until(cluster: &Cluster, service: &str, expected: &BTreeSet<AddressAndPort>) -> anyhow::Result<()> {
    until_slices(cluster, service, expected).await?;
    until_endpoints(cluster, service, expected).await
}

async fn until_slices(cluster: &Cluster, service: &str, expected: &BTreeSet<AddressAndPort>) -> anyhow::Result<()> {
    cluster
        .of(ENDPOINT_SLICE)
        .wait(&selector_of(service))?
        .until(async || {
            let slices = cluster.of(ENDPOINT_SLICE).items(&selector_of(service)).await?;
            ensure!(!slices.is_empty(), "a Service with a selector MUST have an EndpointSlice");
            let found = in_slices(&slices);
            ensure!(found == *expected, "the EndpointSlices of {service} MUST have {expected:?}, not {found:?}");
            Ok(())
        })
        .await
}

async fn until_endpoints(cluster: &Cluster, service: &str, expected: &BTreeSet<AddressAndPort>) -> anyhow::Result<()> {
    cluster
        .of(ENDPOINTS)
        .wait_for_object(service)?
        .until(async || {
            let found = in_endpoints(&cluster.of(ENDPOINTS).get(service).await?);
            ensure!(found == *expected, "the Endpoints {service} MUST have {expected:?}, not {found:?}");
            Ok(())
        })
        .await
}

/// Two idle pods that a Service selects, and their places at port 3000.
async fn two_pods(cluster: &Cluster) -> anyhow::Result<BTreeSet<AddressAndPort>> {
    let pods = cluster.of(POD);
    let mut places = BTreeSet::new();
    for name in ["one", "two"] {
        let mut object = pod(name, &json!({"app": "web"}));
        object["spec"]["containers"][0]["ports"] = json!([{"name": "example", "containerPort": 3000}]);
        pods.create(&object).await?;
        let ready = pods.until(name, "the pod MUST be ready", is_ready).await?;
        places.insert((ready["status"]["podIP"].as_str().context("an address")?.to_owned(), 3000));
    }
    let named = json!({"ports": [{"name": "example", "port": 80, "targetPort": "example"}]});
    service(cluster, "web", "web", named).await?;
    Ok(places)
}

async fn slices_of_pods(cluster: &Cluster) -> anyhow::Result<()> {
    let places = two_pods(cluster).await?;
    until_slices(cluster, "web", &places).await?;
    let slices = cluster.of(ENDPOINT_SLICE).items(&selector_of("web")).await?;
    let endpoints = slices.iter().flat_map(|slice| slice["endpoints"].as_array().into_iter().flatten());
    for endpoint in endpoints {
        let reference = &endpoint["targetRef"];
        must(reference["kind"] == "Pod" && reference["uid"].is_string(), "an endpoint MUST name its pod", endpoint)?;
    }
    cluster.of(SERVICE).delete("web").await?;
    cluster.of(ENDPOINT_SLICE).until_count(&selector_of("web"), 0).await.map(drop)
}

async fn endpoints_of_pods(cluster: &Cluster) -> anyhow::Result<()> {
    let places = two_pods(cluster).await?;
    until_endpoints(cluster, "web", &places).await?;
    cluster.of(SERVICE).delete("web").await?;
    cluster.of(ENDPOINTS).until_gone("web").await
}

async fn slices_without_pods(cluster: &Cluster) -> anyhow::Result<()> {
    service(cluster, "web", "nobody", json!({"ports": [{"port": 80}]})).await?;
    until_slices(cluster, "web", &BTreeSet::new()).await?;
    cluster.of(SERVICE).delete("web").await?;
    cluster.of(ENDPOINT_SLICE).until_count(&selector_of("web"), 0).await.map(drop)
}

async fn endpoints_without_pods(cluster: &Cluster) -> anyhow::Result<()> {
    service(cluster, "web", "nobody", json!({"ports": [{"port": 80}]})).await?;
    until_endpoints(cluster, "web", &BTreeSet::new()).await?;
    cluster.of(SERVICE).delete("web").await?;
    cluster.of(ENDPOINTS).until_gone("web").await
}

/// An EndpointSlice made by hand, for the Service `web`.
async fn slice(cluster: &Cluster, name: &str, ip: &Value, port: &str, number: u16) -> anyhow::Result<()> {
    let object = json!({
        "metadata": {"name": name, "labels": {"kubernetes.io/service-name": "web"}},
        "addressType": if ip.as_str().is_some_and(|ip| ip.contains(':')) { "IPv6" } else { "IPv4" },
        "endpoints": [{"addresses": [ip]}], "ports": [{"name": port, "port": number, "protocol": "TCP"}],
    });
    cluster.of(ENDPOINT_SLICE).create(&object).await.map(drop)
}

/// The Service `web` without a selector: ports 80 and 81 lead to what the slices say.
async fn reaches_both(cluster: &Cluster, names: [&str; 2]) -> anyhow::Result<()> {
    let ports = json!([{"name": "first", "port": 80}, {"name": "second", "port": 81}]);
    service(cluster, "web", "", json!({"ports": ports})).await?;
    let visitor = Visitor::start(cluster).await?;
    for (port, name) in [80, 81].into_iter().zip(names) {
        visitor.meets_all(&format!("http://web:{port}/hostname"), &BTreeSet::from([name.to_owned()])).await?;
    }
    Ok(())
}

async fn several_ports(cluster: &Cluster) -> anyhow::Result<()> {
    let ip = server_of(cluster, "server", "server", &[("a", 8090), ("b", 9090)]).await?;
    slice(cluster, "web-a", &ip, "first", 8090).await?;
    slice(cluster, "web-b", &ip, "second", 9090).await?;
    reaches_both(cluster, ["server", "server"]).await
}

async fn several_addresses(cluster: &Cluster) -> anyhow::Result<()> {
    let one = server_of(cluster, "one", "server", &[("a", 8090)]).await?;
    let two = server_of(cluster, "two", "server", &[("b", 9090)]).await?;
    slice(cluster, "web-a", &one, "first", 8090).await?;
    slice(cluster, "web-b", &two, "second", 9090).await?;
    reaches_both(cluster, ["one", "two"]).await
}

async fn mirrored(cluster: &Cluster) -> anyhow::Result<()> {
    service(cluster, "web", "", json!({"ports": [{"name": "example", "port": 80}]})).await?;
    let endpoints = cluster.of(ENDPOINTS);
    let subsets =
        |ip: &str, port: u16| json!([{"addresses": [{"ip": ip}], "ports": [{"name": "example", "port": port}]}]);
    endpoints.create(&json!({"metadata": {"name": "web"}, "subsets": subsets("10.1.2.3", 80)})).await?;
    until_slices(cluster, "web", &BTreeSet::from([("10.1.2.3".to_owned(), 80)])).await?;
    endpoints.change("web", |e| e["subsets"] = subsets("10.2.3.4", 8080)).await?;
    until_slices(cluster, "web", &BTreeSet::from([("10.2.3.4".to_owned(), 8080)])).await?;
    endpoints.delete("web").await?;
    cluster.of(ENDPOINT_SLICE).until_count(&selector_of("web"), 0).await.map(drop)
}

/// A pod of the Service `web`, whose container has this named port.
async fn serve(cluster: &Cluster, name: &str, port: (&str, u16)) -> anyhow::Result<AddressAndPort> {
    let ip = server_of(cluster, name, "web", &[port]).await?;
    Ok((ip.as_str().context("an address")?.to_owned(), port.1.into()))
}

async fn of_changing_pods(cluster: &Cluster) -> anyhow::Result<()> {
    service(cluster, "web", "web", json!({"ports": [{"port": 80, "targetPort": 8080}]})).await?;
    until(cluster, "web", &BTreeSet::new()).await?;
    let one = serve(cluster, "one", ("http", 8080)).await?;
    until(cluster, "web", &BTreeSet::from([one.clone()])).await?;
    let two = serve(cluster, "two", ("http", 8080)).await?;
    until(cluster, "web", &BTreeSet::from([one, two.clone()])).await?;
    let visitor = Visitor::start(cluster).await?;
    visitor.meets_all("http://web/hostname", &BTreeSet::from(["one".to_owned(), "two".to_owned()])).await?;
    cluster.of(POD).delete("one").await?;
    until(cluster, "web", &BTreeSet::from([two])).await?;
    cluster.of(POD).delete("two").await?;
    until(cluster, "web", &BTreeSet::new()).await
}

async fn of_changing_pods_and_ports(cluster: &Cluster) -> anyhow::Result<()> {
    let ports = json!([
        {"name": "first", "port": 80, "targetPort": "first"}, {"name": "second", "port": 81, "targetPort": "second"},
    ]);
    service(cluster, "web", "web", json!({"ports": ports})).await?;
    until(cluster, "web", &BTreeSet::new()).await?;
    let one = serve(cluster, "one", ("first", 8100)).await?;
    until(cluster, "web", &BTreeSet::from([one.clone()])).await?;
    let two = serve(cluster, "two", ("second", 8101)).await?;
    until(cluster, "web", &BTreeSet::from([one, two.clone()])).await?;
    let visitor = Visitor::start(cluster).await?;
    visitor.meets_all("http://web:80/hostname", &BTreeSet::from(["one".to_owned()])).await?;
    visitor.meets_all("http://web:81/hostname", &BTreeSet::from(["two".to_owned()])).await?;
    cluster.of(POD).delete("one").await?;
    until(cluster, "web", &BTreeSet::from([two])).await?;
    cluster.of(POD).delete("two").await?;
    until(cluster, "web", &BTreeSet::new()).await
}

/// The time from the creation of a Service until its Endpoints have an address.
async fn latency_of(services: &Resource, endpoints: &Resource, name: String) -> anyhow::Result<Duration> {
    let begun = Instant::now();
    let spec = json!({"selector": {"app": "web"}, "ports": [{"port": 80}]});
    services.create(&json!({"metadata": {"name": name}, "spec": spec})).await?;
    endpoints.until(&name, "the Service MUST get an endpoint", |e| !in_endpoints(e).is_empty()).await?;
    Ok(begun.elapsed())
}

async fn latency(cluster: &Cluster) -> anyhow::Result<()> {
    let spec = pod_spec(web_container("http", 8080));
    let pods = cluster.of(POD);
    pods.create(&json!({"metadata": {"name": "web", "labels": {"app": "web"}}, "spec": spec})).await?;
    pods.until("web", "the pod MUST be ready", is_ready).await?;
    let services = cluster.of(SERVICE);
    let endpoints = cluster.of(ENDPOINTS);
    let times = futures::stream::iter(0..100).map(|i| latency_of(&services, &endpoints, format!("web-{i}")));
    let mut times: Vec<Duration> = times.buffer_unordered(10).try_collect().await?;
    times.sort_unstable();
    // Upstream's limits.
    for (percent, seconds) in [(50, 20), (90, 50)] {
        let time = times[percent - 1];
        ensure!(
            time < Duration::from_secs(seconds),
            "{percent} % of the Services MUST take less than {seconds} s, not {time:?}"
        );
    }
    Ok(())
}
