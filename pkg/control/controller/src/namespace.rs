//! Deletes a namespace's contents before the namespace itself: pods first, then everything else.
//! Follows `k8s.io/kubernetes/pkg/controller/namespace`.

mod conditions;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use client::{Api, Client, ObjectKey, Store, WatchScope, WorkQueue};
use futures::{StreamExt as _, stream};
use http::Request;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Namespace;
use kube::api::PostParams;
use serde::Deserialize;
use serde_json::Value;

use self::conditions::RemainingContent;
use crate::discovery::{self, DiscoveredResource};
use crate::grace;
use crate::pod::SlimPod;
use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult, is_conflict, is_not_found, message};

const NAME: &str = "namespace";
const WORKERS: usize = 10;
const FINALIZER: &str = "kubernetes";
/// Delay before the remaining contents are checked again. There are events for deleted pods, but none for finalizers of
/// other objects.
const RECHECK: Duration = Duration::from_secs(5);
/// Number of resources deleted concurrently in one namespace.
const PARALLEL: usize = 8;

struct NamespaceController {
    client: Client,
    namespaces: Store<Namespace>,
}

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let namespaces = context.informers.get::<Namespace>(WatchScope::all());
    let pods = context.informers.get::<SlimPod>(WatchScope::all());
    namespaces.synced().await;
    pods.synced().await;
    let queue: WorkQueue<ObjectKey> = WorkQueue::new(NAME);
    let mut tasks = ControllerTasks::new();
    // `kubectl delete -f` fails on each object of its file that has gone with the namespace.
    let enqueue = {
        let queue = queue.clone();
        let context = context.clone();
        let namespaces = namespaces.store();
        move |name: &str| {
            if let Some(deleted) = namespaces.get("", name).and_then(|it| it.metadata.deletion_timestamp.clone()) {
                queue.add_after(ObjectKey::new("", name), grace::left(Some(&deleted), context.now()));
            }
        }
    };
    tasks.feed(&namespaces, {
        let enqueue = enqueue.clone();
        move |change| enqueue(&change.key.name)
    });
    // When the last pod is gone, everything else can go.
    tasks.feed(&pods, move |change| {
        if change.new.is_none() {
            enqueue(&change.key.namespace);
        }
    });
    let controller = Arc::new(NamespaceController { client: context.client.clone(), namespaces: namespaces.store() });
    tasks.work_with(NAME, &queue, WORKERS, &controller, |c, key: ObjectKey| async move { c.sync(&key.name).await });
    tasks.run(&context).await
}

impl NamespaceController {
    async fn sync(&self, name: &str) -> SyncResult {
        let cached = self.namespaces.get("", name);
        if cached.is_none_or(|namespace| namespace.metadata.deletion_timestamp.is_none()) {
            return Ok(None);
        }
        let api: Api<Namespace> = Api::all(self.client.clone());
        let Some(live) = api.get_opt(name).await? else { return Ok(None) };
        let finalizers = live.spec.as_ref().and_then(|spec| spec.finalizers.clone()).unwrap_or_default();
        if live.metadata.deletion_timestamp.is_none() || finalizers.is_empty() {
            return Ok(None);
        }
        let remains = self.delete_contents(name).await?;
        let live = self.write_conditions(&api, live, &remains).await?;
        if remains.is_empty() {
            self.finalize(live).await?;
            return Ok(None);
        }
        if !remains.errors.is_empty() {
            return Err(Error::Invalid(format!("{name} is not empty yet: {}", remains.errors.join("; "))));
        }
        // Also if a group's server does not respond, which the namespace reports in its status.
        Ok(Some(RECHECK))
    }

    /// Requests the deletion of all contents, and counts what remains. Other objects go only after the last pod,
    /// because pods need some of them (policies, secrets) while they stop.
    async fn delete_contents(&self, namespace: &str) -> Result<RemainingContent, Error> {
        let discovered = discovery::discover(&self.client).await?;
        let mut remains = RemainingContent { undiscovered: discovered.failed, ..RemainingContent::default() };
        let deletable =
            |resource: &&DiscoveredResource| resource.namespaced && resource.can("delete") && resource.can("list");
        let (pods, others): (Vec<_>, Vec<_>) = discovered
            .resources
            .iter()
            .filter(deletable)
            .partition(|resource| resource.group.is_empty() && resource.plural == "pods");
        self.delete_all(namespace, &pods, &mut remains).await;
        if remains.instances.is_empty() && remains.errors.is_empty() {
            self.delete_all(namespace, &others, &mut remains).await;
        }
        Ok(remains)
    }

    /// Several concurrently, so that one hanging server does not delay the others.
    async fn delete_all(&self, namespace: &str, resources: &[&DiscoveredResource], remains: &mut RemainingContent) {
        let mut calls = Vec::new();
        for &resource in resources {
            calls.push(async move { (resource, self.delete_resource(namespace, resource).await) });
        }
        let mut outcomes = stream::iter(calls).buffer_unordered(PARALLEL);
        while let Some((resource, outcome)) = outcomes.next().await {
            match outcome {
                Ok(left) if left.is_empty() => {}
                Ok(left) => {
                    let id = format!("{}.{}", resource.plural, resource.group);
                    remains.instances.insert(id, left.len());
                    for finalizer in left.iter().flat_map(|item| item.metadata.finalizers.iter().flatten()) {
                        *remains.finalizers.entry(finalizer.clone()).or_insert(0) += 1;
                    }
                }
                Err(Error::Client(error)) if is_not_found(&error) => {}
                Err(Error::Client(error)) => remains.errors.push(message(&error)),
                Err(error) => remains.errors.push(error.to_string()),
            }
        }
        // Sorted, so that the condition does not depend on the order of the responses.
        remains.errors.sort();
    }

    /// Deletes the objects of one resource; returns those that remain.
    async fn delete_resource(&self, namespace: &str, resource: &DiscoveredResource) -> Result<Vec<ContentItem>, Error> {
        let path = resource.path(namespace);
        let items = self.list(&path).await?;
        if items.is_empty() {
            return Ok(items);
        }
        if resource.can("deletecollection") {
            self.delete(&path).await?;
        } else {
            for item in &items {
                match self.delete(&format!("{path}/{}", item.metadata.name)).await {
                    Err(Error::Client(error)) if is_not_found(&error) || is_conflict(&error) => {}
                    outcome => outcome?,
                }
            }
        }
        self.list(&path).await
    }

    async fn list(&self, path: &str) -> Result<Vec<ContentItem>, Error> {
        let accept = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json";
        let request = Request::get(path).header("accept", accept).body(Vec::new()).map_err(kube::Error::HttpError)?;
        let list: ContentList = client::request(&self.client, request).await?;
        Ok(list.items.unwrap_or_default())
    }

    async fn delete(&self, path: &str) -> Result<(), Error> {
        let options =
            serde_json::json!({ "kind": "DeleteOptions", "apiVersion": "v1", "propagationPolicy": "Background" });
        let request = Request::delete(path).header("content-type", "application/json").body(options.to_string().into());
        client::request::<Value>(&self.client, request.map_err(kube::Error::HttpError)?).unread().await?;
        Ok(())
    }

    async fn write_conditions(
        &self,
        api: &Api<Namespace>,
        live: Namespace,
        remains: &RemainingContent,
    ) -> Result<Namespace, Error> {
        let mut wanted = live.clone();
        let status = wanted.status.get_or_insert_default();
        status.phase = Some("Terminating".into());
        conditions::set(status, remains, Timestamp::now());
        if wanted == live || remains.is_empty() && live.status.as_ref().is_none_or(|s| s.conditions.is_none()) {
            // If the namespace is empty at first sight, conditions are unnecessary.
            return Ok(live);
        }
        let name = live.metadata.name.clone().unwrap_or_default();
        Ok(api.replace_status(&name, &PostParams::default(), &wanted).await?)
    }

    /// Removes our finalizer, after which the server removes the namespace.
    async fn finalize(&self, mut namespace: Namespace) -> Result<(), Error> {
        let finalizers = &mut namespace.spec.get_or_insert_default().finalizers;
        finalizers.get_or_insert_default().retain(|finalizer| finalizer != FINALIZER);
        let path = format!("/api/v1/namespaces/{}/finalize", namespace.metadata.name.as_deref().unwrap_or(""));
        let request =
            Request::put(path).header("content-type", "application/json").body(serde_json::to_vec(&namespace)?);
        match client::request::<Value>(&self.client, request.map_err(kube::Error::HttpError)?).await {
            Err(error) if is_not_found(&error) => Ok(()),
            outcome => Ok(outcome.map(|_| ())?),
        }
    }
}

#[derive(Deserialize)]
struct ContentList {
    #[serde(default)]
    items: Option<Vec<ContentItem>>,
}

#[derive(Deserialize)]
struct ContentItem {
    metadata: ItemMeta,
}

#[derive(Deserialize)]
struct ItemMeta {
    name: String,
    #[serde(default)]
    finalizers: Option<Vec<String>>,
}

/// Counts by name, in the order used in conditions.
type Counts = BTreeMap<String, usize>;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fake::Fake;

    #[tokio::test(start_paused = true)]
    async fn a_client_has_time_to_delete_the_contents_itself() {
        let fake = Fake::new();
        fake.serve("", "v1", "pods", "Pod");
        fake.serve("", "v1", "namespaces", "Namespace");
        fake.put("/api/v1/namespaces", json!({ "metadata": { "name": "ns", "deletionTimestamp": Timestamp::now() } }));

        let mut running = std::pin::pin!(run(fake.context()));
        for (seconds, has_begun) in [(1, false), (5, true)] {
            assert!(tokio::time::timeout(Duration::from_secs(seconds), &mut running).await.is_err());
            assert_eq!(fake.requests().contains(&"GET /api/v1/namespaces/ns".to_owned()), has_begun);
        }
    }
}
