//! Creates the ConfigMap `kube-root-ca.crt` in every namespace, with which pods verify the API server.
//! Follows `k8s.io/kubernetes/pkg/controller/certificates/rootcacertpublisher`.

use std::sync::Arc;

use client::{Api, ObjectKey, Store, WatchScope, WorkQueue};
use k8s_openapi::api::core::v1::{ConfigMap, Namespace};
use kube::api::{ObjectMeta, PostParams};

use crate::skeleton::{
    ControllerContext, ControllerTasks, Error, SyncResult, enqueue, is_already_exists, is_not_found, is_terminating,
};

const NAME: &str = "root_ca_cert_publisher";
const CONFIG_MAP: &str = "kube-root-ca.crt";
const FIELD: &str = "ca.crt";

struct RootCaPublisher {
    context: ControllerContext,
    namespaces: Store<Namespace>,
    maps: Store<ConfigMap>,
    pem: String,
}

pub async fn run(context: ControllerContext, pem: String) -> Result<(), Error> {
    let namespaces = context.informers.get::<Namespace>(WatchScope::all());
    let maps = context.informers.get::<ConfigMap>(WatchScope::all().fields(&format!("metadata.name={CONFIG_MAP}")));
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
            Some(map) if map.data.as_ref() == Some(&data) => return Ok(None),
            Some(map) => {
                let mut wanted = (*map).clone();
                wanted.data = Some(data);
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
