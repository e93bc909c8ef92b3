//! Which claims a pod and its containers refer to.

use k8s_openapi::api::core::v1::{Container, Pod, PodResourceClaim};
use k8s_openapi::api::resource::v1::ResourceClaim;
use kubelet_base::pod::PodExt as _;

use super::ClaimError;

/// A claim of a pod.
#[derive(Debug, PartialEq, Eq)]
pub struct OfPod {
    /// The name of the object.
    pub name: String,
    /// Whether the claim was made from a template for this pod.
    pub is_owned: bool,
}

/// A claim of a container, or one of its requests.
#[derive(Debug, PartialEq, Eq)]
pub struct OfContainer {
    /// The name of the object.
    pub claim: String,
    /// Empty for all requests.
    pub request: String,
    /// The name in the container's status.
    pub title: String,
}

/// The claims that the pod needs. Those that the scheduler made for extended resources are among them.
pub fn of_pod(pod: &Pod) -> Result<Vec<OfPod>, ClaimError> {
    let entries = pod.pod_spec().resource_claims.iter().flatten();
    let mut all: Vec<OfPod> =
        entries.filter_map(|entry| find(pod, entry).transpose()).collect::<Result<_, ClaimError>>()?;
    let extended = pod.status.as_ref().and_then(|status| status.extended_resource_claim_status.as_ref());
    all.extend(extended.map(|of| OfPod { name: of.resource_claim_name.clone(), is_owned: false }));
    Ok(all)
}

/// `None` if the template needed no claim.
fn find(pod: &Pod, entry: &PodResourceClaim) -> Result<Option<OfPod>, ClaimError> {
    if let Some(name) = &entry.resource_claim_name {
        return Ok(Some(OfPod { name: name.clone(), is_owned: false }));
    }
    let mut statuses = pod.status.iter().flat_map(|status| status.resource_claim_statuses.iter().flatten());
    match statuses.find(|status| status.name == entry.name) {
        Some(status) => Ok(status.resource_claim_name.clone().map(|name| OfPod { name, is_owned: true })),
        None => Err(ClaimError::NotCreated(format!("{}/{}", pod.namespace(), pod.name()))),
    }
}

pub fn of_container(pod: &Pod, container: &Container) -> Result<Vec<OfContainer>, ClaimError> {
    let mut all = Vec::new();
    let resources = container.resources.as_ref();
    for wanted in resources.iter().flat_map(|resources| resources.claims.iter().flatten()) {
        let entry = pod.pod_spec().resource_claims.iter().flatten().find(|entry| entry.name == wanted.name);
        let Some(claim) = entry.map(|entry| find(pod, entry)).transpose()?.flatten() else { continue };
        let request = wanted.request.clone().unwrap_or_default();
        let suffix = if request.is_empty() { String::new() } else { format!("/{request}") };
        all.push(OfContainer { claim: claim.name, request, title: format!("claim:{}{suffix}", wanted.name) });
    }
    let extended = pod.status.as_ref().and_then(|status| status.extended_resource_claim_status.as_ref());
    let mappings = extended.into_iter().flat_map(|of| of.request_mappings.iter().map(move |mapping| (of, mapping)));
    let own = mappings.filter(|(_, mapping)| mapping.container_name == container.name);
    all.extend(own.map(|(of, mapping)| OfContainer {
        claim: of.resource_claim_name.clone(),
        request: mapping.request_name.clone(),
        title: mapping.resource_name.clone(),
    }));
    Ok(all)
}

/// Checks that the claim is the pod's, and that the scheduler reserved it.
pub fn check(pod: &Pod, claim: &ResourceClaim, wanted: &OfPod) -> Result<(), ClaimError> {
    let place = || format!("{}/{}", pod.namespace(), pod.name());
    let mut owners = claim.metadata.owner_references.iter().flatten();
    if wanted.is_owned && !owners.any(|owner| owner.controller == Some(true) && owner.uid == pod.uid()) {
        let claim = format!("{}/{}", pod.namespace(), wanted.name);
        return Err(ClaimError::Owner { claim, pod: place() });
    }
    let mut users = claim.status.iter().flat_map(|status| status.reserved_for.iter().flatten());
    if users.any(|user| user.uid == pod.uid()) {
        return Ok(());
    }
    let uid = claim.metadata.uid.as_deref().unwrap_or_default();
    let pod = format!("{} ({})", pod.name(), pod.uid());
    let claim = format!("{} ({uid})", wanted.name);
    Err(ClaimError::NotReserved { pod, claim })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn claims_are_found_by_name_template_and_extended_resource() {
        let pod: Pod = serde_json::from_value(json!({
            "metadata": {"name": "p", "namespace": "n", "uid": "u"},
            "spec": {
                "resourceClaims": [
                    {"name": "a", "resourceClaimName": "shared"},
                    {"name": "b", "resourceClaimTemplateName": "t"},
                    {"name": "c", "resourceClaimTemplateName": "needless"},
                ],
                "containers": [
                    {"name": "one", "resources": {"claims": [{"name": "a"}, {"name": "b", "request": "gpu"}, {"name": "c"}]}},
                    {"name": "two"},
                ],
            },
            "status": {
                "resourceClaimStatuses": [{"name": "b", "resourceClaimName": "p-b-x"}, {"name": "c"}],
                "extendedResourceClaimStatus": {"resourceClaimName": "p-extended", "requestMappings": [
                    {"containerName": "two", "resourceName": "example.com/gpu", "requestName": "container-1-request-0"}]},
            },
        }))
        .expect("a pod");
        let names = of_pod(&pod).expect("all exist").into_iter().map(|of| (of.name, of.is_owned));
        let expected = [("shared", false), ("p-b-x", true), ("p-extended", false)];
        assert_eq!(names.collect::<Vec<_>>(), expected.map(|(name, is_owned)| (name.to_owned(), is_owned)));

        let of = |at: usize| {
            let found = of_container(&pod, &pod.containers()[at]).expect("all exist").into_iter();
            found.map(|of| [of.claim, of.request, of.title].join(" ")).collect::<Vec<_>>()
        };
        assert_eq!(of(0), ["shared  claim:a", "p-b-x gpu claim:b/gpu"]);
        assert_eq!(of(1), ["p-extended container-1-request-0 example.com/gpu"]);

        let early = Pod { status: None, ..pod };
        let error = of_pod(&early).expect_err("no claim yet").to_string();
        assert_eq!(error, "pod \"n/p\": ResourceClaim not created yet");
    }
}
