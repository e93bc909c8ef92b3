//! Reads the facts from the API.

use admin_api::paths::CONFIG_PATH;
use client::{Api, Cached as _, Client, ObjectKey, raw};
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _};
use jiff::Timestamp;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod, PodSpec};
use kube::api::{ListParams, ObjectMeta};
use serde_json::Value;
use volume_api::inventory::{self, InventoryError, InventoryRequest};
use volume_api::timelines::TimelineLabel;
use volume_api::volume::LocalVolume;

use crate::disks::timelines;
use crate::facts::{ClaimUser, ClusterFacts, NodeFacts, NodeReport, PodFacts};
use crate::hand_written::recognize;

/// The number of nodes that are asked at a time.
const PARALLEL_REPORTS: usize = 64;
const HELM_RELEASE: &str = "meta.helm.sh/release-name";

/// Reads all volumes and the reports of all nodes, and the claims and their users in one namespace or in all.
pub fn read<'a>(client: &'a Client, namespace: Option<&'a str>) -> BoxFuture<'a, kube::Result<ClusterFacts>> {
    Box::pin(async move {
        let mut facts = ClusterFacts { now: Timestamp::now(), ..ClusterFacts::default() };
        facts.cluster = cluster_id(client).await?;
        read_objects(client, namespace, &mut facts).await?;
        match read_storage_users(client, &mut facts).await {
            // The plan of such a user is only a forecast. The controller reads the list before it replaces anything.
            Err(kube::Error::Api(status)) if status.code == 403 => {}
            outcome => outcome?,
        }

        for node in Api::<Node>::all(client.clone()).list(&ListParams::default()).await? {
            facts.nodes.insert(node.name().to_owned(), NodeFacts::of(&node, NodeReport::Silent));
        }

        let reachable = facts.nodes.keys().filter(|node| facts.is_reachable(node)).cloned().collect();
        read_reports(client, reachable, true, &mut facts).await;
        Ok(facts)
    })
}

/// Fills in everything that uses a directory or a remote volume, in all namespaces.
pub fn read_storage_users<'a>(client: &'a Client, facts: &'a mut ClusterFacts) -> BoxFuture<'a, kube::Result<()>> {
    Box::pin(async move {
        facts.storage_users = workload_needs::listing::storage_users(client).await?;
        Ok(())
    })
}

/// A node may still follow the cluster from before a restore, so only a server knows it.
pub(crate) async fn cluster_id(client: &Client) -> kube::Result<String> {
    let info: Option<Value> = raw::get_object(client, CONFIG_PATH).await?;
    Ok(TimelineLabel::new(info.and_then(|info| info["lineage"]["cluster"].as_u64()), &[]).id)
}

fn scoped<K>(client: &Client, namespace: Option<&str>) -> Api<K>
where
    K: kube::Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
{
    namespace.map_or_else(|| Api::all(client.clone()), |namespace| Api::namespaced(client.clone(), namespace))
}

/// Fills in the volumes, the claims and their users.
pub fn read_objects<'a>(
    client: &'a Client,
    namespace: Option<&'a str>,
    facts: &'a mut ClusterFacts,
) -> BoxFuture<'a, kube::Result<()>> {
    Box::pin(async move {
        let all = ListParams::default();
        facts.claims = scoped(client, namespace).list(&all).await?.items;
        let volumes = Api::<PersistentVolume>::all(client.clone()).list(&all).await?;
        facts.volumes = volumes.into_iter().filter_map(|object| LocalVolume::of(object).ok()).collect();

        let active = ListParams::default().fields("status.phase!=Succeeded,status.phase!=Failed");
        let pods = scoped(client, namespace).list(&active).await?.items;
        let sets = scoped(client, namespace).list(&all).await?.items;
        let deployments = scoped(client, namespace).list(&all).await?.items;
        facts.users = users(&facts.claims, &pods, &sets, &deployments);
        Ok(())
    })
}

/// Asks these nodes for the data of the facts' volumes. A node that follows another cluster counts as silent.
pub fn read_reports<'a>(
    client: &'a Client,
    nodes: Vec<String>,
    with_others: bool,
    facts: &'a mut ClusterFacts,
) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        ask_nodes(client, nodes.clone(), with_others, facts).await;

        // A directory may have given a standby copy between its own report and that of the copy's node.
        let is_behind = |node: &String| {
            facts.volumes.iter().any(|it| it.node == *node && timelines::missed_point(facts, it).is_some())
        };
        let behind = nodes.into_iter().filter(is_behind).collect();
        ask_nodes(client, behind, with_others, facts).await;
    })
}

fn ask_nodes<'a>(
    client: &'a Client,
    nodes: Vec<String>,
    with_others: bool,
    facts: &'a mut ClusterFacts,
) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let volumes = facts.volumes.iter().map(LocalVolume::location).filter(|it| it.is_valid()).collect();
        let request = &InventoryRequest { volumes, with_others };
        let ask = |node: String| async move { (inventory::read(client, &node, request).await, node) }.boxed();
        let asking: Vec<_> = nodes.into_iter().map(ask).collect();
        let mut answers = futures::stream::iter(asking).buffer_unordered(PARALLEL_REPORTS).boxed();

        while let Some((answer, node)) = answers.next().await {
            let report = match answer {
                Ok(inventory) if inventory.cluster.iter().all(|id| *id == facts.cluster) => NodeReport::Held(
                    inventory.held.into_iter().filter_map(|held| recognize(facts, &node, held)).collect(),
                ),
                Err(InventoryError::Unsupported) => NodeReport::Unsupported,
                _ => NodeReport::Silent,
            };
            if let Some(node) = facts.nodes.get_mut(&node) {
                node.report = report;
            }
        }
    })
}

/// The claims that the workloads of a namespace would give to one pod.
pub fn read_workloads<'a>(client: &'a Client, namespace: &'a str) -> BoxFuture<'a, kube::Result<Vec<ClaimUser>>> {
    Box::pin(async move {
        let Workloads { claims, sets, deployments } = Workloads::read(client, namespace).await?;
        Ok(users(&claims, &[], &sets, &deployments))
    })
}

/// The objects of one namespace that tell which workload uses which claim.
pub(crate) struct Workloads {
    claims: Vec<PersistentVolumeClaim>,
    sets: Vec<StatefulSet>,
    deployments: Vec<Deployment>,
}

impl Workloads {
    pub async fn read(client: &Client, namespace: &str) -> kube::Result<Self> {
        let all = ListParams::default();
        Ok(Self {
            claims: scoped(client, Some(namespace)).list(&all).await?.items,
            sets: scoped(client, Some(namespace)).list(&all).await?.items,
            deployments: scoped(client, Some(namespace)).list(&all).await?.items,
        })
    }

    /// Each claim that a workload uses, with the name of that workload's release, or else its own.
    pub fn applications(&self) -> Vec<(ObjectKey, String)> {
        let of_sets = self.sets.iter().map(|set| {
            let claims = set_users(set, &self.claims).into_iter().flat_map(|user| user.claims).collect();
            ("statefulset", &set.metadata, claims)
        });
        let of_deployments = self
            .deployments
            .iter()
            .map(|it| ("deployment", &it.metadata, named_claims(it.spec.template.spec.as_ref())));

        let mut all = Vec::new();
        for (kind, metadata, claims) in of_deployments.chain(of_sets) {
            let namespace = metadata.namespace.as_deref().unwrap_or_default();
            all.extend(claims.iter().map(|claim| (ObjectKey::new(namespace, claim), application_of(kind, metadata))));
        }
        all
    }
}

fn application_of(kind: &str, workload: &ObjectMeta) -> String {
    match workload.annotations.as_ref().and_then(|all| all.get(HELM_RELEASE)) {
        Some(release) => format!("release/{release}"),
        None => format!("{kind}/{}", workload.name.as_deref().unwrap_or_default()),
    }
}

fn named_claims(spec: Option<&PodSpec>) -> Vec<String> {
    let volumes = spec.into_iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter_map(|volume| Some(volume.persistent_volume_claim.as_ref()?.claim_name.clone())).collect()
}

/// The pods must not have finished.
pub fn users(
    claims: &[PersistentVolumeClaim],
    pods: &[Pod],
    sets: &[StatefulSet],
    deployments: &[Deployment],
) -> Vec<ClaimUser> {
    let mut users: Vec<_> = pods.iter().map(pod_user).collect();
    users.extend(sets.iter().flat_map(|set| set_users(set, claims)));
    for deployment in deployments {
        let claims = named_claims(deployment.spec.template.spec.as_ref());
        users.push(ClaimUser { namespace: deployment.namespace().to_owned(), claims, pod: None });
    }

    users.retain(|user| !user.claims.is_empty());
    users
}

/// Leaves out evictions and permits, which only the controller's upkeep needs.
fn pod_user(pod: &Pod) -> ClaimUser {
    let facts = PodFacts {
        key: ObjectKey::of(pod),
        uid: pod.metadata.uid.clone().unwrap_or_default(),
        node: pod.spec.as_ref().and_then(|spec| spec.node_name.clone()).unwrap_or_default(),
        has_started: pod.status.as_ref().is_some_and(|status| status.pod_ip.is_some()),
        has_controller: pod.metadata.owner_references.iter().flatten().any(|owner| owner.controller == Some(true)),
        is_deleting: pod.metadata.deletion_timestamp.is_some(),
        ..PodFacts::default()
    };
    ClaimUser { namespace: pod.namespace().to_owned(), claims: named_claims(pod.spec.as_ref()), pod: Some(facts) }
}

/// One user for each ordinal that has a claim, even while the set is scaled down.
fn set_users(set: &StatefulSet, claims: &[PersistentVolumeClaim]) -> Vec<ClaimUser> {
    let spec = &set.spec;
    let user = |claims| ClaimUser { namespace: set.namespace().to_owned(), claims, pod: None };
    let shared = named_claims(spec.template.spec.as_ref());
    let prefixes: Vec<_> =
        spec.volume_claim_templates.iter().flatten().map(|it| format!("{}-{}-", it.name(), set.name())).collect();

    let mut by_ordinal = std::collections::BTreeMap::<u32, Vec<String>>::new();
    for claim in claims.iter().filter(|claim| claim.namespace() == set.namespace()) {
        if let Some(ordinal) = prefixes.iter().find_map(|prefix| claim.name().strip_prefix(prefix)?.parse().ok()) {
            // One shared claim is enough to connect the ordinal with all of them.
            let own = by_ordinal.entry(ordinal).or_insert_with(|| shared.iter().take(1).cloned().collect());
            own.push(claim.name().to_owned());
        }
    }
    by_ordinal.into_values().chain([shared]).map(user).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_claim_belongs_to_the_release_of_its_workload_or_else_to_the_workload() {
        let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "uploads"}}]);
        let workloads = Workloads {
            claims: from_value(json!([{"metadata": {"namespace": "shop", "name": "wal-db-0"}}])).unwrap(),
            sets: from_value(json!([{
                "metadata": {"namespace": "shop", "name": "db", "annotations": {HELM_RELEASE: "wiki"}},
                "spec": {"volumeClaimTemplates": [{"metadata": {"name": "wal"}}]},
            }]))
            .unwrap(),
            deployments: from_value(json!([{
                "metadata": {"namespace": "shop", "name": "web"},
                "spec": {"template": {"spec": {"containers": [], "volumes": volumes}}},
            }]))
            .unwrap(),
        };
        let expected = [("uploads", "deployment/web"), ("wal-db-0", "release/wiki")];
        assert_eq!(
            workloads.applications(),
            expected.map(|(claim, name)| (ObjectKey::new("shop", claim), name.into()))
        );
    }
}
