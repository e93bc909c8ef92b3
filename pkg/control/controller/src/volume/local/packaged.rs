//! The class `local-path` and its configuration, as in k3s, and the class `standby`. They are created if missing. The
//! administrator's edits stay, except for a default directory that a flag sets.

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
use super::config::OTHER_NODES;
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
        let nodes = json!([{ "node": OTHER_NODES, "paths": [path] }]);
        let config = serde_json::to_string_pretty(&json!({ "nodePathMap": nodes }))?;
        let map = json!({ "metadata": { "name": CONFIG, "labels": { key: value } }, "data": { CONFIG_KEY: config } });
        create(&maps, &typed(&map)?).await?;
    }
    Ok(true)
}

/// Sets the directory for the nodes that the configuration does not list.
pub async fn set_default_path(client: &Client, path: &str) -> Result<(), Error> {
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), NAMESPACE);
    let mut map = maps.get(CONFIG).await?;
    if let Some(config) = map.data.as_mut().and_then(|data| data.get_mut(CONFIG_KEY))
        && let Some(changed) = with_default_path(config, path)
    {
        *config = changed;
        maps.replace(CONFIG, &PostParams::default(), &map).await?;
    }
    Ok(())
}

/// Returns `None` if the configuration has this default already, or no list of nodes.
fn with_default_path(config: &str, path: &str) -> Option<String> {
    let mut config: serde_json::Value = apimachinery::json::from_str(config).ok()?;
    let nodes = config.get_mut("nodePathMap")?.as_array_mut()?;
    let wanted = json!({ "node": OTHER_NODES, "paths": [path] });
    if nodes.contains(&wanted) {
        return None;
    }

    nodes.retain(|entry| entry["node"] != OTHER_NODES);
    nodes.push(wanted);
    serde_json::to_string_pretty(&config).ok()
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
    fn a_chosen_path_replaces_only_the_default() {
        let nodes = json!([{ "node": OTHER_NODES, "paths": ["/old"] }, { "node": "a", "paths": ["/fast"] }]);
        let changed = with_default_path(&json!({ "nodePathMap": nodes }).to_string(), "/new").unwrap();
        assert!(changed.contains("/new") && changed.contains("/fast") && !changed.contains("/old"), "{changed}");
        assert_eq!(with_default_path(&changed, "/new"), None);
    }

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
