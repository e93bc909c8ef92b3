//! Aggregated ClusterRoles, whose rules are the union of the rules of all roles they select.
//! Follows `k8s.io/kubernetes/pkg/controller/clusterroleaggregation`.

use std::collections::BTreeSet;
use std::sync::Arc;

use apimachinery::labels::LabelSelector;
use client::{Api, Cached as _, ObjectKey, Store, WatchScope, WorkQueue};
use k8s_openapi::api::rbac::v1::{ClusterRole, PolicyRule};
use kube::api::{Patch, PatchParams};
use serde_json::json;

use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult, ignore_not_found};
use crate::{owner, template};

const NAME: &str = "cluster_role_aggregator";

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let roles = context.informers.get::<ClusterRole>(WatchScope::all());
    roles.synced().await;
    let queue: WorkQueue<ObjectKey> = WorkQueue::new(NAME);
    let mut tasks = ControllerTasks::new();
    tasks.feed(&roles, {
        let queue = queue.clone();
        let aggregating =
            roles.store().index("aggregating", |role| role.aggregation_rule.iter().map(|_| "".into()).collect());
        move |change| {
            for role in aggregating.get("") {
                let selects =
                    |selectors: Vec<_>| change.old.iter().chain(&change.new).any(|it| is_selected(it, &selectors));
                if role.name() == change.key.name || selectors(&role).is_ok_and(selects) {
                    queue.add(ObjectKey::of(&*role));
                }
            }
        }
    });
    let shared = Arc::new((context.clone(), roles.store()));
    tasks.work_with(NAME, &queue, 1, &shared, |shared, key| async move { sync(&shared.0, &shared.1, key).await });
    tasks.run(&context).await
}

async fn sync(context: &ControllerContext, roles: &Store<ClusterRole>, key: ObjectKey) -> SyncResult {
    let Some(role) = roles.get_key(&key) else { return Ok(None) };
    if role.aggregation_rule.is_none() || role.metadata.deletion_timestamp.is_some() {
        return Ok(None);
    }
    let rules = rules(&role, roles.list())?;
    if template::equal(&role.rules.clone().unwrap_or_default(), &rules) {
        return Ok(None);
    }
    let api: Api<ClusterRole> = Api::all(context.client.clone());
    let patch = json!({ "metadata": { "uid": role.metadata.uid }, "rules": rules });
    ignore_not_found(api.patch(role.name(), &PatchParams::default(), &Patch::Merge(&patch)).unread().await)?;
    Ok(None)
}

fn selectors(role: &ClusterRole) -> Result<Vec<LabelSelector>, Error> {
    let selectors = role.aggregation_rule.as_ref().and_then(|rule| rule.cluster_role_selectors.as_ref());
    selectors.into_iter().flatten().map(|selector| template::selector(Some(selector))).collect()
}

fn is_selected(role: &ClusterRole, selectors: &[LabelSelector]) -> bool {
    selectors.iter().any(|selector| owner::selects(selector, &role.metadata))
}

/// The rules of all roles that `role` selects, ordered by role name, without duplicates.
fn rules(role: &ClusterRole, mut all: Vec<Arc<ClusterRole>>) -> Result<Vec<PolicyRule>, Error> {
    let selectors = selectors(role)?;
    all.retain(|other| other.name() != role.name() && is_selected(other, &selectors));
    all.sort_by(|a, b| a.name().cmp(b.name()));
    let mut seen = BTreeSet::new();
    let rules = all.iter().flat_map(|other| other.rules.iter().flatten()).filter(|rule| {
        let PolicyRule { api_groups, non_resource_urls, resource_names, resources, verbs } = *rule;
        seen.insert((api_groups, resources, verbs, resource_names, non_resource_urls))
    });
    Ok(rules.cloned().collect())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn the_union_of_what_is_selected() {
        let role = |name: &str, label: &str, rules: Value| -> Arc<ClusterRole> {
            Arc::new(
                serde_json::from_value(
                    json!({ "metadata": { "name": name, "labels": { "to": label } }, "rules": rules }),
                )
                .unwrap(),
            )
        };
        let rule = |verb: &str| json!({ "verbs": [verb], "resources": ["pods"], "apiGroups": [""] });
        let all = vec![
            role("z", "edit", json!([rule("get"), rule("list")])),
            role("a", "edit", json!([rule("list"), rule("watch")])),
            role("other", "view", json!([rule("delete")])),
        ];
        let aggregated: ClusterRole = serde_json::from_value(json!({ "metadata": { "name": "edit" },
            "aggregationRule": { "clusterRoleSelectors": [{ "matchLabels": { "to": "edit" } }] } }))
        .unwrap();
        let verbs: Vec<_> = rules(&aggregated, all).unwrap().into_iter().flat_map(|rule| rule.verbs).collect();
        assert_eq!(verbs, ["list", "watch", "get"]);
    }
}
