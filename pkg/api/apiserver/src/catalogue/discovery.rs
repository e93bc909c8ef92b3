//! Builds the discovery documents: groups, versions and resources. A group keeps its own while its resources stay the same.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use apimachinery::meta::ObjectExt as _;
use arc_swap::ArcSwapOption;
use bytes::Bytes;
use http::HeaderValue;
use model::{Resource, ResourceCatalogue, ServedVersion, Subresource};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::aggregation::{self, RemoteApi};

/// The group version of the aggregated form. Upstream dropped `v2beta1` in 1.33.
pub const AGGREGATED: (&str, &str) = ("apidiscovery.k8s.io", "v2");

type Remotes = Arc<Vec<Arc<RemoteApi>>>;

/// The documents that were requested last.
#[derive(Default)]
pub struct DiscoveryCache(ArcSwapOption<DiscoveryDocuments>);

impl DiscoveryCache {
    /// Returns the documents of these resources and other servers, from the cache if possible.
    pub fn of(&self, catalogue: Arc<ResourceCatalogue>, remotes: Remotes) -> Arc<DiscoveryDocuments> {
        let known = self.0.load_full();
        let is_current = |it: &&Arc<DiscoveryDocuments>| {
            Arc::ptr_eq(&it.catalogue, &catalogue) && Arc::ptr_eq(&it.remotes, &remotes)
        };
        if let Some(known) = known.as_ref().filter(is_current) {
            return known.clone();
        }
        let documents = Arc::new(DiscoveryDocuments::new(catalogue, remotes, known.as_deref()));
        self.0.store(Some(documents.clone()));
        documents
    }
}

/// All discovery documents at one time. Each is built when a client first asks for it.
pub struct DiscoveryDocuments {
    catalogue: Arc<ResourceCatalogue>,
    remotes: Remotes,
    /// In the order of the catalogue.
    groups: Vec<Arc<ServedGroup>>,
    places: HashMap<&'static str, usize>,
    /// `/apis` in the plain form.
    list: OnceLock<Value>,
    /// `/api` and `/apis` in the aggregated form.
    aggregated: [OnceLock<AggregatedDiscovery>; 2],
}

/// A document in the aggregated form, with its entity tag.
pub struct AggregatedDiscovery {
    pub body: Bytes,
    pub etag: HeaderValue,
}

/// A group of this server.
struct ServedGroup {
    name: &'static str,
    rows: Vec<Arc<Resource>>,
    /// The preferred one comes first. Each has its list of resources.
    versions: Vec<(&'static str, OnceLock<Value>)>,
    /// Its part of the aggregated form.
    item: OnceLock<String>,
}

impl ServedGroup {
    fn new(name: &'static str, rows: Vec<Arc<Resource>>) -> Self {
        let mut versions = Vec::new();
        for version in rows.iter().flat_map(|row| &row.versions) {
            if !versions.contains(&version.name) {
                versions.push(version.name);
            }
        }
        versions.sort_by_key(|version| std::cmp::Reverse(model::priority(version)));
        let versions = versions.into_iter().map(|version| (version, OnceLock::new())).collect();
        Self { name, rows, versions, item: OnceLock::new() }
    }

    fn version_names(&self) -> Vec<&'static str> {
        self.versions.iter().map(|(name, _)| *name).collect()
    }

    fn in_version<'a>(&'a self, version: &'a str) -> impl Iterator<Item = (&'a Resource, &'a ServedVersion)> {
        self.rows.iter().filter_map(move |row| Some((&**row, row.version(version)?)))
    }

    fn resource_list(&self, version: &str) -> Option<&Value> {
        let (_, list) = self.versions.iter().find(|(name, _)| *name == version)?;
        Some(list.get_or_init(|| resource_list(self, version)))
    }

    fn to_item(&self) -> Value {
        let of_version = |version: &str| {
            let resources = self.in_version(version).map(|(row, served)| aggregated_resource(row, served));
            json!({ "version": version, "freshness": "Current", "resources": Vec::from_iter(resources) })
        };
        let metadata = if self.name.is_empty() { json!({}) } else { json!({ "name": self.name }) };
        json!({ "metadata": metadata, "versions": Vec::from_iter(self.version_names().into_iter().map(of_version)) })
    }

    fn item(&self) -> &str {
        self.item.get_or_init(|| self.to_item().to_string())
    }
}

impl DiscoveryDocuments {
    fn new(catalogue: Arc<ResourceCatalogue>, remotes: Remotes, earlier: Option<&Self>) -> Self {
        let (mut places, mut all_rows) = (HashMap::new(), Vec::new());
        for row in catalogue.all() {
            let place = *places.entry(row.group).or_insert_with(|| {
                all_rows.push((row.group, Vec::new()));
                all_rows.len() - 1
            });
            all_rows[place].1.push(row.clone());
        }
        let group_of = |(name, rows): (&'static str, Vec<Arc<Resource>>)| {
            let is_same = |it: &&Arc<ServedGroup>| it.rows.iter().map(Arc::as_ptr).eq(rows.iter().map(Arc::as_ptr));
            let kept = earlier.and_then(|earlier| earlier.group(name)).filter(is_same).cloned();
            kept.unwrap_or_else(|| Arc::new(ServedGroup::new(name, rows)))
        };
        let groups = all_rows.into_iter().map(group_of).collect();
        Self { catalogue, remotes, groups, places, list: OnceLock::new(), aggregated: Default::default() }
    }

    fn group(&self, name: &str) -> Option<&Arc<ServedGroup>> {
        self.groups.get(*self.places.get(name)?)
    }

    fn named_groups(&self) -> impl Iterator<Item = &Arc<ServedGroup>> {
        self.groups.iter().filter(|group| !group.name.is_empty())
    }

    /// Whether this server itself has the group below `/apis`.
    pub fn has_group(&self, name: &str) -> bool {
        !name.is_empty() && self.places.contains_key(name)
    }

    /// The document at a path without a trailing slash, such as `/api`, `/apis/apps` or `/apis/apps/v1`.
    pub fn plain(&self, path: &str) -> Option<Cow<'_, Value>> {
        Some(match path.split('/').collect::<Vec<_>>()[1..] {
            ["api"] => {
                let versions = self.group("").map(|core| core.version_names()).unwrap_or_default();
                Cow::Owned(json!({ "kind": "APIVersions", "versions": versions }))
            }
            ["api", version] => Cow::Borrowed(self.group("")?.resource_list(version)?),
            ["apis"] => Cow::Borrowed(self.list.get_or_init(|| self.group_list())),
            ["apis", name] if self.has_group(name) => {
                let mut document = api_group(name, &self.group(name)?.version_names());
                document["kind"] = "APIGroup".into();
                document["apiVersion"] = "v1".into();
                Cow::Owned(document)
            }
            ["apis", name] => Cow::Owned(aggregation::group(&self.remotes, name)?),
            ["apis", name, version] if self.has_group(name) => Cow::Borrowed(self.group(name)?.resource_list(version)?),
            _ => return None,
        })
    }

    fn group_list(&self) -> Value {
        let own = Vec::from_iter(self.named_groups().map(|group| api_group(group.name, &group.version_names())));
        json!({ "kind": "APIGroupList", "apiVersion": "v1", "groups": aggregation::with_groups(own, &self.remotes) })
    }

    /// `/api` or `/apis` in the aggregated form.
    pub fn aggregated(&self, path: &str) -> Option<&AggregatedDiscovery> {
        let [core, named] = &self.aggregated;
        match path {
            "/api" => Some(core.get_or_init(|| AggregatedDiscovery::new(self.group("").map(|it| it.item().into())))),
            "/apis" => Some(named.get_or_init(|| self.aggregate())),
            _ => None,
        }
    }

    /// A group that no other server adds to takes part in the merge only by its name, and then has its cached text.
    fn aggregate(&self) -> AggregatedDiscovery {
        let entry = |group: &Arc<ServedGroup>| match self.remotes.iter().any(|remote| remote.group == group.name) {
            true => group.to_item(),
            false => json!({ "metadata": { "name": group.name } }),
        };
        let items = aggregation::with_items(self.named_groups().map(entry).collect(), &self.remotes);
        AggregatedDiscovery::new(items.iter().map(|item| {
            let cached = self.group(item.str_at("metadata/name")).filter(|_| item.get("versions").is_none());
            cached.map_or_else(|| item.to_string().into(), |group| group.item().into())
        }))
    }

    /// All served paths, for `/`.
    pub fn paths(&self) -> Vec<String> {
        let mut paths = Vec::from(FIXED_PATHS.map(str::to_owned));
        for group in &self.groups {
            let root = if group.name.is_empty() { "/api".to_owned() } else { format!("/apis/{}", group.name) };
            paths.extend(group.version_names().iter().map(|version| format!("{root}/{version}")).chain([root.clone()]));
        }
        paths.sort();
        paths
    }
}

const FIXED_PATHS: [&str; 10] = [
    "/.well-known/openid-configuration",
    "/apis",
    "/healthz",
    "/livez",
    "/metrics",
    "/openapi/v2",
    "/openapi/v3",
    "/openid/v1/jwks",
    "/readyz",
    "/version",
];

fn group_version(group: &str, version: &str) -> String {
    if group.is_empty() { version.to_owned() } else { format!("{group}/{version}") }
}

fn api_group(group: &str, versions: &[&str]) -> Value {
    let entry = |version: &&str| json!({ "groupVersion": group_version(group, version), "version": version });
    let list: Vec<Value> = versions.iter().map(entry).collect();
    json!({ "name": group, "versions": list, "preferredVersion": list.first() })
}

fn resource_list(group: &ServedGroup, version: &str) -> Value {
    let mut resources = Vec::new();
    for (row, served) in group.in_version(version) {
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
        "kind": "APIResourceList", "apiVersion": "v1", "groupVersion": group_version(group.name, version),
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

impl AggregatedDiscovery {
    fn new<'a>(items: impl IntoIterator<Item = Cow<'a, str>>) -> Self {
        let ((group, version), items) = (AGGREGATED, Vec::from_iter(items).join(","));
        let kind = format!(r#""kind":"APIGroupDiscoveryList","apiVersion":"{group}/{version}""#);
        let body = Bytes::from(format!(r#"{{{kind},"metadata":{{}},"items":[{items}]}}"#));
        Self { etag: hash_tag(&body), body }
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
