//! Objects of one kind come and go under a quota, which must count those that are there.

use anyhow::{Result, ensure};
use apimachinery::meta::ObjectExt as _;
use async_trait::async_trait;
use serde_json::{Value, json};

use super::{State, Story, User, View, claim, pod};

/// With the plural of its kind.
pub struct Quota(pub &'static str);

impl Quota {
    fn limit(&self, limit: usize) -> Value {
        json!({ "metadata": { "name": "q" }, "spec": { "hard": { self.0: limit.to_string() } } })
    }

    fn object(&self, name: &str) -> Value {
        match self.0 {
            "persistentvolumeclaims" => claim(name, "none"),
            "pods" => pod(name, "steady"),
            "services" => json!({ "metadata": { "name": name }, "spec": { "ports": [{ "port": 80 }] } }),
            _ => json!({ "metadata": { "name": name } }),
        }
    }
}

#[async_trait(?Send)]
impl Story for Quota {
    async fn begin(&mut self, user: &mut User) {
        // Pods come later, because they cost more than the other kinds.
        for _ in 0..if self.0 == "pods" { 0 } else { 3 } {
            let object = self.object(&user.new_name());
            user.create(self.0, &object).await;
        }
        user.create("resourcequotas", &self.limit(5)).await;
    }

    async fn step(&mut self, user: &mut User, _: &State) {
        let objects = user.list(self.0).await;
        let chosen = objects.get(user.below(objects.len()));
        match (user.below(7), chosen) {
            (0, _) => {
                let limit = self.limit(3 + user.below(4));
                user.merge("resourcequotas/q", &limit).await;
            }
            (1..=3, Some(object)) => {
                user.attempt("DELETE", &format!("{}/{}", self.0, object.name()), &Value::Null, 404).await;
            }
            _ => {
                let object = self.object(&user.new_name());
                user.attempt("POST", self.0, &object, 403).await;
            }
        }
    }

    fn check(&self, view: &View<'_>) -> Result<()> {
        let quota = view.get("resourcequotas", "q")?;
        let names = view.names(self.0);
        let wanted = json!({ "hard": quota["spec"]["hard"], "used": { self.0: names.len().to_string() } });
        ensure!(quota["status"] == wanted, "the status is {} with {names:?}", quota["status"]);
        Ok(())
    }
}
