//! Pods with claims come and go, and the claims compete for prepared volumes.

use anyhow::{Result, ensure};
use apimachinery::meta::ObjectExt as _;
use serde_json::{Value, json};

use super::objects::{claim, describe, find, named, pod_spec};
use super::user::{Checked, User};
use crate::node::is_ready;

const CLAIMS: &str = "persistentvolumeclaims";
const VOLUMES: &str = "/api/v1/persistentvolumes";
const CLASS: &str = "prepared";

pub async fn step(user: &User<'_>) -> Result<()> {
    let claims = user.list(CLAIMS).await?;
    let Some(claim) = claims.get(user.below(3)) else { return add(user).await };
    for collection in user.one_of(&[["pods", CLAIMS], [CLAIMS, "pods"]]) {
        if user.find(&format!("{collection}/{}", claim.name())).await?.is_some() {
            user.delete(collection, claim.name()).await?;
        }
    }
    Ok(())
}

/// Creates a pod, its claim and a volume with one name, in any order.
async fn add(user: &User<'_>) -> Result<()> {
    let name = user.new_name();
    let mut pod = named(&name, pod_spec("v0"));
    pod["spec"]["volumes"] = json!([{ "name": "v", "persistentVolumeClaim": { "claimName": name } }]);
    let volume = json!({
        "capacity": { "storage": "1Gi" }, "accessModes": ["ReadWriteOnce"], "storageClassName": CLASS,
        "nfs": { "server": "s", "path": format!("/{name}") },
    });

    let mut objects = vec![("pods", pod), (CLAIMS, claim(&name, CLASS)), (VOLUMES, named(&name, volume))];
    while !objects.is_empty() {
        let (collection, object) = objects.remove(user.below(objects.len()));
        user.add(collection, &object).await?;
    }
    Ok(())
}

pub async fn check(user: &User<'_>) -> Result<Checked> {
    let (pods, claims, volumes) =
        (user.list_settled("pods").await?, user.list(CLAIMS).await?, user.list_settled(VOLUMES).await?);
    let is_one_available = volumes.iter().any(|volume| volume["status"]["phase"] == "Available");
    for claim in &claims {
        check_claim(claim, find(&pods, claim.name()), is_one_available)?;
    }

    for volume in &volumes {
        let phase = volume.str_at("status/phase");
        let is_right = match claims.iter().find(|claim| claim["spec"]["volumeName"] == volume.name()) {
            Some(claim) => phase == "Bound" && volume.str_at("spec/claimRef/uid") == claim.uid(),
            None => ["Available", "Released"].contains(&phase),
        };
        ensure!(is_right, "the volume {} is {phase} for {}", volume.name(), volume["spec"]["claimRef"]);
    }
    Ok(Checked::something_if(pods.iter().any(is_ready)))
}

fn check_claim(claim: &Value, pod: Option<&Value>, is_one_available: bool) -> Result<()> {
    let (name, is_bound) = (claim.name(), claim["status"]["phase"] == "Bound");
    if claim.is_deleting() {
        ensure!(pod.is_some_and(is_ready), "no pod runs with the claim {name}, but it is still being deleted");
        return Ok(());
    }

    ensure!(is_bound || !is_one_available, "the claim {name} is not bound");
    ensure!(pod.is_none_or(|pod| is_ready(pod) == is_bound), "its claim is bound: {is_bound}, {}", describe(pod));
    Ok(())
}
