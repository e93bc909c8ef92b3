//! The local volumes of the cluster, their claims and the nodes, as of the start of a command.

use anyhow::{Context as _, anyhow, bail, ensure};
use client::{Api, Cached as _, Client, ObjectKey, raw};
use failover::suspicion::is_lost;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use kube::api::ListParams;
use sorting::Sort as _;
use volume_api::volume::{LocalVolume, VolumeError};

pub struct VolumeCluster {
    pub client: Client,
    /// From `--namespace`.
    pub chosen_namespace: Option<String>,
    /// In the order of their claims.
    pub volumes: Vec<LocalVolume>,
    pub claims: Vec<PersistentVolumeClaim>,
    pub nodes: Vec<Node>,
}

pub fn explain(error: kube::Error) -> anyhow::Error {
    match error {
        kube::Error::Api(status) => anyhow!(status.message.clone()),
        error => anyhow!("the server does not answer; is it running? ({})", raw::root_cause(&error)),
    }
}

/// Also returns the errors of records that cannot be read.
pub async fn local_volumes(client: &Client) -> kube::Result<(Vec<LocalVolume>, Vec<String>)> {
    let mut volumes = Vec::new();
    let mut unreadable = Vec::new();
    for object in Api::<PersistentVolume>::all(client.clone()).list(&ListParams::default()).await? {
        match LocalVolume::of(object) {
            Ok(volume) => volumes.push(volume),
            Err(VolumeError::NotLocal(_)) => {}
            Err(error) => unreadable.push(error.to_string()),
        }
    }
    volumes.sort_stable_by(|a, b| a.claim.cmp(&b.claim));
    Ok((volumes, unreadable))
}

/// The names of a pod's claims.
pub fn claims_of(pod: &Pod) -> impl Iterator<Item = String> {
    pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()).filter_map(|volume| {
        let ephemeral = volume.ephemeral.as_ref().map(|_| volume_binding::ephemeral_claim(pod.name(), &volume.name));
        volume.persistent_volume_claim.as_ref().map(|source| source.claim_name.clone()).or(ephemeral)
    })
}

pub fn volume_name(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.spec.as_ref()?.volume_name.as_deref().filter(|name| !name.is_empty())
}

impl VolumeCluster {
    pub async fn read(client: Client, chosen_namespace: Option<String>) -> anyhow::Result<Self> {
        let (volumes, unreadable) = local_volumes(&client).await.map_err(explain)?;
        unreadable.iter().for_each(|problem| eprintln!("warning: {problem}"));
        let claims = Api::all(client.clone()).list(&ListParams::default()).await.map_err(explain)?.items;
        let nodes = Api::all(client.clone()).list(&ListParams::default()).await.map_err(explain)?.items;
        Ok(Self { client, chosen_namespace, volumes, claims, nodes })
    }

    pub fn namespace(&self) -> &str {
        self.chosen_namespace.as_deref().unwrap_or("default")
    }

    /// For lists, which show all namespaces unless one is chosen.
    pub fn shows(&self, claim: &ObjectKey) -> bool {
        self.chosen_namespace.as_ref().is_none_or(|namespace| claim.namespace == namespace)
    }

    pub fn key(&self, claim: &str) -> ObjectKey {
        ObjectKey::new(self.namespace(), claim)
    }

    pub fn claim(&self, key: &ObjectKey) -> Option<&PersistentVolumeClaim> {
        self.claims.iter().find(|claim| ObjectKey::of(*claim) == *key)
    }

    pub fn volume_of(&self, key: &ObjectKey) -> anyhow::Result<&LocalVolume> {
        let claim = self.claim(key).with_context(|| format!("there is no claim {key}; -n names its namespace"))?;
        let name = volume_name(claim).with_context(|| format!("the claim {key} has no volume yet"))?;
        self.volume(name).ok_or_else(|| VolumeError::NotLocal(format!("of the claim {key}")).into())
    }

    pub fn volume(&self, name: &str) -> Option<&LocalVolume> {
        self.volumes.iter().find(|volume| volume.name == name)
    }

    pub fn node(&self, name: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.name() == name)
    }

    pub fn is_reachable(&self, name: &str) -> bool {
        self.node(name).is_some_and(|node| !is_lost(node))
    }

    pub fn require_reachable(&self, name: &str) -> anyhow::Result<()> {
        match self.node(name) {
            None => bail!("there is no node {name}"),
            Some(node) => ensure!(!is_lost(node), "node {name} is lost"),
        }
        Ok(())
    }

    /// The pods of a volume's claim that have not finished.
    pub async fn pods_of(&self, volume: &LocalVolume) -> anyhow::Result<Vec<Pod>> {
        if !volume.is_bound() {
            return Ok(Vec::new());
        }
        let pods: Api<Pod> = Api::namespaced(self.client.clone(), &volume.claim.namespace);
        let active = ListParams::default().fields("status.phase!=Succeeded,status.phase!=Failed");
        let mut pods = pods.list(&active).await.map_err(explain)?.items;
        pods.retain(|pod| claims_of(pod).any(|name| name == volume.claim.name));
        Ok(pods)
    }

    /// Whether the volume is deleted with its pod.
    pub fn is_ephemeral(&self, volume: &LocalVolume) -> bool {
        let claim = self.claim(&volume.claim).filter(|_| volume.is_bound());
        claim.is_some_and(|claim| claim.metadata.owner_references.iter().flatten().any(|owner| owner.kind == "Pod"))
    }

    /// Fails if renaming the volume's directory would take the data of another volume along.
    pub fn require_own_directory(&self, volume: &LocalVolume) -> anyhow::Result<()> {
        let Some(other) = self.volumes.iter().find(|other| other.shares_directory_with(volume)) else { return Ok(()) };
        bail!("the volumes {} and {} share the directory {}", volume.name, other.name, volume.path)
    }

    /// Fails if the end of the volume's pods would be for good.
    pub async fn require_controllers(&self, volume: &LocalVolume) -> anyhow::Result<()> {
        let has_node = |pod: &Pod| pod.spec.as_ref().is_some_and(|spec| spec.node_name.is_some());
        for pod in self.pods_of(volume).await?.into_iter().filter(has_node) {
            let is_replaced =
                pod.metadata.owner_references.iter().flatten().any(|owner| owner.controller == Some(true));
            ensure!(is_replaced, "no controller would replace the pod {}; delete it first", ObjectKey::of(&pod));
        }
        Ok(())
    }
}
