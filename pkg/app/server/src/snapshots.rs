//! This server's snapshots over the API, for `coracle snapshot`.

use std::sync::Arc;
use std::time::Duration;

use apimachinery::{ApiError, ApiResult};
use apiserver::snapshots::{Saving as Progress, Snapshots};
use async_trait::async_trait;
use backup::folder::{self, Listed};
use backup::{Saving, SnapshotKeeper, keeper};
use futures::{StreamExt as _, stream};
use offsite::Offsite;
use serde::Deserialize;
use serde_json::{Value, json};
use storage::Storage;
use tokio::task::JoinHandle;

use crate::context::ServerContext;

/// How often a client that waits for a snapshot gets its progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

pub fn keeper(context: &ServerContext, storage: Storage) -> SnapshotKeeper {
    let options = &context.options;
    SnapshotKeeper::new(keeper::Source {
        storage,
        pki: context.pki.clone(),
        token: options.common.data_dir.join("server/token"),
        folder: keeper::snapshot_folder(&options.common.data_dir, options.snapshots.snapshot_dir.as_deref()),
        node: context.node_name.clone(),
        settings: options.shared_settings(),
        uploads: options.offsite.bucket.etcd_s3,
    })
}

/// The API of snapshots.
#[derive(Clone)]
pub struct SnapshotApi(pub SnapshotKeeper, pub Option<Offsite>);

#[derive(Deserialize)]
struct Request {
    name: String,
    #[serde(default)]
    retention: usize,
}

fn parse(request: &Value) -> ApiResult<Request> {
    let request: Request = serde_json::from_value(request.clone()).map_err(|e| ApiError::bad_request(e.to_string()))?;
    folder::check_name(&request.name).map_err(api_error)?;
    Ok(request)
}

fn api_error(error: backup::Error) -> ApiError {
    match error {
        backup::Error::NotFound { .. } => ApiError::new(404, "NotFound", error.to_string()),
        backup::Error::Name(_) => ApiError::bad_request(error.to_string()),
        _ => ApiError::internal(error),
    }
}

#[async_trait]
impl Snapshots for SnapshotApi {
    async fn list(&self) -> ApiResult<Value> {
        let listed = self.0.list().await.map_err(api_error)?;
        let cluster = self.0.storage().cluster_id();
        Ok(json!({ "node": self.0.node(), "cluster": cluster, "folder": self.0.folder(), "snapshots": listed }))
    }

    async fn check(&self) -> Value {
        let Some(offsite) = &self.1 else { return Value::Null };
        json!(offsite.check(&self.0).await)
    }

    async fn save(&self, request: &Value) -> ApiResult<Progress> {
        let request = parse(request)?;
        let warning = self.0.check_state().map_err(|why| ApiError::new(409, "Conflict", why.to_string()))?;
        let (Self(keeper, offsite), saving) = (self.clone(), Arc::<Saving>::default());
        let watched = saving.clone();
        let task = tokio::spawn(async move {
            let saved = keeper.save(&request.name, watched).await.map_err(api_error)?;
            let Some(offsite) = offsite else { return Ok((saved, None)) };
            let failed = |error| {
                let name = &saved.name;
                ApiError::service_unavailable(format!(
                    "{name} is saved, but not uploaded yet; the server keeps trying: {error}"
                ))
            };
            let location = offsite.bucket.location(&offsite.upload(&keeper, &saved).await.map_err(failed)?);
            Ok((saved, Some(location)))
        });
        let place = json!({ "node": self.0.node(), "folder": self.0.folder() });
        Ok(InProgress { saving, task, place, warning }.into_stream())
    }

    async fn prune(&self, request: &Value) -> ApiResult<Value> {
        let Request { name, retention } = parse(request)?;
        let deleted = self.0.prune(&name, retention).await.map_err(api_error)?;
        Ok(json!({ "deleted": deleted }))
    }

    async fn delete(&self, name: &str) -> ApiResult<Value> {
        self.0.delete(name).await.map_err(api_error)?;
        Ok(json!({ "deleted": [name] }))
    }
}

/// A snapshot that a client waits for. Dropping it cancels the snapshot.
struct InProgress {
    saving: Arc<Saving>,
    /// Ends with the snapshot and its location in the bucket.
    task: JoinHandle<ApiResult<(Listed, Option<String>)>>,
    /// Node and folder of the snapshot, for the last line of the response.
    place: Value,
    /// For the last line, too.
    warning: Option<String>,
}

impl InProgress {
    fn into_stream(self) -> Progress {
        stream::unfold(Some(self), async |saving| Some(saving?.next().await)).boxed()
    }

    /// The next line of the response. After the last one there is no `Self` left.
    async fn next(mut self) -> (ApiResult<Value>, Option<Self>) {
        let Ok(finished) = tokio::time::timeout(PROGRESS_INTERVAL, &mut self.task).await else {
            let progress = self.saving.progress();
            let line = json!({ "objects": progress.objects, "written": progress.written, "checked": progress.checked });
            return (Ok(json!({ "progress": line })), Some(self));
        };
        let saved = finished.unwrap_or_else(|panicked| Err(ApiError::internal(panicked)));
        let last = saved.map(|(saved, uploaded)| {
            let mut line = std::mem::take(&mut self.place);
            line["snapshots"] = json!([saved]);
            line["uploaded"] = json!(uploaded);
            line["warning"] = json!(self.warning);
            line
        });
        (last, None)
    }
}

impl Drop for InProgress {
    fn drop(&mut self) {
        self.saving.cancel();
    }
}

#[cfg(test)]
mod tests {
    use backup::Header;

    use super::*;

    async fn lines(outcome: Result<Listed, backup::Error>) -> Vec<ApiResult<Value>> {
        let task = tokio::spawn(async move {
            tokio::time::sleep(PROGRESS_INTERVAL * 2 + PROGRESS_INTERVAL / 2).await;
            outcome.map(|saved| (saved, None)).map_err(api_error)
        });
        let place = json!({ "folder": "/f" });
        let saving = InProgress { saving: Arc::default(), task, place, warning: Some("look out".to_owned()) };
        saving.into_stream().collect().await
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiting_client_gets_the_progress_and_the_outcome() {
        let saved = Listed { name: "x-n-1".to_owned(), size: 1, header: Header::default(), problem: None };
        let saved = lines(Ok(saved)).await;
        let has_progress = |line: &ApiResult<Value>| line.as_ref().is_ok_and(|line| line["progress"].is_object());
        assert!(saved.len() == 3 && saved[..2].iter().all(has_progress));
        let last = saved[2].as_ref().expect("saved");
        assert_eq!((&last["folder"], &last["warning"]), (&json!("/f"), &json!("look out")));
        assert_eq!(last["snapshots"][0]["name"], "x-n-1");
        let failed = lines(Err(backup::Error::Cancelled)).await;
        assert!(failed.len() == 3 && failed[2].as_ref().is_err_and(|error| error.message().contains("cancelled")));
    }

    #[tokio::test]
    async fn a_client_that_disconnects_cancels_the_snapshot() {
        let saving = Arc::<Saving>::default();
        let task = tokio::spawn(std::future::pending());
        let stream = InProgress { saving: saving.clone(), task, place: Value::Null, warning: None }.into_stream();
        assert!(!saving.is_cancelled());
        drop(stream);
        assert!(saving.is_cancelled());
    }
}
