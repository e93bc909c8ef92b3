//! Recognizes the cluster that a server has begun by itself, and that nobody has used. `install.sh` starts such a cluster
//! on a machine that lacks its `server` yet, and so does a reinstalled server that finds nobody at its virtual IP.

use std::path::Path;

use backup::restore::StoreState;
use component_base::task::spawn_blocking;
use raft::offline;
use storage::Storage;

/// A new cluster has objects below these keys. None of them runs a program or has a volume.
const OF_NEW_CLUSTERS: &str = "\
    apiextensions.k8s.io/ apiregistration.k8s.io/ certificates.k8s.io/ coordination.k8s.io/ discovery.k8s.io/ \
    flowcontrol.apiserver.k8s.io/ internal.apiserver.k8s.io/ node.k8s.io/ rbac.authorization.k8s.io/ scheduling.k8s.io/ \
    storage.k8s.io/ networking.k8s.io/ingressclasses/ networking.k8s.io/ipaddresses/ networking.k8s.io/servicecidrs/ \
    core/endpoints/ core/events/ core/serviceaccounts/ core/namespaces/kube- core/configmaps/kube-system/ \
    core/secrets/kube-system/ core/services/kube-system/ core/nodes/";
const SINGLE_OBJECTS: [&str; 2] = ["core/namespaces/default", "core/services/default/kubernetes"];

/// What the store of a stopped server has in it.
pub struct StoreContents {
    pub has_applications: bool,
    /// See [`is_unused`].
    pub is_unused: bool,
    /// The addresses of the other servers.
    pub peers: Vec<String>,
}

impl StoreContents {
    /// `None` if the store is damaged, or its server runs.
    pub async fn read(data_dir: &Path) -> Option<Self> {
        let db = data_dir.join("server/db");
        let store = spawn_blocking(move || offline::read(&db)).await.ok()?.ok()?;
        let is_only_founder = store.owner.earlier.is_empty() && !store.learner && store.others.is_empty();
        Some(Self {
            has_applications: has_applications(&store.state),
            is_unused: is_only_founder && !shows_use(keys_of(&store.state)),
            peers: store.others.into_iter().map(|other| other.address).collect(),
        })
    }
}

/// Whether the cluster has one machine and no applications, and was never reset or restored.
pub fn is_unused(storage: &Storage) -> bool {
    let is_only_founder =
        storage.earlier_clusters().is_empty() && storage.is_alone() && storage.member_ids().len() == 1;
    is_only_founder && !shows_use(keys_of(&storage.state()))
}

/// Whether the state has an object that neither a new cluster nor a further machine brings with it.
pub fn has_applications(state: &StoreState) -> bool {
    keys_of(state).any(|key| !is_of_new_clusters(&key))
}

/// The keys of all objects, without their common prefix.
fn keys_of(state: &StoreState) -> impl Iterator<Item = String> {
    const OBJECTS: &[u8] = b"/registry/";
    state.range(OBJECTS, None).map(|record| String::from_utf8_lossy(&record.key()[OBJECTS.len()..]).into_owned())
}

fn is_of_new_clusters(key: &str) -> bool {
    OF_NEW_CLUSTERS.split(' ').any(|prefix| key.starts_with(prefix))
        || SINGLE_OBJECTS.contains(&key)
        || key.ends_with("/kube-root-ca.crt")
}

fn shows_use(mut keys: impl Iterator<Item = String>) -> bool {
    let mut nodes = 0;
    keys.any(|key| {
        nodes += usize::from(key.starts_with("core/nodes/"));
        !is_of_new_clusters(&key) || nodes > 1 || key.ends_with(".node-identity.coracle")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_work_data_or_further_machine_is_a_use() {
        let is_used = |more: &str| {
            let keys = ["core/nodes/a", "core/namespaces/default", more];
            shows_use(keys.into_iter().map(str::to_owned))
        };
        assert!(!is_used("core/configmaps/default/kube-root-ca.crt"));
        for key in [
            "core/nodes/b",
            "core/namespaces/defaults",
            "core/secrets/default/password",
            "core/secrets/kube-system/b.node-identity.coracle",
            "core/persistentvolumes/a",
            "apps/deployments/kube-system/a",
            "example.com/things/a",
        ] {
            assert!(is_used(key), "{key}");
        }
    }
}
