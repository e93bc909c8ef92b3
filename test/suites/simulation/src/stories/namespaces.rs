//! A namespace with an application is created, deleted and created again. Nothing of it may be left or missing.

use anyhow::{Result, ensure};
use apimachinery::meta::ObjectExt as _;

use super::objects::{claim, ensure_working, service, workload};
use super::user::{Checked, NAMESPACES, User};

const CONTENTS: [&str; 9] = [
    "configmaps",
    "deployments",
    "endpoints",
    "endpointslices",
    "persistentvolumeclaims",
    "pods",
    "replicasets",
    "serviceaccounts",
    "services",
];

pub async fn step(user: &User<'_>) -> Result<()> {
    if user.find(&format!("{NAMESPACES}/{}", user.namespace)).await?.is_some() {
        return user.delete(NAMESPACES, &user.namespace).await;
    }

    user.create_namespace().await?;
    user.add("deployments", &workload("web", 1)).await?;
    user.add("services", &service("web", Some("web"))).await?;
    user.add("persistentvolumeclaims", &claim("data", "none")).await
}

pub async fn check(user: &User<'_>) -> Result<Checked> {
    let Some(namespace) = user.find(&format!("{NAMESPACES}/{}", user.namespace)).await? else {
        return check_gone(user).await;
    };
    ensure!(!namespace.is_deleting(), "it is still being deleted: {}", namespace["status"]);

    user.get("serviceaccounts/default").await?;
    user.get("configmaps/kube-root-ca.crt").await?;
    for service in user.list("services").await? {
        user.get(&format!("endpoints/{}", service.name())).await?;
    }
    let deployments = user.list("deployments").await?.len();
    ensure_working(&user.list("pods").await?, deployments)?;
    Ok(Checked::something_if(deployments > 0))
}

/// As in Kubernetes, an object that was admitted before the deletion, and stored after it, outlives its namespace.
async fn check_gone(user: &User<'_>) -> Result<Checked> {
    if user.has_doubts() {
        return Ok(Checked::Nothing);
    }
    for collection in CONTENTS {
        user.ensure_none(collection).await?;
    }
    Ok(Checked::Something)
}
