//! Starts a job on its node, and answers its requests for files.

use std::sync::Arc;

use async_trait::async_trait;
use tokio::sync::watch;
use tokio_rustls::TlsConnector;
use volume_api::files::{FileError, FileRequest, FileResult};
use volume_api::job::{
    CopyLimits, FileRoute, Job, JobDispatch, JobError, JobOutcome, JobTransport, Progress, SaveTask, Task, UnpackTask,
};
use volume_api::job_thread;
use volume_api::wire::JobMessage;

use crate::connection::JobConnection;
use crate::place::{BackupPlace, from_bucket};

#[derive(Clone)]
pub struct VolumeRelay {
    tls: TlsConnector,
    place: Arc<BackupPlace>,
    limits: CopyLimits,
}

impl VolumeRelay {
    /// `tls` has the server's certificate for kubelets. Nobody else may use the bucket's client, because its connections
    /// belong to the runtime that opened them.
    pub fn new(mut tls: rustls::ClientConfig, place: BackupPlace, limits: CopyLimits) -> Self {
        // Upgrades need HTTP/1.1.
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];
        Self { tls: Arc::new(tls).into(), place: Arc::new(place), limits }
    }
}

#[async_trait]
impl JobTransport for VolumeRelay {
    async fn run(&self, dispatch: JobDispatch, progress: watch::Sender<Progress>) -> Result<JobOutcome, JobError> {
        let relay = self.clone();
        let outcome = job_thread::run(async move { relay.serve_job(dispatch, progress).await }).await;
        outcome.map_err(|error| JobError::Failed(format!("the server cannot run the job: {error}")))?
    }
}

/// Whether a task may make a request of the backups.
fn may_reach(task: &Task, request: &FileRequest) -> bool {
    match task {
        Task::Save(task) => task.volumes.iter().any(|volume| volume.repository == request.repository),
        Task::Unpack(UnpackTask { backup: Some((name, _)), .. }) => {
            *name == request.repository && !request.changes_something()
        }
        _ => false,
    }
}

impl VolumeRelay {
    async fn serve_job(
        &self,
        dispatch: JobDispatch,
        progress: watch::Sender<Progress>,
    ) -> Result<JobOutcome, JobError> {
        let JobDispatch { node, task, files } = dispatch;
        let job = |task| Job { task, limits: self.limits };
        let mut second = match &files {
            FileRoute::Node(node, served) => {
                Some(JobConnection::start(&self.tls, node, job(Task::Serve(served.clone()))).await?)
            }
            FileRoute::None | FileRoute::Backups => None,
        };
        let reaches_backups = matches!(files, FileRoute::Backups);
        let backup = if let (Task::Save(save), true) = (&task, reaches_backups) { Some(save) } else { None };
        self.store_passwords(backup, false).await?;
        let mut connection = JobConnection::start(&self.tls, &node, job(task.clone())).await?;
        let outcome = loop {
            match connection.receive().await? {
                JobMessage::Done(outcome) => break outcome.map_err(|message| connection.failed(message))?,
                JobMessage::Progress(report) => drop(progress.send_replace(report)),
                JobMessage::File(request) => {
                    let reply = match &mut second {
                        Some(second) => ask(second, request).await?,
                        None if reaches_backups && may_reach(&task, &request) => self.place.request(request).await,
                        None => Err(FileError::Failed("the job may not use this repository".to_owned())),
                    };
                    connection.send(JobMessage::FileReply(reply)).await?;
                }
                _ => {}
            }
        };
        self.store_passwords(backup, true).await?;
        Ok(outcome)
    }

    /// Before a backup, only a missing password is stored, because the cluster's may be wrong. After it, the password is
    /// proven, and the recipients may have changed.
    async fn store_passwords(&self, backup: Option<&SaveTask>, are_proven: bool) -> Result<(), JobError> {
        let (Some(backup), BackupPlace::Bucket(folder)) = (backup, &*self.place) else { return Ok(()) };
        let failed = |error| JobError::Failed(from_bucket(error).to_string());
        for volume in &backup.volumes {
            if are_proven || !folder.has_password(&volume.repository).await.map_err(failed)? {
                folder.put_password(&volume.repository, &volume.password.0).await.map_err(failed)?;
            }
        }
        Ok(())
    }
}

/// Passes a request to the node that serves the repositories. Its failure ends the job, and names that node.
async fn ask(connection: &mut JobConnection, request: FileRequest) -> Result<FileResult, JobError> {
    // The node may have said why it has hung up.
    let sent = connection.send(JobMessage::File(request)).await;
    loop {
        match connection.receive().await? {
            JobMessage::FileReply(Err(FileError::Failed(message))) | JobMessage::Done(Err(message)) => {
                return Err(connection.failed(message));
            }
            JobMessage::FileReply(reply) => return sent.map(|()| reply),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use volume_api::files::{FileAction, FileKind};
    use volume_api::keys::Password;

    use super::*;

    #[test]
    fn a_restore_only_reads_its_own_repository() {
        let backup = Some(("a_b_c".to_owned(), Password::of_nodes()));
        let unpack = UnpackTask {
            location: Default::default(),
            backup,
            time: Default::default(),
            verifies: false,
            is_urgent: false,
        };
        let request = |repository: &str, action| {
            let contents = bytes::Bytes::new();
            FileRequest { repository: repository.into(), kind: FileKind::Config, id: String::new(), action, contents }
        };
        let restore = Task::Unpack(unpack);
        assert!(may_reach(&restore, &request("a_b_c", FileAction::Read)));
        assert!(!may_reach(&restore, &request("a_b_d", FileAction::Read)));
        assert!(!may_reach(&restore, &request("a_b_c", FileAction::Remove)));
        assert!(!may_reach(&Task::Inspect(Default::default()), &request("a_b_c", FileAction::Read)));
    }
}
