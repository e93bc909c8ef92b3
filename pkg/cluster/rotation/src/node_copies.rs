//! Judges the copies of Secrets on nodes, by what each node declares in its status.

use apimachinery::node_features::SecretCopies;
use k8s_openapi::api::core::v1::Node;

use crate::ClusterFinding;

const NO_COPIES: &str = "No node keeps copies of its pods' Secrets.";
const VARIABLES: &str = "Variables from Secrets are not encrypted: containerd stores them on the pod's node.";

/// `has_store_key`: the cluster encrypts its store. Otherwise the servers have no key for copies, and keep none.
pub fn judge(nodes: &[Node], has_store_key: bool) -> ClusterFinding {
    let mut finding = ClusterFinding::default();
    if let Some(names) = declaring(nodes, Some(SecretCopies::WithStoreKey)).filter(|_| has_store_key) {
        finding.notes.push(format!("These nodes keep their pods' Secrets, encrypted with the store's key: {names}."));
    }
    if let Some(names) = declaring(nodes, Some(SecretCopies::WithNodeKey)) {
        finding.notes.push(format!(
            "These nodes keep their pods' Secrets for offline-secrets, encrypted with a key on the same disk: {names}."
        ));
    }
    if let Some(names) = declaring(nodes, None) {
        finding.problems.push(format!(
            "These nodes run an earlier version of Coracle, which by default keeps its pods' Secrets in plain text: {names}. Upgrade them."
        ));
    }
    if finding == ClusterFinding::default() {
        finding.notes.push(NO_COPIES.to_owned());
    }
    finding.notes.push(VARIABLES.to_owned());
    finding
}

/// The names of Coracle's nodes with this declaration, if there are any.
fn declaring(nodes: &[Node], copies: Option<SecretCopies>) -> Option<String> {
    let names = nodes.iter().filter_map(|node| {
        let status = node.status.as_ref()?;
        let is_ours = status.node_info.as_ref()?.kubelet_version.contains("+coracle");
        let declared = SecretCopies::declared_in(status.declared_features.as_deref().unwrap_or_default());
        node.metadata.name.as_deref().filter(|_| is_ours && declared == copies)
    });
    Some(Vec::from_iter(names).join(", ")).filter(|names| !names.is_empty())
}

#[cfg(test)]
mod tests {
    use apimachinery::node_features::declared;
    use serde_json::json;

    use super::*;

    fn node(name: &str, copies: Option<SecretCopies>) -> Node {
        let info = json!({"kubeletVersion": component_base::version::git_version()});
        let status = json!({"nodeInfo": info, "declaredFeatures": copies.map(declared)});
        serde_json::from_value(json!({"metadata": {"name": name}, "status": status})).unwrap()
    }

    #[test]
    fn each_node_with_copies_is_named_with_its_key() {
        let nodes = [
            node("server", Some(SecretCopies::WithStoreKey)),
            node("agent", Some(SecretCopies::None)),
            node("remote", Some(SecretCopies::WithNodeKey)),
        ];
        let ClusterFinding { notes, problems } = judge(&nodes, true);
        assert!(notes[0].ends_with("store's key: server.") && notes[1].ends_with("same disk: remote."), "{notes:?}");
        assert!(notes[2..] == [VARIABLES] && problems.is_empty(), "{notes:?} {problems:?}");
        assert_eq!(judge(&nodes[..2], false).notes, [NO_COPIES, VARIABLES]);
    }

    #[test]
    fn a_node_of_an_earlier_version_fails_the_status() {
        let ClusterFinding { notes, problems } = judge(&[node("old", None), Node::default()], true);
        assert!(problems[0].contains("plain text: old.") && notes == [VARIABLES], "{notes:?} {problems:?}");
    }
}
