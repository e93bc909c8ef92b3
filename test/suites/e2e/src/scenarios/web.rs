//! The life of a Deployment behind a NodePort.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};

use super::in_namespace;
use crate::cluster::Cluster;
use crate::families::at;
use crate::host::{self, node_ip};
use crate::kubectl::eventually;

pub fn deployment(cluster: &mut Cluster) -> anyhow::Result<()> {
    in_namespace(cluster, "web", |cluster| {
        let k = &cluster.kubectl;
        k.run("-n web create deployment web --image=coracle.invalid/web:v1 --replicas=3")?;
        let status = k.run("-n web rollout status deployment/web")?;
        ensure!(status.contains("successfully rolled out"), "rollout status said {status:?}");

        k.run("-n web expose deployment web --port=80 --target-port=8080 --type=NodePort")?;
        let port = k.run("-n web get service web -o 'jsonpath={.spec.ports[0].nodePort}'")?.parse()?;
        let pods: BTreeSet<String> = names(&k.run("-n web get pods -o name")?);
        ensure!(pods.len() == 3, "three pods, not {pods:?}");
        reaches_all(port, &pods)?;

        let victim = pods.first().context("there is a pod")?;
        k.run(&format!("-n web delete pod {victim}"))?;
        let available = "-n web get deployment web -o 'jsonpath={.status.availableReplicas}'";
        let healed = names(&k.until("-n web get pods -o name", |text| text.lines().count() == 3)?);
        ensure!(!healed.contains(victim), "{victim} is still there");
        k.until(available, |text| text == "3")?;
        reaches_all(port, &healed)?;

        k.run("-n web scale deployment web --replicas=5")?;
        k.until(available, |text| text == "5")?;
        k.run("-n web scale deployment web --replicas=2")?;
        k.until("-n web get pods -o name", |text| text.lines().count() == 2)?;

        roll(cluster)
    })
}

fn roll(cluster: &Cluster) -> anyhow::Result<()> {
    let k = &cluster.kubectl;
    k.run("-n web set image deployment/web web=coracle.invalid/web:v2")?;
    k.run("-n web rollout status deployment/web")?;
    let images = "-n web get pods -o 'jsonpath={.items[*].spec.containers[0].image}'";
    k.until(images, |text| text == "coracle.invalid/web:v2 coracle.invalid/web:v2")?;
    let history = k.run("-n web rollout history deployment/web")?;
    ensure!(history.lines().filter(|l| l.starts_with(['1', '2'])).count() == 2, "two revisions, not {history}");

    k.run("-n web rollout undo deployment/web")?;
    k.run("-n web rollout status deployment/web")?;
    k.until(images, |text| text == "coracle.invalid/web:v1 coracle.invalid/web:v1")?;
    k.run("-n web rollout restart deployment/web")?;
    k.run("-n web rollout status deployment/web")?;
    Ok(())
}

/// Calls the NodePort until every pod has responded with its host name.
fn reaches_all(port: u16, pods: &BTreeSet<String>) -> anyhow::Result<()> {
    let mut seen = BTreeSet::new();
    eventually(|| {
        for _ in 0..20 {
            let answer = host::shell(&format!("curl -g -s -m 3 http://{}/hostname", at(node_ip(), port)))?;
            seen.insert(answer.trim().to_owned());
        }
        let missing: Vec<_> = pods.difference(&seen).collect();
        ensure!(missing.is_empty(), "no answer from {missing:?}");
        Ok(())
    })
}

/// Converts `pod/a\npod/b\n` to a set of plain names.
fn names(output: &str) -> BTreeSet<String> {
    output.lines().filter_map(|line| line.strip_prefix("pod/")).map(str::to_owned).collect()
}
