//! Objects of several kinds come and go under a quota, which must count those that are there.

use anyhow::{Result, ensure};
use serde_json::{Map, Value, json};

use super::objects::{claim, named, pod_spec, service};
use super::user::{Checked, User};

const QUOTA: &str = "resourcequotas/all";
const KINDS: [&str; 5] = ["configmaps", "persistentvolumeclaims", "pods", "secrets", "services"];

/// The first objects are there before the quota.
pub async fn begin(user: &User<'_>) -> Result<()> {
    for plural in KINDS.into_iter().filter(|plural| *plural != "pods") {
        add(user, plural).await?;
    }
    let hard = Map::from_iter(KINDS.map(|plural| (plural.to_owned(), "3".into())));
    user.add("resourcequotas", &named("all", json!({ "hard": hard }))).await
}

async fn add(user: &User<'_>, plural: &str) -> Result<()> {
    let name = user.new_name();
    let object = match plural {
        "persistentvolumeclaims" => claim(&name, "none"),
        "pods" => named(&name, pod_spec("v0")),
        "services" => service(&name, None),
        _ => json!({ "metadata": { "name": name } }),
    };
    user.add(plural, &object).await
}

/// A step changes one kind twice, so that a count meets a charge.
pub async fn step(user: &User<'_>) -> Result<()> {
    let plural = user.one_of(&KINDS);
    for _ in 0..2 {
        let limit = (2 + user.below(3)).to_string();
        match user.below(7) {
            0 => user.merge(QUOTA, &json!({ "spec": { "hard": { plural: limit } } })).await?,
            1..=3 => user.delete_any(plural).await?,
            _ => add(user, plural).await?,
        }
    }
    Ok(())
}

pub async fn check(user: &User<'_>) -> Result<Checked> {
    let mut used = Value::Null;
    for plural in KINDS {
        used[plural] = user.list_settled(plural).await?.len().to_string().into();
    }

    let quota = user.get(QUOTA).await?;
    let wanted = json!({ "hard": quota["spec"]["hard"], "used": used });
    ensure!(quota["status"] == wanted, "the status is {}, not {wanted}", quota["status"]);
    Ok(Checked::Something)
}
