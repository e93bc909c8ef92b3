//! A namespace with an application is created, deleted and created again. Nothing of it may be left or missing.

use anyhow::{Result, ensure};
use async_trait::async_trait;
use serde_json::json;

use super::{State, Story, User, View, claim, workload};
use crate::races::state::group_of;

const NAME: &str = "passing";

#[derive(Default)]
pub struct Namespaces {
    exists: bool,
}

#[async_trait(?Send)]
impl Story for Namespaces {
    async fn step(&mut self, user: &mut User, _: &State) {
        if std::mem::take(&mut self.exists) {
            return user.delete(&format!("/api/v1/namespaces/{NAME}"), "Background").await;
        }

        // The last one may still be terminating.
        self.exists = user.attempt("POST", "/api/v1/namespaces", &json!({ "metadata": { "name": NAME } }), 409).await;
        if !self.exists {
            return;
        }

        let spec = json!({ "selector": { "app": "web" }, "ports": [{ "port": 80 }] });
        for (plural, object) in [
            ("deployments", workload("web", 1, "steady")),
            ("services", json!({ "metadata": { "name": "web" }, "spec": spec })),
            ("persistentvolumeclaims", claim("data", "none")),
        ] {
            user.create(&format!("{}/namespaces/{NAME}/{plural}", group_of(plural)), &object).await;
        }
    }

    fn check(&self, view: &View<'_>) -> Result<()> {
        let inside = view.state.of(NAME);
        if !self.exists {
            let left = view.state.of("").get("namespaces", NAME).map(|namespace| &namespace["status"]).ok();
            ensure!(left.is_none(), "it is still there: {}", json!(left));
            return inside.ensure_empty();
        }

        inside.get("serviceaccounts", "default")?;
        inside.get("configmaps", "kube-root-ca.crt")?;
        inside.get("endpoints", "web")?;
        inside.ensure_ready_pods(1)
    }
}
