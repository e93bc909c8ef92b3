//! Finds out which resources the server offers, in their preferred versions. [`ServedResources`] updates itself whenever they
//! may have changed.

mod kinds;
mod schedule;
mod served;

use std::collections::HashSet;

use client::Client;
use http::Request;
use serde::Deserialize;
use serde_json::value::RawValue;

pub use self::kinds::{KnownKind, kinds};
pub use self::served::{ResourceChanges, ServedResources};
use crate::skeleton::{Error, is_not_found};

/// A resource in its group's preferred version.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct DiscoveredResource {
    pub group: String,
    pub version: String,
    pub plural: String,
    pub kind: String,
    pub namespaced: bool,
    pub verbs: Vec<String>,
}

impl DiscoveredResource {
    pub fn can(&self, verb: &str) -> bool {
        self.verbs.iter().any(|v| v == verb)
    }

    /// The path of the collection, within a namespace if the resource is namespaced and one is given.
    pub fn path(&self, namespace: &str) -> String {
        let namespace = (self.namespaced && !namespace.is_empty()).then_some(namespace);
        client::ListWatchSource::at(&self.group, &self.version, &self.plural, namespace).path
    }
}

/// The resources, and the group versions whose own servers do not respond.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct DiscoveryResult {
    pub resources: Vec<DiscoveredResource>,
    /// Group versions with their errors.
    pub failed: Vec<(String, String)>,
}

impl DiscoveryResult {
    pub fn find(&self, group: &str, plural: &str) -> Option<&DiscoveredResource> {
        self.resources.iter().find(|resource| resource.group == group && resource.plural == plural)
    }

    fn add(&mut self, group: DiscoveryGroup) {
        let name = group.metadata.name;
        let mut seen = HashSet::new();
        for version in group.versions {
            if version.freshness == STALE {
                let version = format!("{name}/{}", version.version);
                self.failed.push((version.clone(), format!("stale GroupVersion discovery: {version}")));
                continue;
            }
            // If several versions of a group have a resource, the first is the preferred one.
            for entry in version.resources {
                if seen.insert(entry.resource.clone()) {
                    self.resources.push(DiscoveredResource {
                        group: name.clone(),
                        version: version.version.clone(),
                        plural: entry.resource,
                        kind: entry.response_kind.kind,
                        namespaced: entry.scope == "Namespaced",
                        verbs: entry.verbs,
                    });
                }
            }
        }
    }
}

/// With this format, two requests return everything that is served.
const AGGREGATED: &str = "application/json;v=v2;g=apidiscovery.k8s.io;as=APIGroupDiscoveryList";
/// The server behind a version of a group did not respond.
const STALE: &str = "Stale";

#[derive(Deserialize)]
struct DiscoveryGroups<'a> {
    #[serde(default, borrow)]
    items: Option<Vec<&'a RawValue>>,
}

/// Versions are in order of preference.
#[derive(Deserialize)]
struct DiscoveryGroup {
    #[serde(default)]
    metadata: GroupMeta,
    #[serde(default, deserialize_with = "client::null_as_empty")]
    versions: Vec<DiscoveryVersion>,
}

impl DiscoveryGroup {
    fn read(text: &str) -> Result<Self, Error> {
        Ok(serde_json::from_str(text)?)
    }
}

#[derive(Default, Deserialize)]
struct GroupMeta {
    #[serde(default)]
    name: String,
}

#[derive(Deserialize)]
struct DiscoveryVersion {
    version: String,
    #[serde(default)]
    freshness: String,
    #[serde(default, deserialize_with = "client::null_as_empty")]
    resources: Vec<AggregatedResource>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct AggregatedResource {
    resource: String,
    #[serde(default)]
    singular_resource: String,
    #[serde(default)]
    response_kind: ResponseKind,
    #[serde(default)]
    scope: String,
    #[serde(default, deserialize_with = "client::null_as_empty")]
    verbs: Vec<String>,
}

#[derive(Default, Deserialize)]
struct ResponseKind {
    #[serde(default)]
    kind: String,
}

#[derive(Deserialize)]
struct ResourceList {
    #[serde(default)]
    resources: Vec<LegacyResource>,
}

#[derive(Deserialize)]
struct LegacyResource {
    name: String,
    #[serde(default)]
    kind: String,
    #[serde(default)]
    namespaced: bool,
    #[serde(default)]
    verbs: Vec<String>,
}

impl LegacyResource {
    fn of(self, group: &str, version: &str) -> DiscoveredResource {
        DiscoveredResource {
            group: group.to_owned(),
            version: version.to_owned(),
            plural: self.name,
            kind: self.kind,
            namespaced: self.namespaced,
            verbs: self.verbs,
        }
    }
}

/// The path of a version of a group, which is also that of its documents.
pub fn version_path(group: &str, version: &str) -> String {
    if group.is_empty() { format!("/api/{version}") } else { format!("/apis/{group}/{version}") }
}

/// The resource for the kind in an owner reference, and whether it has the subresource `scale`.
pub async fn scalable(
    client: &Client,
    api_version: &str,
    kind: &str,
) -> Result<Option<(DiscoveredResource, bool)>, Error> {
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let list: ResourceList = match get(client, &version_path(group, version)).await {
        Err(Error::Client(error)) if is_not_found(&error) => return Ok(None),
        answer => answer?,
    };
    let names: Vec<String> = list.resources.iter().map(|entry| entry.name.clone()).collect();
    let found = list.resources.into_iter().find(|entry| entry.kind == kind && !entry.name.contains('/'));
    Ok(found.map(|entry| {
        let scale = format!("{}/scale", entry.name);
        (entry.of(group, version), names.contains(&scale))
    }))
}

/// Requests everything that is served. Fails only if the API server does; for other servers it reports their state.
pub async fn discover(client: &Client) -> Result<DiscoveryResult, Error> {
    let mut found = DiscoveryResult::default();
    groups(client).await?.into_iter().for_each(|group| found.add(group));
    Ok(found)
}

async fn groups(client: &Client) -> Result<Vec<DiscoveryGroup>, Error> {
    items_of(&documents(client).await?)?.into_iter().map(DiscoveryGroup::read).collect()
}

/// The texts of `/api` and `/apis`.
async fn documents(client: &Client) -> Result<Vec<String>, Error> {
    let mut all = Vec::new();
    for path in ["/api", "/apis"] {
        let request = Request::get(path).header("accept", AGGREGATED).body(Vec::new());
        all.push(client::request::<()>(client, request.map_err(kube::Error::HttpError)?).text().await?);
    }
    Ok(all)
}

/// The text of each group.
fn items_of(documents: &[String]) -> Result<Vec<&str>, Error> {
    let mut all = Vec::new();
    for document in documents {
        let DiscoveryGroups { items } = serde_json::from_str(document)?;
        all.extend(items.into_iter().flatten().map(RawValue::get));
    }
    Ok(all)
}

/// The response to a simple GET request.
pub async fn get<T: serde::de::DeserializeOwned>(client: &Client, path: &str) -> Result<T, Error> {
    let request = Request::get(path).header("accept", "application/json").body(Vec::new());
    Ok(client::request(client, request.map_err(kube::Error::HttpError)?).await?)
}

#[cfg(test)]
mod tests;
