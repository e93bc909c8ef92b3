//! The packaged provisioner `rancher.io/local-path`, whose volumes are directories on the node of the first pod that uses
//! the claim.
//!
//! It does the same as local-path-provisioner, with the same classes, names, annotations and configuration, so either
//! can serve the other's volumes. But instead of running a helper pod for each directory, it asks the node's kubelet.
//! [`packaged`] creates the default class, [`config`] determines the directories, and [`volume`] their names.

mod config;
mod delete;
mod directories;
mod packaged;
mod provision;
mod volume;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use client::{Cached as _, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use compact_str::CompactString;
use component_base::backoff::Backoff;
use k8s_openapi::api::core::v1::{ConfigMap, Node};
use k8s_openapi::api::storage::v1::StorageClass;
use parking_lot::Mutex;
use volume_binding::{Claim, ReclaimPolicy, Volume, VolumePhase};

use self::config::PathConfigError;
use crate::node::is_ready;
use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult};

/// The name by which classes refer to it.
const PROVISIONER: &str = volume_binding::LOCAL_PATH;
/// Name of its queue, and source of its Events.
pub const NAME: &str = PROVISIONER;
const WORKERS: usize = 8;
/// Delay between attempts to remove a directory, doubled each time up to the maximum.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);

/// Who provides the class `local-path`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum LocalStorage {
    /// Others do. A class that an earlier start created is removed.
    Disabled,
    /// Unknown here; another process that runs these controllers decides.
    #[default]
    Unmanaged,
    /// This process does, in this directory unless the configuration says otherwise.
    Enabled { path: String },
    /// The same, and this directory replaces the default of an existing configuration.
    Chosen { path: String },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum ProvisionerKey {
    Claim(ObjectKey),
    Volume(CompactString),
}

struct LocalPathProvisioner {
    context: ControllerContext,
    /// The cluster's ID. Controllers in a process of their own know none, and stamp no directory.
    cluster: Option<String>,
    claims: Store<Claim>,
    volumes: Store<Volume>,
    classes: Store<StorageClass>,
    nodes: Store<Node>,
    /// The last valid configuration, or why there is none.
    config: Mutex<Result<Arc<config::LocalPathConfig>, Arc<PathConfigError>>>,
    /// The delay after the next failure, by volume.
    retries: Mutex<HashMap<CompactString, Backoff>>,
    queue: WorkQueue<ProvisionerKey>,
}

pub async fn run(context: ControllerContext, storage: LocalStorage, cluster: Option<String>) -> Result<(), Error> {
    let path = match &storage {
        LocalStorage::Enabled { path } | LocalStorage::Chosen { path } => path,
        LocalStorage::Disabled => {
            packaged::remove(&context.client).await?;
            context.shutdown.triggered().await;
            return Ok(());
        }
        LocalStorage::Unmanaged => {
            context.shutdown.triggered().await;
            return Ok(());
        }
    };
    if !packaged::ensure(&context.client, path).await? {
        tracing::info!("another provisioner serves {PROVISIONER}; not starting the packaged one");
        context.shutdown.triggered().await;
        return Ok(());
    }
    if matches!(storage, LocalStorage::Chosen { .. }) {
        packaged::set_default_path(&context.client, path).await?;
    }
    let informers = &context.informers;
    let claims = informers.get::<Claim>(WatchScope::all());
    let volumes = informers.get::<Volume>(WatchScope::all());
    let classes = informers.get::<StorageClass>(WatchScope::all());
    let nodes = informers.get::<Node>(WatchScope::all());
    let settings = informers.get::<ConfigMap>(WatchScope::object(packaged::NAMESPACE, packaged::CONFIG));
    claims.synced().await;
    volumes.synced().await;
    classes.synced().await;
    nodes.synced().await;
    settings.synced().await;
    let provisioner = Arc::new(LocalPathProvisioner {
        cluster,
        claims: claims.store(),
        volumes: volumes.store(),
        classes: classes.store(),
        nodes: nodes.store(),
        config: Mutex::new(Err(Arc::new(PathConfigError::Missing))),
        retries: Mutex::default(),
        queue: WorkQueue::new("local_path"),
        context: context.clone(),
    });
    let mut tasks = ControllerTasks::new();
    tasks.feed_with(&settings, &provisioner, |p, change| p.on_settings(change));
    let p = provisioner.clone();
    tasks.feed(&claims, move |change: &ObjectChange<Claim>| p.on_claim(change.new.as_deref()));
    let p = provisioner.clone();
    tasks.feed(&volumes, move |change: &ObjectChange<Volume>| {
        if change.new.is_none() {
            p.retries.lock().remove(&change.key.name);
        }
        p.on_volume(change.new.as_deref());
    });
    tasks.feed_with(&nodes, &provisioner, |p, change| p.on_node(change));
    tasks.work_with(NAME, &provisioner.queue, WORKERS, &provisioner, |p, key| async move { p.sync(key).await });
    tasks.run(&context).await
}

impl LocalPathProvisioner {
    fn on_claim(&self, claim: Option<&Claim>) {
        if let Some(claim) = claim.filter(|claim| claim.provisioner == PROVISIONER && claim.volume.is_empty()) {
            self.queue.add(ProvisionerKey::Claim(claim.key()));
        }
    }

    fn on_volume(&self, volume: Option<&Volume>) {
        if let Some(volume) = volume.filter(|volume| volume.provisioner == PROVISIONER) {
            self.queue.add(ProvisionerKey::Volume(volume.name.clone()));
        }
    }

    /// A returning node can finish pending removals; if the node is deleted, there is nothing to remove.
    fn on_node(&self, change: &ObjectChange<Node>) {
        let was_ready = change.old.as_deref().is_some_and(is_ready);
        if change.new.is_some() && (was_ready || !change.new.as_deref().is_some_and(is_ready)) {
            return;
        }
        for volume in self.volumes.list() {
            if volume.phase == VolumePhase::Released && volume.reclaim == ReclaimPolicy::Delete {
                self.on_volume(Some(&volume));
            }
        }
    }

    /// The delay after another failure of a volume.
    fn retry(&self, volume: &CompactString) -> Duration {
        self.retries.lock().entry(volume.clone()).or_insert(Backoff::new(RETRY_MIN, RETRY_MAX)).next_delay()
    }

    fn on_settings(&self, change: &ObjectChange<ConfigMap>) {
        let Some(settings) = &change.new else { return };
        let text = settings.data.as_ref().and_then(|data| data.get(packaged::CONFIG_KEY)).map_or("", String::as_str);
        match config::LocalPathConfig::parse(text) {
            Ok(config) => {
                *self.config.lock() = Ok(Arc::new(config));
                for claim in self.claims.list() {
                    self.on_claim(Some(&claim));
                }
            }
            Err(why) => {
                tracing::warn!(
                    config_map = settings.name(),
                    why = why.to_string(),
                    "keeping the previous configuration of local volumes"
                );
                let mut config = self.config.lock();
                if config.is_err() {
                    *config = Err(Arc::new(why));
                }
            }
        }
    }

    async fn sync(&self, key: ProvisionerKey) -> SyncResult {
        match key {
            ProvisionerKey::Claim(key) => self.provision(&key).await,
            ProvisionerKey::Volume(name) => self.delete(&name).await,
        }
    }
}
