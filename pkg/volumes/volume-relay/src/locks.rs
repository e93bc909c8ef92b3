//! The lock of a job on one repository. The server holds it, so it also covers a worker of 0.3.0, is renewed while a hook
//! runs, and goes when a node is lost.

use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::time::Duration;

use tokio::sync::oneshot;
use volume_api::files::FileError;
use volume_api::keys::Password;
use volume_copy::{LockMode, RepositoryLock};

use crate::place::BackupPlace;

/// A lock that stays becomes stale, so a job's result does not wait long for its removal.
const RELEASE_PATIENCE: Duration = Duration::from_secs(10);

pub(crate) type LockChange = fn(&mut RepositoryLock) -> Result<(), volume_copy::Error>;
type LockOrder = (LockChange, oneshot::Sender<Result<(), volume_copy::Error>>);

/// A thread keeps the lock until this is dropped.
pub(crate) struct HeldLock {
    orders: SyncSender<LockOrder>,
    released: oneshot::Receiver<()>,
}

fn failed(error: impl ToString) -> FileError {
    FileError::Failed(error.to_string())
}

impl HeldLock {
    pub async fn take(
        place: &BackupPlace,
        name: String,
        password: Password,
        line: String,
        mode: LockMode,
    ) -> Result<Self, FileError> {
        let files = place.blocking();
        let (orders, received) = mpsc::sync_channel(1);
        let (tell_taken, taken) = oneshot::channel();
        let (tell_released, released) = oneshot::channel();
        let hold = move || {
            // The job may have ended before it gets these answers.
            match RepositoryLock::take(files, &name, &password, &line, mode) {
                Ok(lock) => {
                    let _ = tell_taken.send(Ok(()));
                    keep(lock, &received);
                }
                Err(error) => drop(tell_taken.send(Err(error))),
            }
            drop(tell_released);
        };

        std::thread::Builder::new().name("coracle-lock".to_owned()).spawn(hold).map_err(failed)?;
        taken.await.map_err(failed)?.map_err(failed)?;
        Ok(Self { orders, released })
    }

    pub async fn change(&self, change: LockChange) -> Result<(), FileError> {
        let (answer, outcome) = oneshot::channel();
        self.orders.try_send((change, answer)).map_err(failed)?;
        outcome.await.map_err(failed)?.map_err(failed)
    }

    pub async fn release(self) {
        drop(self.orders);
        let _ = tokio::time::timeout(RELEASE_PATIENCE, self.released).await;
    }
}

fn keep(mut lock: RepositoryLock, orders: &Receiver<LockOrder>) {
    loop {
        match orders.recv_timeout(lock.renewal_interval()) {
            Ok((change, answer)) => drop(answer.send(change(&mut lock))),
            // The renewal before the commit of a backup reports a lapse.
            Err(RecvTimeoutError::Timeout) => drop(lock.renew()),
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}
