//! Extended resources that a DeviceClass stands behind. On a node without a device plugin for them, the scheduler makes
//! a ResourceClaim for the pod.

use std::sync::Arc;

use apimachinery::extended_resources::{CLAIM_ANNOTATION, IMPLICIT_PREFIX};
use client::ObjectKey;
use k8s_openapi::api::core::v1::ContainerExtendedResourceRequest;
use k8s_openapi::api::resource::v1::{
    DeviceClaim, DeviceClass, DeviceRequest, ExactDeviceRequest, ResourceClaim, ResourceClaimSpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};

use super::DynamicResourcesCache;
use crate::resources::Resources;
use crate::types::{Container, Node, Pod};

/// Leaves room for the suffix in a name of 253 characters.
const POD_NAME_MAX: usize = 220;

/// A claim that does not exist yet, and the requests in it that each container uses.
#[derive(Clone, Debug)]
pub struct ExtendedResourceClaim {
    pub claim: Arc<ResourceClaim>,
    pub mappings: Vec<ContainerExtendedResourceRequest>,
}

/// The name is the same for each attempt, so that the claim of an earlier one is found.
pub fn key(pod: &Pod) -> ObjectKey {
    let name: String = pod.metadata.name.chars().take(POD_NAME_MAX).collect();
    let suffix: String = pod.metadata.uid.chars().take(8).collect();
    ObjectKey::new(&pod.metadata.namespace, &format!("{}-extended-resources-{suffix}", name.trim_end_matches('.')))
}

impl DynamicResourcesCache {
    /// Of several classes with the same resource, the newest counts.
    pub fn class_for(&self, resource: &str) -> Option<&Arc<DeviceClass>> {
        if let Some(name) = resource.strip_prefix(IMPLICIT_PREFIX) {
            return self.classes.get(name);
        }
        let offers = |class: &&Arc<DeviceClass>| {
            class.spec.as_ref().and_then(|spec| spec.extended_resource_name.as_deref()) == Some(resource)
        };
        let rank = |class: &&Arc<DeviceClass>| {
            (class.metadata.creation_timestamp.clone(), std::cmp::Reverse(class.metadata.name.clone()))
        };
        self.classes.values().filter(offers).max_by_key(rank)
    }

    /// The pod's extended resources that have a class, with its name.
    pub fn claimable<'a>(&'a self, pod: &'a Pod) -> impl Iterator<Item = (&'a str, &'a str)> {
        let wanted = pod.requests().other.iter().filter(|(_, amount)| **amount > 0);
        wanted.filter_map(|(name, _)| Some((name.as_str(), self.class_for(name)?.metadata.name.as_deref()?)))
    }

    /// The claim that the pod needs on this node, if any.
    pub fn extended(&self, pod: &Pod, node: &Node) -> Option<ExtendedResourceClaim> {
        let offered = Resources::of_list(&node.status.allocatable).other;
        let mut requests = Vec::new();
        let mut mappings = Vec::new();
        for (resource, class) in
            self.claimable(pod).filter(|(name, _)| offered.get(*name).is_none_or(|amount| *amount == 0))
        {
            let (counts, uses) = divide(pod, resource);
            requests.extend(counts.into_iter().map(|(name, count)| request(name, class, count)));
            mappings.extend(uses);
        }
        (!requests.is_empty()).then(|| ExtendedResourceClaim { claim: Arc::new(claim(pod, requests)), mappings })
    }
}

/// The requests for one resource with their counts, and their users. Containers that run together have their own devices.
/// An init container borrows those of the containers after it, and all of them share one request for what is missing.
fn divide(pod: &Pod, resource: &str) -> (Vec<(String, i64)>, Vec<ContainerExtendedResourceRequest>) {
    let mut lasting: Vec<(String, i64)> = Vec::new();
    let mut missing: Option<(String, i64)> = None;
    let mut uses = Vec::new();
    let containers: Vec<&Container> = pod.spec.init_containers.iter().chain(&pod.spec.containers).collect();
    for (at, container) in containers.into_iter().enumerate().rev() {
        let requests = &container.resources.requests;
        let Some(place) = requests.keys().position(|name| name == resource) else { continue };
        let mut count = Resources::of_list(requests).other.get(resource).copied().unwrap_or(0);
        let name = format!("container-{at}-request-{place}");
        let mut map = |request: &str| {
            let container_name = container.name.clone();
            let request_name = request.to_owned();
            uses.push(ContainerExtendedResourceRequest {
                container_name,
                request_name,
                resource_name: resource.to_owned(),
            });
        };
        let is_lasting = at >= pod.spec.init_containers.len() || pod_rules::is_sidecar(Some(&container.restart_policy));
        if is_lasting && count > 0 {
            map(&name);
            lasting.insert(0, (name, count));
            continue;
        }
        for (request, size) in &lasting {
            if count > 0 {
                map(request);
                count -= size;
            }
        }
        if count > 0 {
            let (shared, size) = missing.get_or_insert((name, 0));
            *size = count.max(*size);
            map(shared);
        }
    }
    (missing.into_iter().chain(lasting).collect(), uses)
}

fn request(name: String, class: &str, count: i64) -> DeviceRequest {
    let exactly = ExactDeviceRequest {
        device_class_name: class.to_owned(),
        allocation_mode: Some("ExactCount".to_owned()),
        count: Some(count),
        ..ExactDeviceRequest::default()
    };
    DeviceRequest { name, exactly: Some(exactly), ..DeviceRequest::default() }
}

fn claim(pod: &Pod, requests: Vec<DeviceRequest>) -> ResourceClaim {
    let owner = OwnerReference {
        api_version: "v1".to_owned(),
        kind: "Pod".to_owned(),
        name: pod.metadata.name.clone(),
        uid: pod.metadata.uid.clone(),
        controller: Some(true),
        block_owner_deletion: None,
    };
    let metadata = ObjectMeta {
        namespace: Some(pod.metadata.namespace.clone()),
        name: Some(key(pod).name.into()),
        annotations: Some([(CLAIM_ANNOTATION.to_owned(), "true".to_owned())].into()),
        owner_references: Some(vec![owner]),
        ..ObjectMeta::default()
    };
    let devices = DeviceClaim { requests: Some(requests), ..DeviceClaim::default() };
    ResourceClaim { metadata, spec: Some(ResourceClaimSpec { devices: Some(devices) }), status: None }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn init_containers_borrow_the_devices_of_later_ones() {
        let wants =
            |name: &str, count: &str| json!({"name": name, "resources": {"requests": {"cpu": "1", "x.io/gpu": count}}});
        let mut sidecar = wants("sidecar", "1");
        sidecar["restartPolicy"] = "Always".into();
        let spec = json!({"initContainers": [wants("first", "2"), sidecar, wants("second", "3")], "containers": [wants("main", "1")]});
        let pod: Pod = serde_json::from_value(json!({"metadata": {}, "spec": spec})).expect("a pod");
        let (counts, uses) = divide(&pod, "x.io/gpu");
        let name = |at: usize| format!("container-{at}-request-1");
        assert_eq!(counts, [(name(2), 2), (name(1), 1), (name(3), 1)]);
        let of = |container: &str| {
            uses.iter().filter(|m| m.container_name == container).map(|m| m.request_name.clone()).collect::<Vec<_>>()
        };
        assert_eq!(
            (of("first"), of("second"), of("main")),
            (vec![name(1), name(3)], vec![name(3), name(2)], vec![name(3)])
        );
    }
}
