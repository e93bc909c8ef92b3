//! Keeps the data of the authorizers up to date: roles, bindings, pods and volumes, through watches in this process.
//!
//! A request first applies all pending changes, so that a permission is granted or revoked when its write is
//! acknowledged. A background task applies them between requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};

use apimachinery::ApiResult;
use apimachinery::watch::EventType;
use auth::node::{NodeGraph, VertexKind};
use futures::StreamExt as _;
use model::Resource;
use parking_lot::Mutex;
use registry::{ListQuery, StoredObject, Watch, WatchEvent, WatchQuery};

use super::Config;

const RBAC: &str = "rbac.authorization.k8s.io";
const RBAC_KINDS: [&str; 4] = ["clusterroles", "roles", "clusterrolebindings", "rolebindings"];
/// The kinds in the node authorizer's graph.
const NODE_KINDS: [(&str, &str, VertexKind); 4] = [
    ("", "pods", VertexKind::Pod),
    ("", "persistentvolumes", VertexKind::Volume),
    ("storage.k8s.io", "volumeattachments", VertexKind::VolumeAttachment),
    ("resource.k8s.io", "resourceslices", VertexKind::ResourceSlice),
];

pub struct AuthorizerFeeds {
    /// All changes up to this revision are applied.
    applied: AtomicU64,
    watches: Mutex<FeedWatches>,
}

struct FeedWatches {
    feeds: Vec<ResourceFeed>,
    /// That of the background task. Requests poll with it too, because a watch wakes only the last one that polled it.
    waker: Waker,
}

/// The changes of one resource.
struct ResourceFeed {
    group: &'static str,
    plural: &'static str,
    is_loaded: bool,
    watch: Option<Watch>,
}

impl AuthorizerFeeds {
    pub fn new() -> Self {
        let kinds = RBAC_KINDS.map(|plural| (RBAC, plural)).into_iter();
        let kinds = kinds.chain(NODE_KINDS.map(|(group, plural, _)| (group, plural)));
        let feeds =
            kinds.map(|(group, plural)| ResourceFeed { group, plural, is_loaded: false, watch: None }).collect();
        let watches = Mutex::new(FeedWatches { feeds, waker: Waker::noop().clone() });
        Self { applied: AtomicU64::new(0), watches }
    }

    /// Applies every change that this server had before the call.
    pub fn apply(&self, config: &Config) -> ApiResult<()> {
        if self.applied.load(Ordering::Acquire) >= config.registry.revision() {
            return Ok(());
        }
        self.drain(config, &mut self.watches.lock()).map(drop)
    }

    /// Applies changes as they come, until the store stops.
    pub async fn follow(&self, config: &Config) -> ApiResult<()> {
        std::future::poll_fn(|task| {
            let mut watches = self.watches.lock();
            watches.waker.clone_from(task.waker());
            match self.drain(config, &mut watches) {
                Ok(true) => Poll::Pending,
                ended => Poll::Ready(ended.map(drop)),
            }
        })
        .await
    }

    /// Returns whether all watches go on.
    fn drain(&self, config: &Config, FeedWatches { feeds, waker }: &mut FeedWatches) -> ApiResult<bool> {
        // The store queues every change for its watches before it shows the revision.
        let revision = config.registry.revision();
        let mut go_on = true;
        for feed in feeds {
            let Some(resource) = config.registry.built_in().resource(feed.group, feed.plural) else { continue };
            let pass = |kind, stored: &StoredObject| pass_on(config, resource, kind, stored);
            if !feed.drain(waker, pass) {
                feed.load(config, resource, pass)?;
                go_on &= feed.drain(waker, pass);
            }
        }
        self.applied.store(revision, Ordering::Release);
        Ok(go_on)
    }
}

impl ResourceFeed {
    /// Passes on the pending changes. Returns false if there is no watch, or if it has ended.
    fn drain(&mut self, waker: &Waker, pass: impl Fn(EventType, &StoredObject)) -> bool {
        while let Some(watch) = &mut self.watch {
            match watch.poll_next_unpin(&mut Context::from_waker(waker)) {
                Poll::Pending => return true,
                Poll::Ready(Some(Ok(WatchEvent::Change { kind, object }))) => pass(kind, &object),
                Poll::Ready(Some(Ok(WatchEvent::Bookmark { .. }))) => {}
                // The watch fell behind, or the state was replaced.
                Poll::Ready(Some(Err(_)) | None) => self.watch = None,
            }
        }
        false
    }

    /// Replaces all objects, and starts a watch. Permissions that were revoked since the last one must not remain.
    fn load(
        &mut self,
        config: &Config,
        resource: &Arc<Resource>,
        pass: impl Fn(EventType, &StoredObject),
    ) -> ApiResult<()> {
        let registry = &*config.registry;
        let page = registry.list(resource, None, &ListQuery::default())?;
        page.items.iter().for_each(|stored| pass(EventType::Added, stored));
        if let Some((.., kind)) = NODE_KINDS.iter().find(|(_, plural, _)| *plural == self.plural) {
            let live = page.items.iter().map(|stored| registry::split_key(resource, stored.key()));
            config.node_graph.retain(*kind, &live.collect());
        } else if self.is_loaded {
            let all = RBAC_KINDS.iter().flat_map(|plural| registry.read_all(RBAC, plural, ""));
            config.policy.replace(all.map(|stored| stored.decode()));
        }
        self.is_loaded = true;
        let query = WatchQuery { resource_version: page.revision.to_string(), ..WatchQuery::default() };
        self.watch = Some(registry.watch(resource, None, query)?);
        Ok(())
    }
}

fn pass_on(config: &Config, resource: &Resource, kind: EventType, stored: &StoredObject) {
    match kind {
        _ if resource.group != RBAC => feed_graph(&config.node_graph, resource, kind, stored),
        EventType::Deleted => config.policy.delete(&stored.decode()),
        _ => config.policy.upsert(&stored.decode()),
    }
}

fn feed_graph(graph: &NodeGraph, resource: &Resource, kind: EventType, stored: &StoredObject) {
    let (namespace, name) = registry::split_key(resource, stored.key());
    match (resource.kind, kind == EventType::Deleted) {
        ("Pod", false) => {
            let node = stored.attributes().field("spec.nodeName").unwrap_or_default();
            let pod = stored.clone();
            graph.upsert_pod((namespace, name), node, move || pod.decode());
        }
        ("Pod", true) => graph.delete_pod(namespace, name),
        ("PersistentVolume", false) => graph.upsert_volume(&stored.decode()),
        ("PersistentVolume", true) => graph.delete_volume(name),
        ("VolumeAttachment", false) => graph.upsert_volume_attachment(&stored.decode()),
        ("VolumeAttachment", true) => graph.delete_volume_attachment(name),
        ("ResourceSlice", false) => graph.upsert_resource_slice(&stored.decode()),
        ("ResourceSlice", true) => graph.delete_resource_slice(name),
        _ => {}
    }
}
