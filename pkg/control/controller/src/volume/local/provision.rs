//! Provisions a volume for a claim: a directory on the node chosen by the scheduler, and its PersistentVolume.

use std::fmt::Display;

use client::{Api, Cached as _, EventType, ObjectKey};
use http::Method;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::PostParams;
use volume_api::inventory::STAMPED;
use volume_api::record::Beginning;
use volume_api::stamp::DataVersion;
use volume_api::volume::LocalVolume;
use volume_binding::{Claim, SELECTED_NODE, waits_for_consumer};

use super::{LocalPathProvisioner, PROVISIONER, directories, volume};
use crate::node::is_ready;
use crate::skeleton::{Error, SyncResult, is_already_exists, live};

/// Why there is no volume.
struct ProvisionError {
    text: String,
    /// Another node may work.
    is_of_the_node: bool,
}

impl<E: Display> From<E> for ProvisionError {
    fn from(cause: E) -> Self {
        Self { text: cause.to_string(), is_of_the_node: false }
    }
}

impl ProvisionError {
    fn of_the_node(cause: impl Display) -> Self {
        Self { text: cause.to_string(), is_of_the_node: true }
    }
}

/// Refuses claims that a local directory cannot satisfy.
fn check(claim: &PersistentVolumeClaim, class: &StorageClass) -> Result<(), String> {
    let Some(spec) = &claim.spec else { return Ok(()) };
    if spec.volume_mode.as_deref() == Some("Block") {
        return Err(format!("{PROVISIONER} does not support block volume provisioning"));
    }
    if spec.selector.is_some() {
        return Err("claim.Spec.Selector is not supported".to_owned());
    }
    if spec.data_source.is_some() || spec.data_source_ref.is_some() {
        return Err("claim.Spec.DataSource is not supported".to_owned());
    }
    if spec.access_modes.iter().flatten().any(|mode| mode != "ReadWriteOnce" && mode != "ReadWriteOncePod") {
        return Err("NodePath only supports ReadWriteOnce and ReadWriteOncePod (1.22+) access modes".to_owned());
    }
    let known =
        [["nodePath", "pathPattern", volume::RESTORE_ON_CREATE].as_slice(), &volume_api::standby::PARAMETERS].concat();
    match class.parameters.iter().flatten().find(|(key, _)| !known.contains(&key.as_str())) {
        Some((key, _)) => Err(format!("StorageClass parameter {key:?} is not supported by the packaged provisioner")),
        None => Ok(()),
    }
}

impl LocalPathProvisioner {
    pub(super) async fn provision(&self, key: &ObjectKey) -> SyncResult {
        let Some(claim) = self.claims.get_key(key).filter(|claim| claim.volume.is_empty() && !claim.is_deleting) else {
            return Ok(None);
        };
        let Some(class) = self.classes.get("", claim.class_name()).filter(|class| class.provisioner == PROVISIONER)
        else {
            return Ok(None);
        };
        let name = format!("pvc-{}", claim.uid);
        let is_too_early = waits_for_consumer(&class) && claim.selected_node.is_none();
        if is_too_early || self.volumes.get("", &name).is_some() {
            return Ok(None);
        }
        let api: Api<PersistentVolumeClaim> = Api::namespaced(self.context.client.clone(), &key.namespace);
        let live = live(&api, &key.name, &claim.resource_version).await?;
        let say = |kind, reason, text: &str| self.context.recorder.event(&claim.reference(), kind, reason, text);
        let text = format!("External provisioner is provisioning volume for claim {:?}", key.to_string());
        say(EventType::Normal, "Provisioning", &text);
        match self.make(&name, &claim, &live, &class).await {
            Ok(volume) => {
                let volumes: Api<PersistentVolume> = Api::all(self.context.client.clone());
                match volumes.create(&PostParams::default(), &volume).await {
                    Err(error) if !is_already_exists(&error) => return Err(error.into()),
                    _ => say(
                        EventType::Normal,
                        "ProvisioningSucceeded",
                        &format!("Successfully provisioned volume {name}"),
                    ),
                }
                Ok(None)
            }
            Err(ProvisionError { text, is_of_the_node }) => {
                let text = format!("failed to provision volume with StorageClass {:?}: {text}", claim.class_name());
                say(EventType::Warning, "ProvisioningFailed", &text);
                if is_of_the_node && claim.selected_node.is_some() {
                    // Lets the scheduler choose another node.
                    let mut live = live;
                    live.metadata.annotations.get_or_insert_default().remove(SELECTED_NODE);
                    api.replace(&key.name, &PostParams::default(), &live).unread().await?;
                    return Ok(None);
                }
                Err(Error::Invalid(text))
            }
        }
    }

    async fn make(
        &self,
        name: &str,
        claim: &Claim,
        live: &PersistentVolumeClaim,
        class: &StorageClass,
    ) -> Result<PersistentVolume, ProvisionError> {
        check(live, class)?;
        let node = claim.selected_node.as_deref().ok_or("configuration error, no node was specified")?;
        let node: Node = match self.nodes.get("", node) {
            Some(node) => (*node).clone(),
            None => return Err(ProvisionError::of_the_node(format!("node {node:?} not found"))),
        };
        if !is_ready(&node) {
            return Err(ProvisionError::of_the_node(format!("node {:?} is not ready", node.name())));
        }
        let parameter = |key: &str| class.parameters.as_ref().and_then(|all| all.get(key)).map(String::as_str);
        let host = node.metadata.name.as_deref().unwrap_or("");
        let config = self.config.lock().clone()?;
        let parent =
            config.path(claim.class_name(), host, parameter("nodePath"), name).map_err(ProvisionError::of_the_node)?;
        let directory = volume::directory(name, &live.metadata, parameter("pathPattern"))?;
        let object = volume::object(name, &format!("{parent}/{directory}"), &node, live, class)?;
        let mut volume = LocalVolume::of(object)?;
        if volume::restores_on_create(class)? {
            volume.record.beginning = Beginning::AwaitsRestore;
            return Ok(volume.to_object()?);
        }

        let stamp = self.cluster.as_ref().map(|cluster| volume.stamp(DataVersion::after([], cluster, 0)));
        let made = directories::ask(&self.context.client, Method::PUT, host, parent, &directory, stamp.as_ref()).await;
        let answer =
            made.map_err(|refusal| ProvisionError { text: refusal.text, is_of_the_node: !refusal.is_final })?;
        if let Some(stamp) = stamp {
            volume.record.beginning = Beginning::Unchecked;
            volume.record.version = (answer == STAMPED).then_some(stamp.version);
        }
        Ok(volume.to_object()?)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn what_a_directory_cannot_be() {
        for (spec, parameters, expected) in [
            (json!({ "accessModes": ["ReadWriteOnce"] }), json!({ "nodePath": "/x" }), None),
            (json!({ "accessModes": ["ReadWriteOncePod"] }), Value::Null, None),
            (
                json!({ "accessModes": ["ReadWriteMany"] }),
                Value::Null,
                Some("NodePath only supports ReadWriteOnce and ReadWriteOncePod (1.22+) access modes"),
            ),
            (
                json!({ "volumeMode": "Block" }),
                Value::Null,
                Some("rancher.io/local-path does not support block volume provisioning"),
            ),
            (json!({ "selector": {} }), Value::Null, Some("claim.Spec.Selector is not supported")),
            (
                json!({}),
                json!({ "maxSize": "1Gi" }),
                Some(r#"StorageClass parameter "maxSize" is not supported by the packaged provisioner"#),
            ),
        ] {
            let claim = serde_json::from_value(json!({ "metadata": {}, "spec": spec })).unwrap();
            let class = json!({ "metadata": {}, "provisioner": PROVISIONER, "parameters": parameters });
            let outcome = check(&claim, &serde_json::from_value(class).unwrap());
            assert_eq!(outcome.err().as_deref(), expected, "{spec}");
        }
    }
}
