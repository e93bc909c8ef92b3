//! Families of objects lose their heads, by every policy. Exactly those with another owner, or set free, must stay.
//!
//! The head is a ConfigMap. It owns a Secret, which owns a ServiceAccount, and a second Secret together with the keeper.
//! Another ConfigMap, which nobody owns, records that the family was complete, and by which policy its head will go.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use anyhow::{Result, ensure};
use apimachinery::meta::ObjectExt as _;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::user::{Checked, User};

const KEEPER: &str = "keeper";
const HEADS: &str = "configmaps?labelSelector=role%3Dhead";
/// No server changes to another timeline between two writes within this time, so it has all of them or loses the last.
const CREATION_LIMIT: Duration = Duration::from_secs(2);
/// As in Kubernetes, the collector frees only the dependents that it has seen. A leader has seen those of this age.
const SEEN_SECONDS: u64 = 30;

pub async fn begin(user: &User<'_>) -> Result<()> {
    create(user, "serviceaccounts", KEEPER, &[]).await?;
    add_family(user, "Orphan").await
}

/// Returns the new object.
async fn create(user: &User<'_>, collection: &str, name: &str, owners: &[&Value]) -> Result<Value> {
    let references = Vec::from_iter(owners.iter().copied().map(reference_to));
    Ok(user.create(collection, &json!({ "metadata": { "name": name, "ownerReferences": references } })).await?)
}

fn reference_to(owner: &Value) -> Value {
    let (kind, name, uid) = (owner.kind(), owner.name(), owner.uid());
    json!({ "apiVersion": "v1", "kind": kind, "name": name, "uid": uid, "blockOwnerDeletion": true })
}

async fn add_family(user: &User<'_>, policy: &str) -> Result<()> {
    let (name, keeper) = (user.new_name(), user.get(&format!("serviceaccounts/{KEEPER}")).await?);
    let data = json!({ "family": name, "policy": policy, "born": user.cluster.history.now().as_secs().to_string() });
    let begun = Instant::now();

    let head = json!({ "metadata": { "name": name, "labels": { "role": "head" } }, "data": data });
    let head = user.create("configmaps", &head).await?;
    let child = create(user, "secrets", &name, &[&head]).await?;
    create(user, "serviceaccounts", &name, &[&child]).await?;
    create(user, "secrets", &format!("{name}-shared"), &[&head, &keeper]).await?;

    if begun.elapsed() < CREATION_LIMIT {
        let metadata = json!({ "name": format!("{name}-record"), "labels": { "role": "record" } });
        user.add("configmaps", &json!({ "metadata": metadata, "data": data })).await?;
    }
    Ok(())
}

pub async fn step(user: &User<'_>) -> Result<()> {
    let mut heads = user.list(HEADS).await?;
    heads.retain(|head| may_go(head, user.cluster.history.now()));
    match heads.get(user.below(2)) {
        Some(head) => user.delete_with(&format!("configmaps/{}", head.name()), head.str_at("data/policy")).await,
        None => add_family(user, user.one_of(&["Background", "Foreground", "Orphan"])).await,
    }
}

fn may_go(head: &Value, now: Duration) -> bool {
    let is_seen = head.str_at("data/born").parse().is_ok_and(|born: u64| born + SEEN_SECONDS < now.as_secs());
    is_seen || head["data"]["policy"] != "Orphan"
}

pub async fn check(user: &User<'_>) -> Result<Checked> {
    let mut objects = BTreeMap::new();
    for plural in ["configmaps", "secrets", "serviceaccounts"] {
        let all = user.list_settled(plural).await?;
        objects.extend(all.into_iter().map(|object| (format!("{plural}/{}", object.name()), object)));
    }

    let uids: HashSet<&str> = objects.values().map(Value::uid).collect();
    for (path, object) in &objects {
        let has_all = owners_of(object).iter().all(|owner| uids.contains(owner.str_at("uid")));
        ensure!(has_all, "{path} names an owner that is gone");
    }

    let mut has_one_gone = false;
    for record in objects.values().filter(|object| object["metadata"]["labels"]["role"] == "record") {
        let name = record.str_at("data/family");
        let has_head = objects.contains_key(&format!("configmaps/{name}"));
        let (heads, stays) = (usize::from(has_head), has_head || record["data"]["policy"] == "Orphan");
        let members = [format!("secrets/{name}"), format!("serviceaccounts/{name}"), format!("secrets/{name}-shared")];
        let found = members.each_ref().map(|path| objects.get(path).map(|member| owners_of(member).len()));
        let wanted = [stays.then_some(heads), stays.then_some(1), Some(heads + 1)];
        ensure!(found == wanted, "{members:?} have {found:?} owners, not {wanted:?}: {}", record["data"]);
        has_one_gone |= !has_head;
    }
    Ok(Checked::something_if(has_one_gone))
}

fn owners_of(object: &Value) -> &[Value] {
    object.array_at("metadata/ownerReferences")
}
