//! Families of objects lose their heads, by every policy. Exactly those with another owner, or set free, must stay.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use apimachinery::meta::ObjectExt as _;
use async_trait::async_trait;
use serde_json::{Value, json};

use super::{State, Story, User, View};

/// The ServiceAccount that is the second owner of each shared object.
const KEEPER: &str = "keeper";

/// A ConfigMap owns a Secret, which owns a ServiceAccount. They have one name. The ConfigMap also owns a second Secret
/// together with the keeper.
struct Family {
    name: String,
    /// The policy by which the ConfigMap was deleted.
    deleted: Option<&'static str>,
}

#[derive(Default)]
pub struct Garbage {
    keeper: Value,
    families: Vec<Family>,
}

/// Creates an object, and returns a reference to it.
async fn create(user: &mut User, plural: &str, name: &str, owners: &[&Value]) -> Value {
    let object = user.create(plural, &json!({ "metadata": { "name": name, "ownerReferences": owners } })).await;
    json!({ "apiVersion": "v1", "kind": object.kind(), "name": name, "uid": object.uid(), "blockOwnerDeletion": true })
}

impl Garbage {
    async fn add(&mut self, user: &mut User) {
        let name = user.new_name();
        let head = create(user, "configmaps", &name, &[]).await;
        let child = create(user, "secrets", &name, &[&head]).await;
        create(user, "serviceaccounts", &name, &[&child]).await;
        create(user, "secrets", &format!("{name}-shared"), &[&head, &self.keeper]).await;
        self.families.push(Family { name, deleted: None });
    }
}

#[async_trait(?Send)]
impl Story for Garbage {
    async fn begin(&mut self, user: &mut User) {
        self.keeper = create(user, "serviceaccounts", KEEPER, &[]).await;
        self.add(user).await;
    }

    async fn step(&mut self, user: &mut User, before: &State) {
        let mut living: Vec<_> = self.families.iter_mut().filter(|family| family.deleted.is_none()).collect();
        let Some(family) = living.get_mut(user.below(2)) else { return self.add(user).await };

        // As in Kubernetes, the collector frees only the dependents that it has seen.
        let is_seen = before.of(&user.namespace).names("configmaps").contains(family.name.as_str());
        let policy = user.one_of(&["Background", "Foreground", if is_seen { "Orphan" } else { "Background" }]);
        user.delete(&format!("configmaps/{}", family.name), policy).await;
        family.deleted = Some(policy);
    }

    fn check(&self, view: &View<'_>) -> Result<()> {
        // Each object with the number of its owners.
        let mut wanted = BTreeSet::new();
        for Family { name, deleted } in &self.families {
            let heads = usize::from(deleted.is_none());
            wanted.insert((format!("secrets/{name}-shared"), heads + 1));
            if deleted.is_none() {
                wanted.insert((format!("configmaps/{name}"), 0));
            }
            if deleted.is_none_or(|policy| policy == "Orphan") {
                wanted.extend([(format!("secrets/{name}"), heads), (format!("serviceaccounts/{name}"), 1)]);
            }
        }

        let mut found = BTreeSet::new();
        for plural in ["configmaps", "secrets", "serviceaccounts"] {
            for object in view.all(plural) {
                if !["default", "kube-root-ca.crt", KEEPER].contains(&object.name()) {
                    found.insert((
                        format!("{plural}/{}", object.name()),
                        object.array_at("metadata/ownerReferences").len(),
                    ));
                }
            }
        }
        ensure!(found == wanted, "missing: {:?}, surplus: {:?}", &wanted - &found, &found - &wanted);
        Ok(())
    }
}
