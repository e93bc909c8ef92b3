//! Creates VolumeOperations, and shows their progress until all have ended.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use client::{Api, Cached as _, Client, Informer, Informers, WatchScope};
use component_base::Shutdown;
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{DeleteParams, ObjectMeta, PostParams, Preconditions};
use tokio::time::Instant;
use volume_api::volume_operation::{NoController, OperationAction, OperationStatus, OperationStep, VolumeOperation};

use super::cluster::explain;
use super::progress::{ProgressLine, operation_activity};

/// Enough for a server that has just started to win the controllers' Lease.
const CONTROLLER_PATIENCE: Duration = Duration::from_secs(60);
/// A kind that is not served cannot be watched.
const KIND_RETRY: Duration = Duration::from_millis(500);

/// It is called once for each operation, at its end.
pub type OnEnd<'a> = &'a mut dyn FnMut(&VolumeOperation);

/// Creates the operations with their namespaces, and returns their last states in the same order. One that cannot be
/// created or is deleted has the step `Failed`. Fails at Ctrl-C, and with [`NoController`].
pub async fn run(
    client: &Client,
    mut operations: Vec<VolumeOperation>,
    on_end: OnEnd<'_>,
) -> anyhow::Result<Vec<VolumeOperation>> {
    let deadline = Instant::now() + CONTROLLER_PATIENCE;
    for operation in &mut operations {
        match create(client, operation, deadline).await {
            Ok(created) => *operation = created,
            Err(error) if error.is::<NoController>() => return Err(error),
            Err(error) => {
                fail(operation, &format!("{error:#}"));
                on_end(operation);
            }
        }
    }

    follow(client, &mut operations, on_end).await?;
    Ok(operations)
}

fn fail(operation: &mut VolumeOperation, message: &str) {
    operation.status.step = OperationStep::Failed;
    message.clone_into(&mut operation.status.message);
}

fn api(client: &Client, namespace: &str) -> Api<VolumeOperation> {
    Api::namespaced(client.clone(), namespace)
}

async fn create(client: &Client, operation: &VolumeOperation, deadline: Instant) -> anyhow::Result<VolumeOperation> {
    let namespace = operation.namespace();
    ensure_namespace(client, namespace, operation.spec.action).await?;

    let mut line = ProgressLine::new();
    loop {
        match api(client, namespace).create(&PostParams::default(), operation).await {
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            created => return created.map_err(explain),
        }
        if Instant::now() >= deadline {
            bail!(NoController);
        }
        line.show("waiting for the controller to define the kind VolumeOperation");
        tokio::time::sleep(KIND_RETRY).await;
    }
}

async fn ensure_namespace(client: &Client, name: &str, action: OperationAction) -> anyhow::Result<()> {
    let namespaces: Api<Namespace> = Api::all(client.clone());
    if namespaces.get_metadata_opt(name).await.map_err(explain)?.is_some() {
        return Ok(());
    }
    ensure!(matches!(action, OperationAction::Restore | OperationAction::Recover), "there is no namespace {name}");

    let metadata = ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() };
    match namespaces.create(&PostParams::default(), &Namespace { metadata, ..Namespace::default() }).await {
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
        created => created.map(drop).map_err(explain).context("cannot create the namespace"),
    }
}

/// Keeps existing operations up to date until all have ended. It fails as [`run`] does.
pub async fn follow(client: &Client, operations: &mut [VolumeOperation], on_end: OnEnd<'_>) -> anyhow::Result<()> {
    let mut waiting: Vec<_> = operations.iter_mut().filter(|it| !it.status.step.has_ended()).collect();
    if waiting.is_empty() {
        return Ok(());
    }

    let deadline = Instant::now() + CONTROLLER_PATIENCE;
    let informer = Informers::new(client.clone(), Shutdown::new()).get::<VolumeOperation>(WatchScope::all());
    let mut changes = informer.subscribe();
    let mut line = ProgressLine::new();
    let mut has_controller = false;
    while !waiting.is_empty() {
        line.wait_for(changes.next()).await?;
        for operation in &mut waiting {
            refresh(client, &informer, operation).await;
            has_controller |= operation.status != OperationStatus::default() || operation.metadata.finalizers.is_some();
        }

        if !has_controller && Instant::now() >= deadline {
            for operation in &mut waiting {
                withdraw(client, operation).await;
            }
            ensure!(!waiting.iter().all(|it| it.status.step.has_ended()), NoController);
        }

        for ended in waiting.extract_if(.., |it| it.status.step.has_ended()) {
            line.suspend(|| on_end(ended));
        }
        if let Some(shown) = waiting.iter().max_by_key(|it| it.status.progress.is_some()) {
            let others =
                if waiting.len() > 1 { format!("; {} more have not ended", waiting.len() - 1) } else { String::new() };
            line.show(&format!(
                "{}/{}: {}{others}",
                shown.namespace(),
                shown.spec.claims.join(","),
                operation_activity(shown)
            ));
        }
    }
    Ok(())
}

async fn refresh(client: &Client, informer: &Informer<VolumeOperation>, operation: &mut VolumeOperation) {
    if let Some(seen) = informer.store().get(operation.namespace(), operation.name()) {
        operation.clone_from(&seen);
    } else if informer.is_synced()
        && matches!(api(client, operation.namespace()).get_opt(operation.name()).await, Ok(None))
    {
        fail(operation, "the operation was deleted");
    }
}

/// Deletes an operation unless the controller has just taken it. Otherwise it could start at any later time.
async fn withdraw(client: &Client, operation: &mut VolumeOperation) {
    let preconditions = Preconditions { uid: None, resource_version: operation.metadata.resource_version.clone() };
    let parameters = DeleteParams::default().preconditions(preconditions);
    if api(client, operation.namespace()).delete(operation.name(), &parameters).await.is_ok() {
        fail(operation, &NoController.to_string());
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::{Arc, Mutex};

    use http::{Method, Request, Response};
    use kube::client::Body;
    use serde_json::{Value, json};
    use volume_api::volume_operation::OperationSpec;

    use super::*;

    /// The method and the path of each write that the server has got.
    type Writes = Arc<Mutex<Vec<String>>>;

    /// A server without controllers. Only one that has had them knows the kind.
    async fn answer(request: Request<Body>, knows_kind: bool, writes: Writes) -> Result<Response<Body>, Infallible> {
        let (method, path) = (request.method().clone(), request.uri().path().to_owned());
        if request.uri().query().is_some_and(|query| query.contains("watch=")) {
            return std::future::pending().await;
        }

        let object = json!({"metadata": {"namespace": "shop", "name": "move-1", "resourceVersion": "1"}});
        let (code, body): (u16, Value) = match method {
            Method::GET if path.ends_with("/volumeoperations") => {
                (200, json!({"metadata": {"resourceVersion": "1"}, "items": [object]}))
            }
            Method::GET => (200, object),
            _ if !knows_kind => (404, json!({"kind": "Status", "status": "Failure", "code": 404})),
            _ => {
                writes.lock().unwrap().push(format!("{method} {path}"));
                (200, object)
            }
        };
        Ok(Response::builder().status(code).body(Body::from(body.to_string().into_bytes())).unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn a_move_without_a_controller_fails_and_leaves_nothing_behind() {
        let collection = "/apis/coracle.io/v1/namespaces/shop/volumeoperations";
        let withdrawn = vec![format!("POST {collection}"), format!("DELETE {collection}/move-1")];
        for (knows_kind, expected) in [(true, withdrawn), (false, Vec::new())] {
            let writes = Writes::default();
            let seen = writes.clone();
            let server = tower::service_fn(move |request| answer(request, knows_kind, seen.clone()));
            let spec = OperationSpec { action: OperationAction::Move, ..OperationSpec::default() };

            let ended = run(&Client::new(server, "shop"), vec![VolumeOperation::new("shop", spec)], &mut |_| ()).await;
            assert!(ended.as_ref().is_err_and(|error| error.is::<NoController>()), "{ended:?}");
            assert_eq!(*writes.lock().unwrap(), expected);
        }
    }
}
