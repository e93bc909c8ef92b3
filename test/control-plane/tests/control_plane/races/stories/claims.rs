//! Pods with claims come and go. Some claims compete for prepared volumes, and the others get local ones.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use apimachinery::meta::ObjectExt as _;
use async_trait::async_trait;
use serde_json::json;

use super::{State, Story, User, View, claim, pod};
use crate::races::state::{describe, is_ready};

const PREPARED: &str = "prepared";
const LOCAL: &str = "local-path";

#[derive(Default)]
pub struct Claims {
    /// Each is the name of a claim and of its pod.
    names: Vec<String>,
}

impl Claims {
    async fn add(&mut self, user: &mut User) {
        let name = user.new_name();
        let class = user.one_of(&[PREPARED, LOCAL]);
        let mut pod = pod(&name, "steady");
        pod["spec"]["volumes"] = json!([{ "name": "v", "persistentVolumeClaim": { "claimName": name } }]);

        let mut objects = vec![("pods", pod), ("persistentvolumeclaims", claim(&name, class))];
        if class == PREPARED {
            let spec = json!({
                "capacity": { "storage": "1Gi" }, "accessModes": ["ReadWriteOnce"], "storageClassName": class,
                "nfs": { "server": "s", "path": "/x" },
            });
            objects.push(("/api/v1/persistentvolumes", json!({ "metadata": { "name": name }, "spec": spec })));
        }
        while !objects.is_empty() {
            let (path, object) = objects.remove(user.below(objects.len()));
            user.create(path, &object).await;
        }
        self.names.push(name);
    }

    async fn remove(&mut self, user: &mut User) {
        let name = self.names.remove(user.below(self.names.len()));
        for plural in user.one_of(&[["pods", "persistentvolumeclaims"], ["persistentvolumeclaims", "pods"]]) {
            user.delete(&format!("{plural}/{name}"), "Background").await;
        }
    }
}

#[async_trait(?Send)]
impl Story for Claims {
    async fn step(&mut self, user: &mut User, _: &State) {
        if user.below(3) < self.names.len() { self.remove(user).await } else { self.add(user).await }
    }

    fn check(&self, view: &View<'_>) -> Result<()> {
        let wanted: BTreeSet<&str> = self.names.iter().map(String::as_str).collect();
        for plural in ["pods", "persistentvolumeclaims"] {
            ensure!(view.names(plural) == wanted, "{plural} should be {wanted:?}, not {:?}", view.names(plural));
        }

        let volumes = view.state.of("").all("persistentvolumes");
        let claims = view.all("persistentvolumeclaims");
        let is_one_available = volumes.iter().any(|volume| volume["status"]["phase"] == "Available");
        for claim in &claims {
            let is_bound = claim["status"]["phase"] == "Bound";
            // A claim that is gone may have used up two volumes.
            let may_wait = claim["spec"]["storageClassName"] == PREPARED && !is_one_available;
            ensure!(is_bound || may_wait, "the claim {} is not bound", claim.name());

            let pod = view.get("pods", claim.name())?;
            ensure!(is_ready(pod) == is_bound, "its claim is bound: {is_bound}{}", describe(&[pod]));
        }

        for volume in &volumes {
            let claim = claims.iter().find(|claim| claim["spec"]["volumeName"] == volume.name());
            let phase = volume.str_at("status/phase");
            let is_right = match claim {
                Some(claim) => phase == "Bound" && volume.str_at("spec/claimRef/uid") == claim.uid(),
                None => volume["spec"]["storageClassName"] == PREPARED && ["Available", "Released"].contains(&phase),
            };
            ensure!(is_right, "the volume {} is {phase} for {}", volume.name(), volume["spec"]["claimRef"]);
        }

        let local = claims.iter().filter(|claim| claim["spec"]["storageClassName"] == LOCAL).count();
        ensure!(view.state.directories.len() == local, "{local} claims have {:?}", view.state.directories);
        Ok(())
    }
}
