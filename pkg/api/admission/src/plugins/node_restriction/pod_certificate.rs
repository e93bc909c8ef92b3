//! Certificates that a node requests for its pods. Signers rely on these checks, and look at nothing but the request.

use apimachinery::meta::ObjectExt;
use apimachinery::{ApiError, ApiResult};
use serde_json::Value;

use super::NodeRequest;
use crate::Operation;
use crate::plugins::MIRROR_ANNOTATION;

pub(super) fn check(request: &NodeRequest<'_>) -> ApiResult<()> {
    let a = request.a;
    let node = request.node;
    let (Operation::Create, Some(new)) = (a.operation, request.new) else {
        return request.refuse(format!("unexpected operation {}", a.operation.name()));
    };
    if !a.subresource.is_empty() {
        return request.refuse(format!("unexpected subresource {}", a.subresource));
    }
    let stated = |field: &str| new.get("spec").map_or("", |spec| spec.str_at(field));
    if stated("nodeName") != node {
        let named = stated("nodeName");
        return request.refuse(format!(
            "PodCertificateRequest.Spec.NodeName={named:?}, which is not the requesting node {node:?}"
        ));
    }
    let pod = request.get("pods", a.namespace, stated("podName"))?;
    let name = format!("{}/{}", a.namespace, pod.name());
    if pod.str_at("spec/nodeName") != node {
        return request
            .refuse(format!("pod {name:?} is not running on node {node:?} named in the PodCertificateRequest"));
    }
    if pod.annotations().is_some_and(|all| all.contains_key(MIRROR_ANNOTATION)) {
        return request.refuse(format!("pod {name:?} is a mirror pod"));
    }
    let differs = |what: &str, stated: &str, actual: &str| -> ApiError {
        let why = format!("PodCertificateRequest for pod {name:?} names the {what} {stated:?}, but it is {actual:?}");
        a.forbidden(Some(new), why)
    };
    let account = pod.str_at("spec/serviceAccountName");
    if stated("serviceAccountName") != account {
        return Err(differs("service account", stated("serviceAccountName"), account));
    }
    let named = [
        ("pod UID", "podUID", pod.clone()),
        ("node UID", "nodeUID", request.get("nodes", "", node)?),
        ("service account UID", "serviceAccountUID", request.get("serviceaccounts", a.namespace, account)?),
    ];
    if let Some((what, field, object)) = named.iter().find(|(_, field, object)| stated(field) != object.uid()) {
        return Err(differs(what, stated(field), object.uid()));
    }
    let signer = stated("signerName");
    // A resource in a role cannot have a slash.
    if mounts(&pod, signer)
        || request.may("request-serviceaccounts-podcertificate-signer", &signer.replace('/', ":"), account)
    {
        return Ok(());
    }
    request.refuse(format!("pod {name:?} does not mount a podCertificate projected volume for signer {signer:?}"))
}

fn mounts(pod: &Value, signer: &str) -> bool {
    let mut sources = pod.array_at("spec/volumes").iter().flat_map(|volume| volume.array_at("projected/sources"));
    sources.any(|source| source.at("podCertificate/signerName").is_some_and(|name| name == signer))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use apimachinery::UserInfo;
    use serde_json::json;

    use super::super::NodeRestriction;
    use super::*;
    use crate::Plugin as _;
    use crate::testing::{Allow, World, ask};

    #[test]
    fn a_request_must_match_its_pod_in_every_field() {
        let named =
            |kind: &str, name: &str| json!({"kind": kind, "metadata": {"name": name, "namespace": "ns", "uid": name}});
        let pod = |name: &str, node: &str| {
            let mut pod = named("Pod", name);
            let volume = json!({"projected": {"sources": [{"podCertificate": {"signerName": "toys.example/a"}}]}});
            pod["spec"] = json!({"nodeName": node, "serviceAccountName": "plain", "volumes": [volume]});
            pod
        };
        let mut mirror = pod("mirror", "n");
        mirror["metadata"]["annotations"] = json!({ MIRROR_ANNOTATION: "x" });
        let node = json!({"kind": "Node", "metadata": {"name": "n", "uid": "n"}});
        let accounts = [named("ServiceAccount", "plain"), named("ServiceAccount", "mighty")];
        let world = World::new([node, pod("p", "n"), pod("far", "other"), mirror].into_iter().chain(accounts));
        let granted = Allow(&["request-serviceaccounts-podcertificate-signer toys.example:granted/plain"]);
        let plugin = NodeRestriction::new(world, Arc::new(granted));
        let asked = ask(Operation::Create, "certificates.k8s.io", "podcertificaterequests");
        let asked = asked.by(UserInfo::new("system:node:n", ["system:nodes"]));
        let code = |changes: &[(&str, &str)]| {
            let mut spec = json!({"signerName": "toys.example/a", "podName": "p", "podUID": "p", "nodeName": "n", "nodeUID": "n",
                                  "serviceAccountName": "plain", "serviceAccountUID": "plain"});
            changes.iter().for_each(|(field, value)| spec[field] = json!(value));
            plugin.validate(&asked.attributes(), Some(&json!({ "spec": spec })), None).map_err(|error| error.code())
        };
        assert_eq!(code(&[]), Ok(()));
        assert_eq!(code(&[("signerName", "toys.example/granted")]), Ok(()));
        let refused: [&[(&str, &str)]; 8] = [
            &[("serviceAccountName", "mighty"), ("serviceAccountUID", "mighty")],
            &[("serviceAccountUID", "made-up")],
            &[("nodeUID", "made-up")],
            &[("podUID", "made-up")],
            &[("nodeName", "other")],
            &[("podName", "far"), ("podUID", "far")],
            &[("podName", "mirror"), ("podUID", "mirror")],
            &[("signerName", "toys.example/other")],
        ];
        for changes in refused {
            assert_eq!(code(changes), Err(403), "{changes:?}");
        }
    }
}
