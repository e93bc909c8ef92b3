//! Ownership: indexes by owner, adoption and release, and settling expectations from pod changes.

use std::sync::Arc;

use apimachinery::labels::LabelSelector;
use client::{Api, Cached, Index, ObjectChange, ObjectKey, Store};
use compact_str::format_compact;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{self as meta, ObjectMeta, OwnerReference};
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};

use crate::expectations::Expectations;
use crate::pod::{PodOwner, SlimPod};
use crate::skeleton::{Error, is_invalid, is_not_found};
use crate::template;

/// A typed kind with namespaces, which can own objects or be owned.
pub trait Namespaced:
    Cached + Clone + std::fmt::Debug + k8s_openapi::Metadata<Ty = ObjectMeta, Scope = k8s_openapi::NamespaceResourceScope>
{
}

impl<K> Namespaced for K where
    K: Cached
        + Clone
        + std::fmt::Debug
        + k8s_openapi::Metadata<Ty = ObjectMeta, Scope = k8s_openapi::NamespaceResourceScope>
{
}

/// The owner that claims pods.
pub struct PodAdopter<'a> {
    pub uid: &'a str,
    pub deleting: bool,
}

/// Pods by the UID of their controller.
pub fn pods_by_owner(pods: &Store<SlimPod>) -> Index<SlimPod> {
    pods.index("controller", |pod| pod.controller().map(|owner| owner.uid.clone()).into_iter().collect())
}

/// Pods without a controller, by namespace.
pub fn orphan_pods(pods: &Store<SlimPod>) -> Index<SlimPod> {
    pods.index("orphans", |pod| if pod.controller().is_none() { vec![pod.namespace.clone()] } else { Vec::new() })
}

/// Objects by their own UID, so that references to an earlier object of the same name do not match.
pub fn by_uid<K: Cached + k8s_openapi::Metadata<Ty = ObjectMeta>>(objects: &Store<K>) -> Index<K> {
    objects.index("uid", |object| object.metadata().uid.iter().map(|uid| uid.as_str().into()).collect())
}

/// Objects by the UID of their controller.
pub fn by_owner<K: Cached + k8s_openapi::Metadata<Ty = ObjectMeta>>(objects: &Store<K>) -> Index<K> {
    objects.index("controller", |object| {
        controller_of(object.metadata()).map(|owner| owner.uid.as_str().into()).into_iter().collect()
    })
}

/// ReplicaSets or ControllerRevisions by the name of their controller.
pub struct Dependents<D>(Index<D>);

impl<D: Namespaced> Dependents<D> {
    pub fn new(objects: &Store<D>) -> Self {
        Self(objects.index("controller's name", |object| {
            let name = controller_of(object.metadata()).map_or("", |owner| &owner.name);
            vec![format_compact!("{}/{name}", object.namespace())]
        }))
    }

    /// Those of the owner, those of earlier owners with its name, and the orphans of its namespace.
    pub fn candidates(&self, owner: &impl Cached) -> Vec<Arc<D>> {
        let of = |name| self.0.get(&format_compact!("{}/{name}", owner.namespace()));
        [of(owner.name()), of("")].concat()
    }
}

pub fn controller_of(metadata: &ObjectMeta) -> Option<&OwnerReference> {
    metadata.owner_references.iter().flatten().find(|owner| owner.controller == Some(true))
}

/// Controllers of a kind that are affected by a pod's change: the current one and, if different, the previous one.
pub fn concerned<'a>(change: &'a ObjectChange<SlimPod>, kind: &str) -> impl Iterator<Item = &'a PodOwner> {
    let of = |pod: &'a Arc<SlimPod>| pod.controller().filter(|owner| owner.kind == kind);
    let old = change.old.as_ref().and_then(of);
    let new = change.new.as_ref().and_then(of);
    let former = old.filter(|old| new.is_none_or(|new| new.uid != old.uid));
    former.into_iter().chain(new)
}

/// The objects of a kind that a pod's change affects: its current and previous controller, or if it has none, those that
/// adopt it.
pub fn affected<K: Cached>(
    change: &ObjectChange<SlimPod>,
    kind: &str,
    by_uid: &Index<K>,
    all: &Store<K>,
    adopts: impl Fn(&K, &SlimPod) -> bool,
) -> Vec<ObjectKey> {
    let mut objects: Vec<Arc<K>> = concerned(change, kind).flat_map(|owner| by_uid.get(&owner.uid)).collect();
    if let Some(pod) = change.new.as_ref().filter(|pod| pod.controller().is_none()) {
        objects.extend(all.list_namespace(&pod.namespace).into_iter().filter(|object| adopts(object, pod)));
    }
    objects.iter().map(|object| ObjectKey::of(&**object)).collect()
}

/// Removes what a pod's change confirms from the open expectations; returns the owners that have none left.
pub fn settle<K: Clone + Eq + std::hash::Hash>(
    expectations: &Expectations<K>,
    change: &ObjectChange<SlimPod>,
) -> Vec<K> {
    let mut owners: Vec<K> = expectations.created(&change.key).into_iter().collect();
    let same = |old: &SlimPod| change.new.as_ref().is_some_and(|new| new.uid == old.uid);
    // Deleted, replaced by another pod of the same name, or being deleted.
    let replaced = change.old.as_ref().filter(|old| !same(old)).map(|old| &old.uid);
    let leaving = change.new.as_ref().filter(|new| new.is_deleting()).map(|new| &new.uid);
    owners.extend(replaced.into_iter().chain(leaving).filter_map(|uid| expectations.deleted(uid)));
    owners
}

/// Fails unless the object still exists with the same UID and is not being deleted. Read live before anything is
/// adopted.
pub async fn still_there<K>(api: &Api<K>, object: &K) -> Result<(), Error>
where
    K: Cached + Clone + std::fmt::Debug + k8s_openapi::Metadata<Ty = ObjectMeta>,
{
    let live = api.get(object.name()).await?;
    let name = object.name();
    let live = live.metadata();
    if live.uid != object.metadata().uid {
        return Err(Error::Invalid(format!("original {} {name} is gone", K::KIND)));
    }
    if live.deletion_timestamp.is_some() {
        return Err(Error::Invalid(format!("{name} has just been deleted")));
    }
    Ok(())
}

/// Makes `owner` the pod's controller and adds the finalizer, if any. Returns false if the pod is gone or was replaced.
async fn adopt(api: &Api<Pod>, pod: &SlimPod, owner: &OwnerReference, finalizer: Option<&str>) -> Result<bool, Error> {
    let mut patch = json!({ "metadata": { "ownerReferences": [owner], "uid": pod.uid } });
    if let Some(finalizer) = finalizer {
        patch["metadata"]["finalizers"] = json!([finalizer]);
    }
    match api.patch(&pod.name, &PatchParams::default(), &Patch::Strategic(&patch)).unread().await {
        Ok(()) => Ok(true),
        Err(error) if is_not_found(&error) || is_invalid(&error) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Removes the reference to `owner_uid` from the pod.
pub async fn release(api: &Api<Pod>, pod: &SlimPod, owner_uid: &str) -> Result<(), Error> {
    let patch = json!({
        "metadata": { "ownerReferences": [{ "$patch": "delete", "uid": owner_uid }], "uid": pod.uid }
    });
    match api.patch(&pod.name, &PatchParams::default(), &Patch::Strategic(&patch)).await {
        Err(error) if !is_not_found(&error) && !is_invalid(&error) => Err(error.into()),
        // Deleted, replaced, or already without references: nothing to release.
        _ => Ok(()),
    }
}

/// The pods of `object`, after adopting orphans that match its selector and releasing pods that no longer match.
/// `finalizer` is the one that holds its pods, if any.
pub async fn claim_pods<K>(
    client: &client::Client,
    object: &K,
    candidates: impl Iterator<Item = Arc<SlimPod>>,
    matches: impl Fn(&SlimPod) -> bool,
    finalizer: Option<&str>,
) -> Result<Vec<Arc<SlimPod>>, Error>
where
    K: Cached
        + Clone
        + std::fmt::Debug
        + k8s_openapi::Metadata<Ty = ObjectMeta>
        + kube::Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>,
{
    let metadata = object.metadata();
    let uid = metadata.uid.as_deref().unwrap_or("");
    let namespace = metadata.namespace.as_deref().unwrap_or("");
    let claim = PodAdopter { uid, deleting: metadata.deletion_timestamp.is_some() };
    // An editor of another namespace can name any UID as a pod's owner.
    let sorted = filter_claimed(&claim, candidates.filter(|pod| pod.namespace == namespace), matches);
    let mut owned = sorted.owned;
    let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
    if !sorted.adopt.is_empty() {
        // The cache may not know yet that the object is being deleted, or was replaced by one of the same name.
        still_there(&Api::<K>::namespaced(client.clone(), namespace), object).await?;
        for pod in sorted.adopt {
            if adopt(&pods, &pod, &template::controller_ref(object), finalizer).await? {
                let mut finalizers = pod.finalizers.to_vec();
                finalizers.extend(finalizer.map(Into::into));
                owned.push(Arc::new(SlimPod { finalizers: finalizers.into(), ..(*pod).clone() }));
            }
        }
    }
    for pod in sorted.release {
        release(&pods, &pod, uid).await?;
    }
    Ok(owned)
}

/// Whether the selector matches the labels of an object.
pub fn selects(selector: &LabelSelector, metadata: &ObjectMeta) -> bool {
    selector.matches(&|key| metadata.labels.as_ref()?.get(key).map(String::as_str))
}

/// Like [`affected`], for the change of a ReplicaSet or a ControllerRevision.
pub fn affected_by_dependent<K: Namespaced, D: Namespaced>(
    change: &ObjectChange<D>,
    owners: &Store<K>,
    selector_of: fn(&K) -> &meta::LabelSelector,
) -> Vec<ObjectKey> {
    let controllers = change.old.iter().chain(&change.new).filter_map(|dependent| controller_of(dependent.metadata()));
    // By name, because a new owner waits for the dependents of its predecessor to be orphaned or deleted.
    let mut keys: Vec<ObjectKey> = controllers
        .filter(|owner| owner.kind == K::KIND)
        .map(|owner| ObjectKey::new(&change.key.namespace, &owner.name))
        .collect();

    if let Some(orphan) = change.new.as_ref().filter(|dependent| controller_of(dependent.metadata()).is_none()) {
        for owner in owners.list_namespace(&change.key.namespace) {
            if template::selector(Some(selector_of(&owner))).is_ok_and(|selector| selects(&selector, orphan.metadata()))
            {
                keys.push(ObjectKey::of(&*owner));
            }
        }
    }
    keys
}

/// Like [`claim_pods`], for ReplicaSets and ControllerRevisions.
pub async fn claim_dependents<K: Namespaced, D: Namespaced>(
    client: &client::Client,
    owner: &K,
    selector: &LabelSelector,
    candidates: &[Arc<D>],
) -> Result<Vec<Arc<D>>, Error> {
    let reference = template::controller_ref(owner);
    let deleting = owner.metadata().deletion_timestamp.is_some();
    let mut owned = Vec::new();
    let mut orphans = Vec::new();
    for dependent in candidates {
        let metadata = dependent.metadata();
        match controller_of(metadata) {
            Some(controller) if controller.uid != reference.uid => {}
            Some(_) if deleting || selects(selector, metadata) => owned.push(dependent.clone()),
            Some(_) => {
                patch_owner(client, &**dependent, json!({ "$patch": "delete", "uid": reference.uid })).await?;
            }
            None if !deleting && metadata.deletion_timestamp.is_none() && selects(selector, metadata) => {
                orphans.push(dependent)
            }
            None => {}
        }
    }

    if !orphans.is_empty() {
        still_there(&Api::<K>::namespaced(client.clone(), owner.namespace()), owner).await?;
    }
    for orphan in orphans {
        owned.extend(patch_owner(client, &**orphan, json!(reference)).await?.map(Arc::new));
    }
    Ok(owned)
}

/// Adds or removes a reference. Returns `None` if the dependent is gone, or has got another controller.
async fn patch_owner<D: Namespaced>(
    client: &client::Client,
    dependent: &D,
    reference: Value,
) -> Result<Option<D>, Error> {
    let api: Api<D> = Api::namespaced(client.clone(), dependent.namespace());
    let patch = json!({ "metadata": { "ownerReferences": [reference], "uid": dependent.metadata().uid } });
    match api.patch(dependent.name(), &PatchParams::default(), &Patch::Strategic(&patch)).await {
        Err(error) if is_not_found(&error) || is_invalid(&error) => Ok(None),
        patched => Ok(Some(patched?)),
    }
}

/// Whether a dependent still names a deleted object that had the name of `owner`. The garbage collector is about to
/// delete it, or has orphaned it and the cache is late.
pub fn is_of_predecessor(dependent: &ObjectMeta, owner: &OwnerReference) -> bool {
    controller_of(dependent).is_some_and(|it| (&it.kind, &it.name) == (&owner.kind, &owner.name) && it.uid != owner.uid)
}

/// Pods by the action they need.
pub(crate) struct ClaimedPods {
    pub owned: Vec<Arc<SlimPod>>,
    pub adopt: Vec<Arc<SlimPod>>,
    pub release: Vec<Arc<SlimPod>>,
}

/// Divides pods into those that the owner has, those it should adopt and those it should release.
pub(crate) fn filter_claimed(
    claim: &PodAdopter<'_>,
    pods: impl Iterator<Item = Arc<SlimPod>>,
    matches: impl Fn(&SlimPod) -> bool,
) -> ClaimedPods {
    let mut claimed = ClaimedPods { owned: Vec::new(), adopt: Vec::new(), release: Vec::new() };
    for pod in pods {
        match pod.controller() {
            Some(owner) if owner.uid != claim.uid => {}
            Some(_) if matches(&pod) => claimed.owned.push(pod),
            Some(_) if !claim.deleting => claimed.release.push(pod),
            None if !claim.deleting && !pod.is_deleting() && matches(&pod) => claimed.adopt.push(pod),
            _ => {}
        }
    }
    claimed
}
