//! Helm 4, which uses server-side apply: a chart from `helm create` is installed, upgraded, rolled back and removed.

use anyhow::ensure;

use super::in_namespace;
use crate::cluster::Cluster;
use crate::helm::Helm;

pub fn life(cluster: &mut Cluster) -> anyhow::Result<()> {
    let helm = Helm::new(cluster.kubeconfig.clone(), "helm")?;
    helm.chart()?;
    in_namespace(cluster, "helm", |cluster| {
        let k = &cluster.kubectl;
        let images = "-n helm get pods -l app.kubernetes.io/name=web --field-selector=status.phase=Running -o 'jsonpath={.items[*].spec.containers[0].image}'";
        let on = |version: &str| format!("coracle.invalid/web:{version} coracle.invalid/web:{version}");

        helm.run("install one web --values ours.yaml --wait")?;
        let ready = k.run("-n helm get deployment one-web -o 'jsonpath={.status.readyReplicas}'")?;
        ensure!(ready == "2", "install --wait came back with {ready:?} of 2 ready");
        let managers = k.run("-n helm get deployment one-web --show-managed-fields -o 'jsonpath={range .metadata.managedFields[*]}{.manager}/{.operation} {end}'")?;
        ensure!(managers.contains("helm/Apply"), "Helm did not apply on the server: {managers:?}");
        reads(&helm)?;

        helm.run("upgrade one web --values ours.yaml --set image.tag=v2 --wait")?;
        k.until(images, |text| text == on("v2"))?;
        must_be(&helm, &["superseded", "deployed"])?;
        helm.run("rollback one 1 --wait")?;
        k.until(images, |text| text == on("v1"))?;
        must_be(&helm, &["superseded", "superseded", "deployed"])?;
        let tested = helm.run("test one")?;
        ensure!(tested.contains("Succeeded"), "{tested}");

        helm.run("uninstall one --wait")?;
        ensure!(helm.json("list")? == serde_json::json!([]), "the release is still listed");
        let left = k.run("-n helm get deployments,services,serviceaccounts,secrets -o name")?;
        ensure!(left.trim() == "serviceaccount/default", "uninstall left {left:?}");
        Ok(())
    })
}

/// Helm's commands about an installed release.
fn reads(helm: &Helm) -> anyhow::Result<()> {
    let list = helm.json("list")?;
    ensure!(list[0]["name"] == "one" && list[0]["status"] == "deployed", "{list}");
    let manifest = helm.run("get manifest one")?;
    ensure!(manifest.contains("kind: Deployment") && manifest.contains("coracle.invalid/web:v1"), "{manifest}");
    let values = helm.json("get values one")?;
    ensure!(values["replicaCount"] == 2, "{values}");
    ensure!(helm.run("get notes one")?.contains("NOTES"), "no notes");
    ensure!(helm.run("get all one")?.contains("LAST DEPLOYED"), "get all");
    ensure!(helm.run("status one")?.contains("STATUS: deployed"), "status");
    Ok(())
}

/// Checks the states of the release's revisions.
fn must_be(helm: &Helm, states: &[&str]) -> anyhow::Result<()> {
    let history = helm.json("history one")?;
    let found: Vec<&str> = history.as_array().into_iter().flatten().filter_map(|r| r["status"].as_str()).collect();
    ensure!(found == states, "the history is {found:?} instead of {states:?}");
    Ok(())
}
