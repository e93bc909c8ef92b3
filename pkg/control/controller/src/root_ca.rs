//! Creates the ConfigMap `kube-root-ca.crt` in every namespace, with which pods verify the API server.
//! Follows `k8s.io/kubernetes/pkg/controller/certificates/rootcacertpublisher`.

use std::hash::Hash as _;
use std::sync::{Arc, LazyLock};

use client::{Api, Cached, Interner, ObjectKey, Store, WatchScope, WorkQueue};
use component_helpers::meta::StringMap;
use k8s_openapi::api::core::v1::{ConfigMap, Namespace};
use kube::api::{ObjectMeta, PostParams};
use serde::Deserialize;

use crate::skeleton::{
    ControllerContext, ControllerTasks, Error, SyncResult, enqueue, is_already_exists, is_not_found, is_terminating,
};

const NAME: &str = "root_ca_cert_publisher";
const CONFIG_MAP: &str = "kube-root-ca.crt";
const FIELD: &str = "ca.crt";

/// The view of these ConfigMaps, in which all share one copy of the certificates.
#[derive(Deserialize)]
#[serde(from = "ConfigMap")]
struct RootCaMap {
    data: Arc<StringMap>,
    /// The controller may not read a ConfigMap, so it keeps all that it writes back.
    rest: ConfigMap,
}

impl From<ConfigMap> for RootCaMap {
    fn from(mut rest: ConfigMap) -> Self {
        static COPIES: LazyLock<Interner<StringMap>> = LazyLock::new(Interner::default);
        rest.forget_owners();
        Self { data: COPIES.get(rest.data.take().unwrap_or_default(), |data, hasher| data.hash(hasher)), rest }
    }
}

impl Cached for RootCaMap {
    const GROUP: &'static str = "";
    const VERSION: &'static str = "v1";
    const PLURAL: &'static str = "configmaps";

    fn namespace(&self) -> &str {
        self.rest.namespace()
    }

    fn name(&self) -> &str {
        self.rest.name()
    }

    fn resource_version(&self) -> &str {
        self.rest.resource_version()
    }
}

struct RootCaPublisher {
    context: ControllerContext,
    namespaces: Store<Namespace>,
    maps: Store<RootCaMap>,
    pem: String,
}

pub async fn run(context: ControllerContext, pem: String) -> Result<(), Error> {
    let namespaces = context.informers.get::<Namespace>(WatchScope::all());
    let maps = context.informers.get::<RootCaMap>(WatchScope::all().fields(&format!("metadata.name={CONFIG_MAP}")));
    namespaces.synced().await;
    maps.synced().await;
    let queue = WorkQueue::new(NAME);
    let mut tasks = ControllerTasks::new();
    tasks.feed(&namespaces, enqueue(&queue));
    tasks.feed(&maps, {
        let queue = queue.clone();
        move |change| queue.add(ObjectKey::new("", &change.key.namespace))
    });
    let publisher =
        Arc::new(RootCaPublisher { context: context.clone(), namespaces: namespaces.store(), maps: maps.store(), pem });
    tasks.work_with(
        NAME,
        &queue,
        1,
        &publisher,
        |publisher, key: ObjectKey| async move { publisher.sync(&key.name).await },
    );
    tasks.run(&context).await
}

impl RootCaPublisher {
    async fn sync(&self, namespace: &str) -> SyncResult {
        let active = self.namespaces.get("", namespace).is_some_and(|ns| ns.metadata.deletion_timestamp.is_none());
        if !active {
            return Ok(None);
        }
        let api: Api<ConfigMap> = Api::namespaced(self.context.client.clone(), namespace);
        let data = [(FIELD.to_owned(), self.pem.clone())].into_iter().collect();
        let outcome = match self.maps.get(namespace, CONFIG_MAP) {
            Some(map) if *map.data == data => return Ok(None),
            Some(map) => {
                let wanted = ConfigMap { data: Some(data), ..map.rest.clone() };
                api.replace(CONFIG_MAP, &PostParams::default(), &wanted).await
            }
            None => {
                let metadata = ObjectMeta { name: Some(CONFIG_MAP.into()), ..ObjectMeta::default() };
                let map = ConfigMap { metadata, data: Some(data), ..ConfigMap::default() };
                api.create(&PostParams::default(), &map).await
            }
        };
        match outcome {
            Err(error) if is_already_exists(&error) || is_terminating(&error) || is_not_found(&error) => Ok(None),
            outcome => Ok(outcome.map(|_| None)?),
        }
    }
}
