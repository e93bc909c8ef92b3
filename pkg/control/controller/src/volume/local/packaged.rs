//! The class `local-path` and its configuration, as in k3s, and the class `standby`. They are created if missing but never
//! changed, so the administrator's edits stay.

use apimachinery::tree::typed;
use client::{Api, Client};
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::{ListParams, ObjectMeta, PostParams};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use volume_binding::is_default;

use super::PROVISIONER;
use crate::skeleton::{Error, delete_uid, ignore_not_found, is_already_exists, is_not_found};

pub const NAMESPACE: &str = "kube-system";
pub const CONFIG: &str = "local-path-config";
pub const CONFIG_KEY: &str = "config.json";
const CLASS: &str = "local-path";
const STANDBY_CLASS: &str = "standby";
/// Label of objects that are removed with the provisioner.
const OURS: (&str, &str) = ("app.kubernetes.io/managed-by", "coracle");

fn is_ours(metadata: &ObjectMeta) -> bool {
    let (key, value) = OURS;
    metadata.labels.as_ref().and_then(|labels| labels.get(key)).is_some_and(|owner| owner == value)
}

/// The objects missing in a cluster.
#[derive(Debug, PartialEq, Eq)]
struct MissingObjects {
    /// The class, and whether it should be the default.
    class: Option<bool>,
    config: bool,
}

/// `None` if another provisioner in the cluster serves these classes: two would create each volume twice.
fn lack(classes: &[StorageClass], config: Option<&ConfigMap>) -> Option<MissingObjects> {
    let is_packaged =
        classes.iter().any(|class| is_ours(&class.metadata)) || config.is_some_and(|map| is_ours(&map.metadata));
    if !is_packaged && classes.iter().any(|class| class.provisioner == PROVISIONER) {
        return None;
    }
    let is_there = classes.iter().any(|class| class.metadata.name.as_deref() == Some(CLASS));
    let class = (!is_there).then(|| !classes.iter().any(is_default));
    Some(MissingObjects { class, config: config.is_none() })
}

/// Creates missing objects; returns false if another provisioner is responsible.
pub async fn ensure(client: &Client, path: &str) -> Result<bool, Error> {
    let classes: Api<StorageClass> = Api::all(client.clone());
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), NAMESPACE);
    let known = classes.list(&ListParams::default()).await?.items;
    let Some(lack) = lack(&known, maps.get_opt(CONFIG).await?.as_ref()) else { return Ok(false) };
    let (key, value) = OURS;
    let class = |name: &str| {
        json!({
            "metadata": { "name": name, "labels": { key: value }, "annotations": { "defaultVolumeType": "local" } },
            "provisioner": PROVISIONER, "volumeBindingMode": "WaitForFirstConsumer", "reclaimPolicy": "Delete",
        })
    };
    if let Some(is_default) = lack.class {
        let mut class = class(CLASS);
        class["metadata"]["annotations"]["storageclass.kubernetes.io/is-default-class"] = is_default.to_string().into();
        create(&classes, &typed(&class)?).await?;
    }
    if !known.iter().any(|class| class.metadata.name.as_deref() == Some(STANDBY_CLASS)) {
        let mut class = class(STANDBY_CLASS);
        class["parameters"] = json!({ volume_api::standby::INTERVAL: "5m" });
        create(&classes, &typed(&class)?).await?;
    }
    if lack.config {
        let nodes = json!([{ "node": "DEFAULT_PATH_FOR_NON_LISTED_NODES", "paths": [path] }]);
        let config = serde_json::to_string_pretty(&json!({ "nodePathMap": nodes }))?;
        let map = json!({ "metadata": { "name": CONFIG, "labels": { key: value } }, "data": { CONFIG_KEY: config } });
        create(&maps, &typed(&map)?).await?;
    }
    Ok(true)
}

async fn create<K>(api: &Api<K>, object: &K) -> Result<(), Error>
where
    K: Clone + std::fmt::Debug + Serialize + DeserializeOwned,
{
    match api.create(&PostParams::default(), object).await {
        Err(error) if !is_already_exists(&error) => Err(error.into()),
        _ => Ok(()),
    }
}

/// Removes the objects created by [`ensure`]. Volumes stay, for the provisioner that is now responsible.
pub async fn remove(client: &Client) -> Result<(), Error> {
    let classes: Api<StorageClass> = Api::all(client.clone());
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), NAMESPACE);
    drop_ours(&classes, CLASS, |class| &class.metadata).await?;
    drop_ours(&classes, STANDBY_CLASS, |class| &class.metadata).await?;
    drop_ours(&maps, CONFIG, |map| &map.metadata).await
}

async fn drop_ours<K>(api: &Api<K>, name: &str, metadata: impl Fn(&K) -> &ObjectMeta) -> Result<(), Error>
where
    K: Clone + std::fmt::Debug + DeserializeOwned,
{
    let found = match api.get(name).await {
        Err(error) if is_not_found(&error) => return Ok(()),
        found => found?,
    };
    let metadata = metadata(&found);
    if is_ours(metadata) {
        let uid = metadata.uid.as_deref().unwrap_or_default();
        ignore_not_found(api.delete(name, &delete_uid(uid)).await)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_administrator_made_holds() {
        let class = |name: &str, provisioner: &str, is_default: bool, is_ours: bool| -> StorageClass {
            let labels = if is_ours { json!({ OURS.0: OURS.1 }) } else { json!({}) };
            let annotations = json!({ "storageclass.kubernetes.io/is-default-class": is_default.to_string() });
            let metadata = json!({ "name": name, "labels": labels, "annotations": annotations });
            serde_json::from_value(json!({ "metadata": metadata, "provisioner": provisioner })).unwrap()
        };
        let ours: ConfigMap = serde_json::from_value(json!({ "metadata": { "labels": { OURS.0: OURS.1 } } })).unwrap();
        let packaged = || class(CLASS, PROVISIONER, false, true);
        let all = |class, config| Some(MissingObjects { class, config });
        for (case, classes, config, expected) in [
            ("an empty cluster", vec![], None, all(Some(true), true)),
            ("another default", vec![class("fast", "csi", true, false)], None, all(Some(false), true)),
            ("another class", vec![class("fast", "csi", false, false)], None, all(Some(true), true)),
            ("a later start", vec![packaged()], Some(&ours), all(None, false)),
            ("the class was made anew", vec![class(CLASS, PROVISIONER, true, false)], Some(&ours), all(None, false)),
            ("a class beside it", vec![packaged(), class("ssd", PROVISIONER, true, false)], None, all(None, true)),
            ("the class was deleted", vec![class("fast", "csi", true, false)], Some(&ours), all(Some(false), false)),
            ("another provisioner of this name", vec![class(CLASS, PROVISIONER, true, false)], None, None),
            ("another, with a class of its own", vec![class("standard", PROVISIONER, true, false)], None, None),
        ] {
            assert_eq!(lack(&classes, config), expected, "{case}");
        }
    }
}
