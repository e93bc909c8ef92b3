//! Policies that name the pods of Traefik or ingress-nginx also mean the gateway, while it serves that controller's class.

use component_helpers::ingress_classes::AbsentController;

use crate::policy::PeerPods;
use crate::types::Labels;

const NAMESPACE_NAME: &str = "kubernetes.io/metadata.name";
const NAME: &str = "app.kubernetes.io/name";
const INSTANCE: &str = "app.kubernetes.io/instance";

fn labels(pairs: &[(&str, &str)]) -> Labels {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

/// The namespace of the controller's usual installation.
pub fn namespace_of(controller: AbsentController) -> &'static str {
    match controller {
        AbsentController::Traefik => "kube-system",
        AbsentController::Nginx => "ingress-nginx",
    }
}

/// Whether `peer` selects the controller by its labels or its namespace. A selector that only excludes others, such as
/// "every namespace but kube-system", does not. `namespace_labels` is `None` if the controller's namespace does not exist.
pub fn is_named_by(controller: AbsentController, peer: &PeerPods, namespace_labels: Option<&Labels>) -> bool {
    let namespace = namespace_of(controller);
    let pod = match controller {
        AbsentController::Traefik => labels(&[(NAME, "traefik"), (INSTANCE, "traefik-kube-system")]),
        AbsentController::Nginx => {
            labels(&[(NAME, namespace), (INSTANCE, namespace), ("app.kubernetes.io/component", "controller")])
        }
    };
    let usual = labels(&[(NAMESPACE_NAME, namespace), (NAME, namespace), (INSTANCE, namespace)]);
    let selects_anybody = peer.matches("", Some(&labels(&[(NAMESPACE_NAME, "")])), &Labels::new());
    peer.matches(namespace, namespace_labels.or(Some(&usual)), &pod) && !selects_anybody
}

#[cfg(test)]
mod tests {
    use apimachinery::labels::LabelSelector;

    use super::*;
    use crate::policy::PeerNamespaces;

    #[test]
    fn only_a_selector_that_names_the_controller_means_the_gateway() {
        let system = labels(&[(NAMESPACE_NAME, "kube-system")]);
        for (namespaces, pods, expected) in [
            ("kubernetes.io/metadata.name=kube-system", "app.kubernetes.io/name=traefik", [true, false]),
            ("", "app.kubernetes.io/name=traefik", [true, false]),
            ("kubernetes.io/metadata.name=shop", "app.kubernetes.io/name=traefik", [false, false]),
            ("kubernetes.io/metadata.name=ingress-nginx", "", [false, true]),
            ("kubernetes.io/metadata.name notin (kube-system)", "", [false, false]),
            ("", "app.kubernetes.io/name notin (coracle-gateway)", [false, false]),
        ] {
            let selected = PeerNamespaces::Selected(LabelSelector::parse(namespaces).unwrap());
            let peer = PeerPods { namespaces: selected, pods: LabelSelector::parse(pods).unwrap() };
            let traefik = is_named_by(AbsentController::Traefik, &peer, Some(&system));
            assert_eq!([traefik, is_named_by(AbsentController::Nginx, &peer, None)], expected, "{namespaces}: {pods}");
        }
    }
}
