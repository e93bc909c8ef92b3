//! The Gateway API, from its installation to its removal.

use anyhow::ensure;

use super::in_namespace;
use crate::cluster::Cluster;
use crate::families::at;
use crate::gateway_definitions::{KINDS, define};
use crate::host::{self, node_ip};
use crate::kubectl::{Kubectl, eventually};

/// The port of the Gateway's listener.
const PORT: u16 = 8000;
const ROUTES: &str = "
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: entry}
spec: {gatewayClassName: coracle, listeners: [{name: http, port: 8000, protocol: HTTP}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: web}
spec:
  parentRefs: [{name: entry}]
  hostnames: [web.example]
  rules: [{backendRefs: [{name: blue, port: 80, weight: 3}, {name: green, port: 80, weight: 1}]}]
";

pub fn life(cluster: &mut Cluster) -> anyhow::Result<()> {
    in_namespace(cluster, "gateway", |cluster| {
        let k = &cluster.kubectl;
        let outcome = define(k).and_then(|()| use_gateway(k));
        let names = KINDS.map(|(_, plural, _)| format!("{plural}.gateway.networking.k8s.io")).join(" ");
        k.run(&format!("delete customresourcedefinitions {names}"))?;
        outcome?;
        // The class belongs to the definition: a new installation gets a new one.
        define(k)?;
        k.until_ok("get gatewayclass coracle -o name")?;
        k.run(&format!("delete customresourcedefinitions {names}")).map(drop)
    })
}

fn use_gateway(k: &Kubectl) -> anyhow::Result<()> {
    for name in ["blue", "green"] {
        k.run(&format!("-n gateway create deployment {name} --image=coracle.invalid/web:v1"))?;
        k.run(&format!("-n gateway expose deployment {name} --port=80 --target-port=8080"))?;
        k.run(&format!("-n gateway rollout status deployment/{name}"))?;
    }
    k.feed("-n gateway apply -f -", ROUTES)?;
    let status = |of: &str, kind: &str| format!("-n gateway get {of} -o 'jsonpath={{{kind}}}'");
    let programmed = status("gateway entry", ".status.conditions[?(@.type==\"Programmed\")].status");
    k.until(&programmed, |text| text == "True")?;
    let resolved = status("httproute web", ".status.parents[0].conditions[?(@.type==\"ResolvedRefs\")].status");
    k.until(&resolved, |text| text == "True")?;
    let addresses = k.run(&status("gateway entry", ".status.addresses[*].value"))?;
    ensure!(addresses.split(' ').any(|address| address == node_ip()), "the Gateway's addresses are {addresses:?}");

    let url = format!("http://{}/hostname", at(node_ip(), PORT));
    let ask = |host: &str| host::shell(&format!("curl -g -s -m 3 -H Host:{host} {url}"));
    eventually(|| {
        let answers = (0..40).map(|_| ask("web.example")).collect::<Result<Vec<_>, _>>()?;
        let blue = answers.iter().filter(|answer| answer.starts_with("blue-")).count();
        let green = answers.iter().filter(|answer| answer.starts_with("green-")).count();
        let other = answers.iter().find(|answer| !answer.starts_with("blue-") && !answer.starts_with("green-"));
        ensure!(other.is_none(), "the response is {other:?}");
        ensure!(blue.abs_diff(30) <= 3, "{blue} blue and {green} green responses, not 30 and 10");
        Ok(())
    })?;
    let other = ask("other.example")?;
    ensure!(other.contains("no route"), "another host gets {other:?}");

    k.run("-n gateway delete gateway entry")?;
    eventually(|| {
        ensure!(ask("web.example").is_err(), "the port is still open");
        Ok(())
    })
}
