//! The caches of what each pod, Service and claim uses. They hold no objects, and equal usages only once.

use std::collections::HashMap;
use std::hash::Hash as _;
use std::sync::{Arc, LazyLock};

use apimachinery::meta::ObjectExt as _;
use client::{Cached, Informer, Informers, Interner, ListWatchSource, ObjectKey};
use compact_str::CompactString;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, StreamExt as _, unfold};
use pod_rules::quota::{Kind, MEASURED, ObjectUsage};
use serde::Deserialize;
use serde_json::Value;

static USAGES: LazyLock<Interner<ObjectUsage>> = LazyLock::new(Interner::default);

/// An object of the kind with this index in [`MEASURED`].
#[derive(Deserialize)]
#[serde(from = "Value")]
struct Measured<const KIND: usize> {
    key: ObjectKey,
    uid: CompactString,
    resource_version: CompactString,
    usage: Arc<ObjectUsage>,
}

impl<const KIND: usize> From<Value> for Measured<KIND> {
    fn from(object: Value) -> Self {
        let usage = USAGES.get(ObjectUsage::of(MEASURED[KIND], &object), |usage, hasher| {
            usage.ends_at.hash(hasher);
            usage.amounts.values().for_each(|amount| amount.milli_value().hash(hasher));
        });
        Self {
            key: ObjectKey::new(object.namespace(), object.name()),
            uid: object.uid().into(),
            resource_version: object.meta_str("resourceVersion").into(),
            usage,
        }
    }
}

impl<const KIND: usize> Cached for Measured<KIND> {
    const GROUP: &'static str = MEASURED[KIND].0;
    const VERSION: &'static str = "v1";
    const PLURAL: &'static str = MEASURED[KIND].1;

    fn namespace(&self) -> &str {
        &self.key.namespace
    }
    fn name(&self) -> &str {
        &self.key.name
    }
    fn resource_version(&self) -> &str {
        &self.resource_version
    }
}

/// The cache of one kind.
pub(super) trait UsageCache: Send + Sync {
    fn synced(&self) -> BoxFuture<'_, ()>;
    /// The namespace of each object that is deleted or changes its usage.
    fn changes(&self) -> BoxStream<'static, CompactString>;
    fn in_namespace(&self, namespace: &str) -> Vec<Arc<ObjectUsage>>;
    fn find(&self, namespace: &str, name: &str, uid: &str) -> Option<ObjectUsage>;
}

/// `None` for a kind of which only the number counts.
pub(super) fn cache_of(informers: &Informers, kind: Kind<'_>, source: ListWatchSource) -> Option<Arc<dyn UsageCache>> {
    Some(match MEASURED.iter().position(|measured| *measured == kind)? {
        0 => Arc::new(informers.get_at::<Measured<0>>(source)),
        1 => Arc::new(informers.get_at::<Measured<1>>(source)),
        2 => Arc::new(informers.get_at::<Measured<2>>(source)),
        _ => Arc::new(informers.get_at::<Measured<3>>(source)),
    })
}

impl<const KIND: usize> UsageCache for Informer<Measured<KIND>> {
    fn synced(&self) -> BoxFuture<'_, ()> {
        Box::pin(Informer::synced(self))
    }

    fn changes(&self) -> BoxStream<'static, CompactString> {
        let next = async |mut changes: client::Subscription<Measured<KIND>>| loop {
            let change = changes.next().await?;
            // A new object was charged with its creation.
            let Some(old) = change.old else { continue };
            if change.new.is_none_or(|new| new.usage != old.usage) {
                return Some((change.key.namespace, changes));
            }
        };
        unfold(self.subscribe(), next).boxed()
    }

    fn in_namespace(&self, namespace: &str) -> Vec<Arc<ObjectUsage>> {
        self.store().list_namespace(namespace).iter().map(|object| object.usage.clone()).collect()
    }

    fn find(&self, namespace: &str, name: &str, uid: &str) -> Option<ObjectUsage> {
        let object = self.store().get(namespace, name).filter(|object| object.uid == uid)?;
        Some(ObjectUsage::clone(&object.usage))
    }
}

/// Each usage once, with its number of objects.
pub(super) fn distinct(usages: &[Arc<ObjectUsage>]) -> impl Iterator<Item = (&ObjectUsage, usize)> {
    let mut found = HashMap::new();
    for usage in usages {
        found.entry(Arc::as_ptr(usage).addr()).or_insert((&**usage, 0)).1 += 1;
    }
    found.into_values()
}
