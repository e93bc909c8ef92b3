//! Adds the APIs of other servers to the discovery documents.

use std::sync::Arc;

use apimachinery::meta::ObjectExt as _;
use serde_json::{Map, Value, json};

use super::RemoteApi;
use super::priorities::{group_priority, is_built_in};

type Remotes = [Arc<RemoteApi>];

/// The groups of `remotes`, each with its versions, preferred first.
fn groups(remotes: &Remotes) -> Vec<(&str, Vec<&RemoteApi>)> {
    let mut groups: Vec<(&str, Vec<&RemoteApi>)> = Vec::new();
    for remote in remotes {
        match groups.iter_mut().find(|(name, _)| *name == remote.group) {
            Some((_, versions)) => versions.push(remote),
            None => groups.push((remote.group.as_str(), vec![&**remote])),
        }
    }
    for (_, versions) in &mut groups {
        versions.sort_by_key(|remote| std::cmp::Reverse(remote.version_priority));
    }
    groups
}

fn plain_version(remote: &RemoteApi) -> Value {
    json!({ "groupVersion": format!("{}/{}", remote.group, remote.version), "version": remote.version })
}

fn item_version(remote: &RemoteApi) -> Value {
    let mut version =
        json!({ "version": remote.version, "freshness": if remote.available { "Current" } else { "Stale" } });
    if !remote.resources.is_null() {
        version["resources"] = remote.resources.clone();
    }
    version
}

/// Adds the groups of other servers to `list`, sorted by priority, or their versions if the group exists.
fn merge(
    list: &mut Vec<Value>,
    remotes: &Remotes,
    name_at: &str,
    version: fn(&RemoteApi) -> Value,
    new: fn(&str, Vec<Value>) -> Value,
) {
    for (name, versions) in groups(remotes) {
        let priority = versions.iter().map(|remote| remote.group_priority).max().unwrap_or_default();
        let versions: Vec<Value> = versions.into_iter().map(version).collect();
        if let Some(known) = list.iter_mut().find(|group| group.str_at(name_at) == name) {
            if let Some(Value::Array(own)) = known.get_mut("versions") {
                versions.into_iter().for_each(|version| add(own, version, is_built_in(name)));
            }
            continue;
        }
        let place = list.iter().position(|group| group_priority(group.str_at(name_at)) < priority);
        list.insert(place.unwrap_or(list.len()), new(name, versions));
    }
}

/// Adds a version to a group. It replaces custom kinds of the same version, but not built-in ones.
fn add(own: &mut Vec<Value>, version: Value, built_in: bool) {
    match own.iter_mut().find(|own| own["version"] == version["version"]) {
        Some(_) if built_in => {}
        Some(own) => *own = version,
        None => own.push(version),
    }
}

/// The list of `/apis` with the groups of other servers.
pub fn with_groups(mut list: Vec<Value>, remotes: &Remotes) -> Vec<Value> {
    merge(&mut list, remotes, "name", plain_version, |name, versions| {
        let preferred = versions.first().cloned();
        json!({ "name": name, "versions": versions, "preferredVersion": preferred })
    });
    list
}

/// The same in the aggregated form.
pub fn with_items(mut list: Vec<Value>, remotes: &Remotes) -> Vec<Value> {
    let new = |name: &str, versions| json!({ "metadata": { "name": name }, "versions": versions });
    merge(&mut list, remotes, "metadata/name", item_version, new);
    list
}

/// `/apis/GROUP` for a group of another server.
pub fn group(remotes: &Remotes, name: &str) -> Option<Value> {
    let groups = groups(remotes);
    let (_, versions) = groups.iter().find(|(group, _)| *group == name)?;
    let versions: Vec<Value> = versions.iter().map(|remote| plain_version(remote)).collect();
    let preferred = versions.first().cloned();
    Some(json!({
        "kind": "APIGroup", "apiVersion": "v1", "name": name, "versions": versions, "preferredVersion": preferred,
    }))
}

/// `/openapi/v3` with the documents of other servers.
pub fn with_documents(index: &Value, remotes: &Remotes) -> Value {
    let mut index = index.clone();
    if let Some(Value::Object(paths)) = index.get_mut("paths") {
        for remote in remotes.iter().filter(|remote| !remote.document.is_empty()) {
            paths.insert(document_key(remote), json!({ "serverRelativeURL": remote.document }));
        }
    }
    index
}

/// The key of its document in the OpenAPI index.
pub fn document_key(remote: &RemoteApi) -> String {
    format!("apis/{}/{}", remote.group, remote.version)
}

/// Converts an APIResourceList to the resources of aggregated discovery.
pub fn resources_of(list: &Value) -> Value {
    let (group, version) = list.str_at("groupVersion").split_once('/').unwrap_or(("", list.str_at("groupVersion")));
    let kind = |entry: &Value| {
        let own = |field: &str, other: &str| match entry.str_at(field) {
            "" => other.to_owned(),
            text => text.to_owned(),
        };
        json!({ "group": own("group", group), "version": own("version", version), "kind": entry.str_at("kind") })
    };
    let entries = list.array_at("resources");
    let of_one = |entry: &Value| {
        let name = entry.str_at("name");
        let mut resource = Map::new();
        resource.insert("resource".to_owned(), name.into());
        resource.insert("responseKind".to_owned(), kind(entry));
        let namespaced = entry.get("namespaced").and_then(Value::as_bool) == Some(true);
        resource.insert("scope".to_owned(), if namespaced { "Namespaced" } else { "Cluster" }.into());
        resource.insert("singularResource".to_owned(), entry.str_at("singularName").into());
        for field in ["verbs", "shortNames", "categories"] {
            if let Some(list) = entry.get(field) {
                resource.insert(field.to_owned(), list.clone());
            }
        }
        let of_sub = |sub: &Value| {
            let (owner, part) = sub.str_at("name").split_once('/')?;
            (owner == name)
                .then(|| json!({ "subresource": part, "responseKind": kind(sub), "verbs": sub.get("verbs") }))
        };
        let subs: Vec<Value> = entries.iter().filter_map(of_sub).collect();
        if !subs.is_empty() {
            resource.insert("subresources".to_owned(), subs.into());
        }
        Value::Object(resource)
    };
    entries.iter().filter(|entry| !entry.str_at("name").contains('/')).map(of_one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn remote(group: &str, version: &str, priority: i64, available: bool) -> Arc<RemoteApi> {
        let object = json!({
            "metadata": { "name": format!("{version}.{group}") },
            "spec": {
                "group": group, "version": version, "groupPriorityMinimum": priority, "versionPriority": priority,
                "service": { "namespace": "n", "name": "s" },
            },
        });
        let list = json!({
            "groupVersion": format!("{group}/{version}"),
            "resources": [
                { "name": "foos", "singularName": "foo", "namespaced": true, "kind": "Foo", "verbs": ["get"], "shortNames": ["f"] },
                { "name": "foos/scale", "singularName": "", "namespaced": true, "kind": "Scale", "group": "autoscaling", "version": "v1", "verbs": ["get"] },
            ],
        });
        Arc::new(RemoteApi { available, resources: resources_of(&list), ..RemoteApi::of(&object).unwrap() })
    }

    #[test]
    fn groups_of_other_servers_are_merged() {
        let remotes = [
            remote("x.io", "v1beta1", 100, false),
            remote("x.io", "v1", 200, true),
            remote("apps", "v9", 1, true),
            remote("a.io", "v1", 17_700, true),
        ];
        let plain = json!({ "groups": [
            { "name": "apps", "versions": [{ "groupVersion": "apps/v1", "version": "v1" }] }, { "name": "batch", "versions": [] },
        ] });
        let merged = json!({ "groups": with_groups(plain.array_at("groups").to_vec(), &remotes) });
        let names: Vec<&str> = merged.array_at("groups").iter().map(|group| group.str_at("name")).collect();
        assert_eq!(names, ["apps", "a.io", "batch", "x.io"]);
        let versions = |group: &Value| {
            group.array_at("versions").iter().map(|v| v.str_at("version").to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(versions(&merged["groups"][0]), ["v1", "v9"]);
        let custom = json!({ "items": [{ "metadata": { "name": "x.io" }, "versions": [{ "version": "v2" }, { "version": "v1" }] }] });
        let merged_custom = json!({ "items": with_items(custom.array_at("items").to_vec(), &remotes[1..2]) });
        assert_eq!(versions(&merged_custom["items"][0]), ["v2", "v1"]);
        assert_eq!(merged_custom["items"][0]["versions"][1]["freshness"], "Current");
        assert_eq!(versions(&merged["groups"][3]), ["v1", "v1beta1"]);
        assert_eq!(merged["groups"][3]["preferredVersion"]["groupVersion"], "x.io/v1");
        assert_eq!(group(&remotes, "x.io").unwrap()["versions"], merged["groups"][3]["versions"]);
        assert_eq!(group(&remotes, "y.io"), None);

        let merged = json!({ "items": with_items(Vec::new(), &remotes[..2]) });
        let resource = json!({
            "resource": "foos", "responseKind": { "group": "x.io", "version": "v1", "kind": "Foo" }, "scope": "Namespaced",
            "singularResource": "foo", "verbs": ["get"], "shortNames": ["f"],
            "subresources": [{
                "subresource": "scale", "responseKind": { "group": "autoscaling", "version": "v1", "kind": "Scale" }, "verbs": ["get"],
            }],
        });
        assert_eq!(
            merged["items"][0]["versions"][0],
            json!({ "version": "v1", "freshness": "Current", "resources": [resource] })
        );
        assert_eq!(merged["items"][0]["versions"][1]["freshness"], "Stale");
    }
}
