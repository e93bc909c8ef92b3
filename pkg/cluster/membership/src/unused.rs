//! Recognizes the cluster that a server has begun by itself, and that nobody has used. `install.sh` starts such a cluster
//! on a machine that lacks its `server` yet.

use std::path::Path;

use backup::restore;
use component_base::task::spawn_blocking;
use raft::offline;

/// A new cluster has objects below these keys. None of them runs a program or has a volume.
const OF_NEW_CLUSTERS: &str = "\
    apiextensions.k8s.io/ apiregistration.k8s.io/ certificates.k8s.io/ coordination.k8s.io/ discovery.k8s.io/ \
    flowcontrol.apiserver.k8s.io/ internal.apiserver.k8s.io/ node.k8s.io/ rbac.authorization.k8s.io/ scheduling.k8s.io/ \
    storage.k8s.io/ networking.k8s.io/ingressclasses/ networking.k8s.io/ipaddresses/ networking.k8s.io/servicecidrs/ \
    core/endpoints/ core/events/ core/serviceaccounts/ core/namespaces/kube- core/configmaps/kube-system/ \
    core/secrets/kube-system/ core/services/kube-system/ core/nodes/";
const SINGLE_OBJECTS: [&str; 2] = ["core/namespaces/default", "core/services/default/kubernetes"];

/// False in any doubt, and if setting the data aside would push out older data.
pub(crate) async fn is_unused(data_dir: &Path) -> bool {
    let db = data_dir.join("server/db");
    let Ok(Ok(store)) = spawn_blocking(move || offline::read(&db)).await else { return false };

    let keys = store.state.range(b"/registry/", None).map(|record| String::from_utf8_lossy(record.key()).into_owned());
    let is_first = store.owner.earlier.is_empty() && restore::left_over(data_dir).is_empty();
    if !is_first || store.learner || !store.others.is_empty() {
        return false;
    }
    first_sign_of_use(keys).inspect(|key| tracing::info!(key, "this server's own cluster has been used")).is_none()
}

fn first_sign_of_use(mut keys: impl Iterator<Item = String>) -> Option<String> {
    let mut nodes = 0;
    keys.find(|key| {
        let Some(key) = key.strip_prefix("/registry/") else { return false };
        nodes += usize::from(key.starts_with("core/nodes/"));
        let is_usual = OF_NEW_CLUSTERS.split(' ').any(|prefix| key.starts_with(prefix))
            || SINGLE_OBJECTS.contains(&key)
            || key.ends_with("/kube-root-ca.crt");
        !is_usual || nodes > 1 || key.ends_with(".node-identity.coracle")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_work_data_or_further_machine_is_a_use() {
        let is_used = |more: &str| {
            let keys = ["core/nodes/a", "core/namespaces/default", more];
            first_sign_of_use(keys.iter().map(|key| format!("/registry/{key}"))).is_some()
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
