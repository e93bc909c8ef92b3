//! Creates the ServiceAccount `default` in every namespace, for pods that name no other.
//! Follows `k8s.io/kubernetes/pkg/controller/serviceaccount`.

use std::sync::Arc;

use client::{Api, ObjectKey, Store, WatchScope, WorkQueue};
use k8s_openapi::api::core::v1::{Namespace, ServiceAccount};
use kube::api::{ObjectMeta, PostParams};

use crate::skeleton::{
    ControllerContext, ControllerTasks, Error, SyncResult, enqueue, is_already_exists, is_not_found, is_terminating,
};

const NAME: &str = "serviceaccount";
const DEFAULT: &str = "default";

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let namespaces = context.informers.get::<Namespace>(WatchScope::all());
    // The controllers of tokens follow all accounts anyway.
    let accounts = context.informers.get::<ServiceAccount>(WatchScope::all());
    namespaces.synced().await;
    accounts.synced().await;
    let queue = WorkQueue::new(NAME);
    let mut tasks = ControllerTasks::new();
    tasks.feed(&namespaces, enqueue(&queue));
    tasks.feed(&accounts, {
        let queue = queue.clone();
        move |change| {
            if change.new.is_none() && change.key.name == DEFAULT {
                queue.add(ObjectKey::new("", &change.key.namespace));
            }
        }
    });
    let controller = Arc::new((context.clone(), namespaces.store(), accounts.store()));
    tasks.work_with(NAME, &queue, 1, &controller, |controller, key: ObjectKey| async move {
        sync(&controller.0, &controller.1, &controller.2, &key.name).await
    });
    tasks.run(&context).await
}

async fn sync(
    context: &ControllerContext,
    namespaces: &Store<Namespace>,
    accounts: &Store<ServiceAccount>,
    namespace: &str,
) -> SyncResult {
    let active = namespaces.get("", namespace).is_some_and(|ns| ns.metadata.deletion_timestamp.is_none());
    if !active || accounts.get(namespace, DEFAULT).is_some() {
        return Ok(None);
    }
    let account = ServiceAccount {
        metadata: ObjectMeta { name: Some(DEFAULT.into()), namespace: Some(namespace.into()), ..ObjectMeta::default() },
        ..ServiceAccount::default()
    };
    let api: Api<ServiceAccount> = Api::namespaced(context.client.clone(), namespace);
    match api.create(&PostParams::default(), &account).await {
        Err(error) if is_already_exists(&error) || is_terminating(&error) || is_not_found(&error) => Ok(None),
        outcome => Ok(outcome.map(|_| None)?),
    }
}
