//! All objects of a cluster at about one time. `--save` writes this as JSON.

use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::text;
use client::Detail;
use futures::future::LocalBoxFuture;
use kube::api::ListParams;
use kube::discovery::{ApiGroup, Discovery, verbs};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::cluster::{ClusterApi, member};
use crate::error::ImportError;

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ResourceType {
    pub api_version: String,
    pub plural: String,
    pub is_custom: bool,
    /// Whether it is a custom resource with the subresource `status`.
    pub has_status: bool,
}

impl ResourceType {
    pub fn built_in(api_version: &str, plural: &str) -> Self {
        Self { api_version: api_version.to_owned(), plural: plural.to_owned(), is_custom: false, has_status: false }
    }

    /// The types whose objects can be copied, and Nodes.
    pub fn all(cluster: &ClusterApi) -> LocalBoxFuture<'_, Result<Vec<Self>, ImportError>> {
        Box::pin(async move {
            let mut custom = Vec::new();
            let definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
            let mut note = |definition: Value| custom.extend(custom_type(&definition));
            cluster.visit(definitions, ListParams::default(), Detail::Whole, &mut note).await?;
            let mut types = built_in_types(cluster, &custom).await?;
            types.append(&mut custom);
            Ok(types)
        })
    }

    /// It is empty for the core group.
    pub fn group(&self) -> &str {
        self.api_version.split_once('/').map_or("", |(group, _)| group)
    }

    /// That of all namespaces for an empty one.
    pub fn collection(&self, namespace: &str) -> String {
        let root = if self.api_version == "v1" { "api" } else { "apis" };
        let scope = if namespace.is_empty() { String::new() } else { format!("/namespaces/{namespace}") };
        format!("/{root}/{}{scope}/{}", self.api_version, self.plural)
    }

    pub fn path(&self, object: &Value) -> String {
        member(&self.collection(object.namespace()), object.name())
    }
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Inventory {
    pub(crate) resources: Vec<(ResourceType, Vec<Value>)>,
}

impl Inventory {
    pub fn read(cluster: &ClusterApi) -> LocalBoxFuture<'_, Result<Self, ImportError>> {
        Box::pin(async move { Self::of_types(cluster, ResourceType::all(cluster).await?).await })
    }

    /// Leaves out the types that the cluster does not serve.
    pub(crate) async fn of_types(cluster: &ClusterApi, types: Vec<ResourceType>) -> Result<Self, ImportError> {
        let mut resources = Vec::new();
        for resource in types {
            match cluster.list(&resource.collection("")).await {
                Err(error) if error.code() == Some(404) => {}
                objects => resources.push((resource, objects?)),
            }
        }
        Ok(Self { resources })
    }

    pub fn from_json(bytes: &[u8]) -> Result<Self, ImportError> {
        apimachinery::json::from_slice(bytes).map_err(ImportError::NoInventory)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = (&ResourceType, &Value)> {
        self.resources.iter().flat_map(|(resource, objects)| objects.iter().map(move |object| (resource, object)))
    }

    /// `plural` has the group of a custom resource: `helmcharts.helm.cattle.io`.
    pub fn of(&self, plural: &str) -> &[Value] {
        let is_it = |resource: &ResourceType| match plural.split_once('.') {
            Some((plural, group)) => resource.plural == plural && group_of(&resource.api_version) == group,
            None => resource.plural == plural && !resource.is_custom,
        };
        self.resources.iter().find(|(resource, _)| is_it(resource)).map_or(&[], |(_, objects)| objects)
    }

    pub fn get(&self, plural: &str, namespace: &str, name: &str) -> Option<&Value> {
        self.of(plural).iter().find(|object| object.namespace() == namespace && object.name() == name)
    }
}

pub(crate) fn group_of(api_version: &str) -> &str {
    api_version.split_once('/').map_or("", |(group, _)| group)
}

/// The stored version needs no conversion webhook, whose pod may be stopped.
fn custom_type(crd: &Value) -> Option<ResourceType> {
    let served = || crd.array_at("spec/versions").iter().filter(|version| version["served"] == true);
    let version = served().find(|version| version["storage"] == true).or_else(|| served().next())?;
    Some(ResourceType {
        api_version: format!("{}/{}", crd.str_at("spec/group"), text(&version["name"])),
        plural: crd.str_at("spec/names/plural").to_owned(),
        is_custom: true,
        has_status: version["subresources"]["status"].is_object(),
    })
}

/// Each type comes in its most stable version. The objects of aggregated APIs belong to their own servers.
async fn built_in_types(cluster: &ClusterApi, custom: &[ResourceType]) -> Result<Vec<ResourceType>, ImportError> {
    let mut services = cluster.list("/apis/apiregistration.k8s.io/v1/apiservices").await?;
    services.retain(|service| service["spec"]["service"].is_object());
    let aggregated: Vec<_> = services.iter().map(|service| service.str_at("spec/group")).collect();
    let discovery = cluster.answer(Discovery::new(cluster.client.clone()).exclude(&aggregated).run()).await?;

    let mut types = Vec::new();
    for (resource, can) in discovery.groups().flat_map(ApiGroup::resources_by_stability) {
        let is_custom = custom.iter().any(|it| it.plural == resource.plural && it.group() == resource.group);
        let is_needed = resource.kind == "Node" || !export::is_transient(&resource.kind);
        if can.supports_operation(verbs::LIST) && can.supports_operation(verbs::CREATE) && is_needed && !is_custom {
            types.push(ResourceType::built_in(&resource.api_version, &resource.plural));
        }
    }
    types.sort_by_key(|resource| resource.collection(""));
    Ok(types)
}
