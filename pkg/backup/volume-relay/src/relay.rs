//! Starts a job on its node, and answers its requests for files.

use std::collections::HashMap;
use std::sync::Arc;

use async_trait::async_trait;
use client::ObjectKey;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use tokio::sync::{Mutex, OwnedMutexGuard, watch};
use volume_api::backup_objects::PackedObjects;
use volume_api::catalogue::{BackupListing, BackupReader, KeyedRepository, RepositoryUpkeep};
use volume_api::files::{FileError, FileReply, FileRequest, FileResult};
use volume_api::job::{
    CopyLimits, FileRoute, Job, JobDispatch, JobError, JobOutcome, JobTransport, Progress, RUNNING_HOOKS, Task,
};
use volume_api::job_thread;
use volume_api::retention::Retention;
use volume_api::room::NO_SPACE;
use volume_api::timelines::TimelineLabel;
use volume_api::wire::JobMessage;

use crate::access::BackupAccess;
use crate::connection::{DialKubelet, JobConnection};
use crate::place::BackupPlace;
use crate::shelf::BackupShelf;

/// The server on which the relay runs.
#[async_trait]
pub trait RelayHost: Send + Sync {
    fn timeline(&self) -> TimelineLabel;

    /// Fails if this server must not use its place of backups.
    async fn check_place(&self, place: &BackupPlace, writes: bool) -> Result<(), JobError>;
}

#[derive(Clone)]
pub struct VolumeRelay {
    dial: DialKubelet,
    place: BackupPlace,
    limits: CopyLimits,
    host: Arc<dyn RelayHost>,
    /// By node. Its backups take turns, to bound its memory.
    turns: Arc<Mutex<HashMap<String, Arc<Mutex<()>>>>>,
}

fn failed(error: FileError) -> JobError {
    match error {
        FileError::Unavailable(message) => JobError::Interrupted(message),
        other => JobError::Failed(other.to_string()),
    }
}

async fn on_job_thread<T: Send + 'static>(
    work: impl Future<Output = Result<T, JobError>> + Send + 'static,
) -> Result<T, JobError> {
    job_thread::run(work).await.map_err(|error| JobError::Failed(format!("the server cannot run the job: {error}")))?
}

#[async_trait]
impl JobTransport for VolumeRelay {
    async fn run(&self, dispatch: JobDispatch, progress: watch::Sender<Progress>) -> Result<JobOutcome, JobError> {
        let mut turn = None;
        if matches!(dispatch.files, FileRoute::Backups) {
            let writes = matches!(dispatch.task, Task::Save(_));
            self.host.check_place(&self.place, writes).await?;
            if writes {
                progress.send_replace(Progress {
                    activity: "waiting for another backup".to_owned(),
                    done: 0,
                    total: 0,
                });
                turn = Some(self.turn_on(&dispatch.node).await);
            }
        }

        let relay = self.clone();
        on_job_thread(async move {
            let mut access = BackupAccess::new(relay.shelf());
            let outcome = relay.serve_job(dispatch, &mut access, turn, progress).await;
            access.close().await;
            outcome
        })
        .await
    }

    async fn renew_passwords(&self, keys: &Secret) -> Result<(), JobError> {
        if matches!(self.place, BackupPlace::Directory(_)) {
            return Ok(());
        }

        let shelf = self.shelf();
        let keys = keys.clone();
        on_job_thread(async move { shelf.renew_passwords(&keys).await.map_err(failed) }).await
    }
}

#[async_trait]
impl BackupReader for VolumeRelay {
    async fn list(&self, claims: &[ObjectKey], keys: &Secret) -> Result<BackupListing, JobError> {
        self.host.check_place(&self.place, false).await?;

        let shelf = self.shelf();
        let claims = claims.to_vec();
        let keys = keys.clone();
        let interrupted = |error: FileError| JobError::Interrupted(error.to_string());
        on_job_thread(async move { shelf.listing(&claims, &keys).await.map_err(interrupted) }).await
    }
}

#[async_trait]
impl RepositoryUpkeep for VolumeRelay {
    async fn save_objects(&self, repository: KeyedRepository, objects: PackedObjects) -> Result<String, JobError> {
        let shelf = self.writable_shelf().await?;
        on_job_thread(async move { shelf.save_objects(&repository, &objects).await.map_err(failed) }).await
    }

    async fn find_objects(
        &self,
        repository: KeyedRepository,
        recorded: Option<String>,
    ) -> Result<Option<String>, JobError> {
        let shelf = self.writable_shelf().await?;
        on_job_thread(async move { shelf.find_objects(&repository, recorded).await.map_err(failed) }).await
    }

    async fn mark_objects_changed(&self, repository: KeyedRepository, id: String) -> Result<(), JobError> {
        let shelf = self.writable_shelf().await?;
        on_job_thread(async move { shelf.mark_objects_changed(&repository, &id).await.map_err(failed) }).await
    }

    async fn sweep_objects(&self, repository: KeyedRepository, recorded: Option<String>) -> Result<(), JobError> {
        let shelf = self.writable_shelf().await?;
        on_job_thread(async move { shelf.sweep_objects(&repository, recorded.as_deref()).await.map_err(failed) }).await
    }

    async fn free_room(
        &self,
        repository: KeyedRepository,
        retention: Retention,
        last: Timestamp,
    ) -> Result<u64, JobError> {
        let shelf = self.writable_shelf().await?;
        on_job_thread(async move { shelf.free_room(&repository, retention, last).await.map_err(failed) }).await
    }
}

impl VolumeRelay {
    /// Nobody else may use the bucket's client, because its connections belong to the runtime that opened them.
    pub fn new(dial: DialKubelet, place: BackupPlace, limits: CopyLimits, host: Arc<dyn RelayHost>) -> Self {
        Self { dial, place, limits, host, turns: Arc::default() }
    }

    fn shelf(&self) -> BackupShelf {
        BackupShelf { place: self.place.clone(), timeline: self.host.timeline() }
    }

    async fn writable_shelf(&self) -> Result<BackupShelf, JobError> {
        self.host.check_place(&self.place, true).await.map(|()| self.shelf())
    }

    async fn turn_on(&self, node: &str) -> OwnedMutexGuard<()> {
        let mut turns = self.turns.lock().await;
        turns.retain(|_, turn| Arc::strong_count(turn) > 1);
        let turn = turns.entry(node.to_owned()).or_default().clone();
        drop(turns);
        turn.lock_owned().await
    }

    async fn serve_job(
        &self,
        JobDispatch { node, mut task, files }: JobDispatch,
        access: &mut BackupAccess,
        mut turn: Option<OwnedMutexGuard<()>>,
        progress: watch::Sender<Progress>,
    ) -> Result<JobOutcome, JobError> {
        let job = |task| Job { task, limits: self.limits, cluster: self.host.timeline().id, now: Timestamp::now() };
        let mut second = None;
        match files {
            FileRoute::Node(node, served) => {
                second = Some(JobConnection::start(&self.dial, &node, job(Task::Serve(served))).await?);
            }
            FileRoute::Backups => access.open(&mut task).await.map_err(failed)?,
            FileRoute::None => {}
        }

        let mut connection = JobConnection::start(&self.dial, &node, job(task)).await?;
        let outcome = loop {
            match connection.receive().await? {
                JobMessage::Done(outcome) => break outcome.map_err(|message| connection.failed(message))?,
                JobMessage::Progress(report) => drop(progress.send_replace(report)),
                // A hook may take an hour.
                JobMessage::Ping if progress.borrow().activity == RUNNING_HOOKS => drop(turn.take()),
                JobMessage::File(request) => {
                    let reply = match &mut second {
                        Some(second) => ask(second, request).await?,
                        None => access.answer(request).await,
                    };
                    if let Err(error @ FileError::Unavailable(_)) = reply {
                        return Err(failed(error));
                    }
                    connection.send(JobMessage::FileReply(reply)).await?;
                }
                _ => {}
            }
        };

        access.store_proven_passwords().await.map_err(failed)?;
        Ok(outcome)
    }
}

/// Passes a request to the node that serves the repositories. Its failure ends the job, and names that node.
async fn ask(connection: &mut JobConnection, request: FileRequest) -> Result<FileResult, JobError> {
    // The node may have said why it has hung up.
    let sent = connection.send(JobMessage::File(request)).await;
    loop {
        match connection.receive().await? {
            // The worker then removes what it has sent.
            JobMessage::FileReply(Err(FileError::Failed(message))) if message.contains(NO_SPACE) => {
                return sent
                    .map(|()| Err(FileError::Failed(format!("cannot write to {}", connection.failed(message)))));
            }
            JobMessage::FileReply(Err(FileError::Failed(message))) | JobMessage::Done(Err(message)) => {
                return Err(connection.failed(message));
            }
            JobMessage::FileReply(mut reply) => {
                if let Ok(FileReply { disk: Some(disk), .. }) = &mut reply {
                    disk.node = Some(connection.node.clone());
                }
                return sent.map(|()| reply);
            }
            _ => {}
        }
    }
}
