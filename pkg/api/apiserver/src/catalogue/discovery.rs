//! Builds the discovery documents: groups, versions and resources. They are cached per catalogue.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use http::HeaderValue;
use model::{Resource, ResourceCatalogue, ServedVersion, Subresource};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

/// The group version of the aggregated form. Upstream dropped `v2beta1` in 1.33.
pub const AGGREGATED: (&str, &str) = ("apidiscovery.k8s.io", "v2");

/// The documents of the last requested catalogue.
#[derive(Default)]
pub struct DiscoveryCache(ArcSwapOption<DiscoveryDocuments>);

impl DiscoveryCache {
    /// Returns the documents of `catalogue`, from the cache if possible.
    pub fn of(&self, catalogue: Arc<ResourceCatalogue>) -> Arc<DiscoveryDocuments> {
        if let Some(known) = self.0.load_full().filter(|known| Arc::ptr_eq(&known.catalogue, &catalogue)) {
            return known;
        }
        let documents = Arc::new(DiscoveryDocuments::new(catalogue));
        self.0.store(Some(documents.clone()));
        documents
    }
}

/// All discovery documents of one catalogue.
pub struct DiscoveryDocuments {
    catalogue: Arc<ResourceCatalogue>,
    /// By path without trailing slash: `/api`, `/apis`, `/apis/apps`, `/apis/apps/v1`.
    pub plain: BTreeMap<String, Value>,
    /// `/api` and `/apis` in the aggregated form.
    pub aggregated: BTreeMap<&'static str, AggregatedDiscovery>,
    /// All served paths, for `/`.
    pub paths: Vec<String>,
}

/// A document in the aggregated form, with its entity tag.
pub struct AggregatedDiscovery {
    pub body: Bytes,
    pub etag: HeaderValue,
}

/// The groups in the order of the catalogue, each with its versions, preferred first.
fn groups(rows: &ResourceCatalogue) -> Vec<(&'static str, Vec<&'static str>)> {
    let mut groups: Vec<(&'static str, Vec<&'static str>)> = Vec::new();
    for row in rows.all() {
        let index = groups.iter().position(|(group, _)| *group == row.group).unwrap_or_else(|| {
            groups.push((row.group, Vec::new()));
            groups.len() - 1
        });
        for version in &row.versions {
            if !groups[index].1.contains(&version.name) {
                groups[index].1.push(version.name);
            }
        }
    }
    for (_, versions) in &mut groups {
        versions.sort_by_key(|version| std::cmp::Reverse(model::priority(version)));
    }
    groups
}

fn group_version(group: &str, version: &str) -> String {
    if group.is_empty() { version.to_owned() } else { format!("{group}/{version}") }
}

fn in_version<'a>(
    rows: &'a ResourceCatalogue,
    group: &'a str,
    version: &'a str,
) -> impl Iterator<Item = (&'a Resource, &'a ServedVersion)> {
    let of_group = rows.all().iter().filter(move |row| row.group == group);
    of_group.filter_map(move |row| Some((&**row, row.version(version)?)))
}

impl DiscoveryDocuments {
    fn new(catalogue: Arc<ResourceCatalogue>) -> Self {
        let rows = &*catalogue;
        let groups = groups(rows);
        let mut plain = BTreeMap::new();
        let legacy: Vec<&str> =
            groups.iter().filter(|(group, _)| group.is_empty()).flat_map(|(_, versions)| versions.clone()).collect();
        plain.insert("/api".to_owned(), json!({ "kind": "APIVersions", "versions": legacy }));
        let named = groups.iter().filter(|(group, _)| !group.is_empty());
        let list: Vec<Value> = named.clone().map(|(group, versions)| api_group(group, versions)).collect();
        plain.insert("/apis".to_owned(), json!({ "kind": "APIGroupList", "apiVersion": "v1", "groups": list }));
        for (group, versions) in named {
            let mut document = api_group(group, versions);
            document["kind"] = "APIGroup".into();
            document["apiVersion"] = "v1".into();
            plain.insert(format!("/apis/{group}"), document);
        }
        for (group, versions) in &groups {
            for version in versions {
                let path =
                    if group.is_empty() { format!("/api/{version}") } else { format!("/apis/{group}/{version}") };
                plain.insert(path, resource_list(rows, group, version));
            }
        }
        let mut aggregated = BTreeMap::new();
        for (path, legacy) in [("/api", true), ("/apis", false)] {
            let chosen: Vec<_> = groups.iter().filter(|(group, _)| group.is_empty() == legacy).collect();
            aggregated.insert(path, aggregate(rows, &chosen));
        }
        let paths = root_paths(&plain);
        Self { plain, aggregated, paths, catalogue }
    }
}

fn api_group(group: &str, versions: &[&str]) -> Value {
    let entry = |version: &&str| json!({ "groupVersion": group_version(group, version), "version": version });
    let list: Vec<Value> = versions.iter().map(entry).collect();
    json!({ "name": group, "versions": list, "preferredVersion": list.first() })
}

fn resource_list(rows: &ResourceCatalogue, group: &str, version: &str) -> Value {
    let mut resources = Vec::new();
    for (row, served) in in_version(rows, group, version) {
        let mut entry = json!({
            "name": row.plural, "singularName": row.singular, "namespaced": row.namespaced, "kind": row.kind,
            "verbs": verbs(row),
        });
        if !row.short_names.is_empty() {
            entry["shortNames"] = json!(row.short_names);
        }
        if !row.categories.is_empty() {
            entry["categories"] = json!(row.categories);
        }
        if !row.virtual_resource {
            entry["storageVersionHash"] = storage_version_hash(row).into();
        }
        resources.push(entry);
        resources.extend(served.subresources.iter().map(|sub| subresource(row, sub)));
    }
    json!({
        "kind": "APIResourceList", "apiVersion": "v1", "groupVersion": group_version(group, version),
        "resources": resources,
    })
}

/// The verbs that upstream lists. While a definition is being deleted, its objects can only be read and deleted.
fn verbs(row: &Resource) -> &'static [&'static str] {
    const WHILE_TERMINATING: &[&str] = &["delete", "deletecollection", "get", "list", "watch"];
    if row.is_terminating { WHILE_TERMINATING } else { row.verbs.0 }
}

fn subresource(row: &Resource, sub: &Subresource) -> Value {
    let name = format!("{}/{}", row.plural, sub.name);
    let kind = sub.kind.map_or(row.kind, |(_, _, kind)| kind);
    let mut entry =
        json!({ "name": name, "singularName": "", "namespaced": row.namespaced, "kind": kind, "verbs": sub.verbs.0 });
    if let Some((group, version, _)) = sub.kind.filter(|(group, ..)| *group != row.group) {
        entry["group"] = group.into();
        entry["version"] = version.into();
    }
    entry
}

/// Changes with the stored form; clients only compare it.
fn storage_version_hash(row: &Resource) -> String {
    use base64::Engine as _;
    let text = format!("{}/{}/{}", row.storage_group, row.storage_version, row.kind);
    let hash = Sha256::digest(text.as_bytes());
    base64::engine::general_purpose::STANDARD.encode(&hash[..8])
}

fn aggregate(rows: &ResourceCatalogue, groups: &[&(&'static str, Vec<&'static str>)]) -> AggregatedDiscovery {
    let items: Vec<Value> = groups
        .iter()
        .map(|(group, versions)| {
            let versions: Vec<Value> = versions
                .iter()
                .map(|version| {
                    let resources: Vec<Value> = in_version(rows, group, version)
                        .map(|(row, version)| aggregated_resource(row, version))
                        .collect();
                    json!({ "version": version, "freshness": "Current", "resources": resources })
                })
                .collect();
            let mut metadata = json!({});
            if !group.is_empty() {
                metadata["name"] = (*group).into();
            }
            json!({ "metadata": metadata, "versions": versions })
        })
        .collect();
    let document = json!({
        "kind": "APIGroupDiscoveryList", "apiVersion": group_version(AGGREGATED.0, AGGREGATED.1), "metadata": {},
        "items": items,
    });
    AggregatedDiscovery::new(&document)
}

impl AggregatedDiscovery {
    pub fn new(document: &Value) -> Self {
        let body = Bytes::from(serde_json::to_vec(document).unwrap_or_default());
        let etag = hash_tag(&body);
        Self { body, etag }
    }
}

fn aggregated_resource(row: &Resource, served: &ServedVersion) -> Value {
    let version = served.name;
    let mut entry = json!({
        "resource": row.plural,
        "responseKind": { "group": row.group, "version": version, "kind": row.kind },
        "scope": if row.namespaced { "Namespaced" } else { "Cluster" },
        "singularResource": row.singular,
        "verbs": verbs(row),
    });
    if !row.short_names.is_empty() {
        entry["shortNames"] = json!(row.short_names);
    }
    if !row.categories.is_empty() {
        entry["categories"] = json!(row.categories);
    }
    if !served.subresources.is_empty() {
        let subs: Vec<Value> = served
            .subresources
            .iter()
            .map(|sub| {
                let (group, kind_version, kind) = sub.kind.unwrap_or((row.group, version, row.kind));
                let kind = json!({ "group": group, "version": kind_version, "kind": kind });
                json!({ "subresource": sub.name, "responseKind": kind, "verbs": sub.verbs.0 })
            })
            .collect();
        entry["subresources"] = subs.into();
    }
    entry
}

/// A strong entity tag.
pub fn hash_tag(body: &[u8]) -> HeaderValue {
    let hex = hex::encode_upper(Sha256::digest(body));
    // Quotes and hexadecimal digits are valid in a header.
    HeaderValue::from_str(&format!("\"{hex}\"")).unwrap_or_else(|_| HeaderValue::from_static("\"\""))
}

fn root_paths(plain: &BTreeMap<String, Value>) -> Vec<String> {
    let fixed = [
        "/.well-known/openid-configuration",
        "/healthz",
        "/livez",
        "/metrics",
        "/openapi/v2",
        "/openapi/v3",
        "/openid/v1/jwks",
        "/readyz",
        "/version",
    ];
    let mut paths: Vec<String> = plain.keys().cloned().chain(fixed.map(str::to_owned)).collect();
    paths.sort();
    paths
}
