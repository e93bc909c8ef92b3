//! The lock of a job on one repository. The server holds it, so it is renewed while a hook runs, and goes
//! when a node is lost.

use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::time::{Duration, SystemTime};

use tokio::sync::{oneshot, watch};
use volume_api::files::{FileError, FileResult};
use volume_api::keys::Password;
use volume_copy::{LockMode, RepositoryLock};

use crate::place::{BackupPlace, from_repository};

/// A lock that stays becomes stale, so a job's result does not wait long for its removal.
const RELEASE_PATIENCE: Duration = Duration::from_secs(10);

pub(crate) type LockChange = fn(&mut RepositoryLock) -> Result<(), volume_copy::Error>;
type LockOrder = (LockChange, oneshot::Sender<Result<(), volume_copy::Error>>);

/// A thread keeps the lock until this is dropped.
pub(crate) struct HeldLock {
    repository: String,
    orders: SyncSender<LockOrder>,
    /// The time of its lapse, by the clock that others judge it by.
    end: watch::Receiver<SystemTime>,
    released: oneshot::Receiver<()>,
}

fn failed(error: impl ToString) -> FileError {
    FileError::Failed(error.to_string())
}

fn end_of(lock: &RepositoryLock) -> SystemTime {
    SystemTime::now() + lock.time_left()
}

impl HeldLock {
    pub async fn take(
        place: &BackupPlace,
        name: String,
        password: Password,
        timeline: String,
        mode: LockMode,
    ) -> Result<Self, FileError> {
        let files = place.blocking();
        let (orders, received) = mpsc::sync_channel(1);
        let (tell_taken, taken) = oneshot::channel();
        let (tell_released, released) = oneshot::channel();
        let (tell_end, end) = watch::channel(SystemTime::UNIX_EPOCH);
        let repository = name.clone();
        let hold = move || {
            // The job may have ended before it gets these answers.
            match RepositoryLock::take(files, &name, &password, &timeline, mode) {
                Ok(lock) => {
                    tell_end.send_replace(end_of(&lock));
                    let _ = tell_taken.send(Ok(()));
                    keep(lock, &received, &tell_end);
                }
                Err(error) => drop(tell_taken.send(Err(error))),
            }
            drop(tell_released);
        };

        std::thread::Builder::new().name("coracle-lock".to_owned()).spawn(hold).map_err(failed)?;
        taken.await.map_err(failed)?.map_err(from_repository)?;
        Ok(Self { repository, orders, end, released })
    }

    pub async fn change(&self, change: LockChange) -> Result<(), FileError> {
        let (answer, outcome) = oneshot::channel();
        self.orders.try_send((change, answer)).map_err(failed)?;
        outcome.await.map_err(failed)?.map_err(from_repository)
    }

    /// Gives a change of the repository up as soon as the lock has lapsed, also between its retries.
    pub async fn while_held(&self, request: impl Future<Output = FileResult>) -> FileResult {
        let time_left = || self.end.borrow().duration_since(SystemTime::now());
        let lapse = async {
            while let Ok(left) = time_left() {
                tokio::time::sleep(left).await;
            }
        };
        tokio::select! {
            biased;
            () = lapse => Err(failed(volume_copy::Error::LockLapsed(self.repository.clone()))),
            reply = request => reply,
        }
    }

    pub async fn release(self) {
        drop(self.orders);
        let _ = tokio::time::timeout(RELEASE_PATIENCE, self.released).await;
    }
}

fn keep(mut lock: RepositoryLock, orders: &Receiver<LockOrder>, end: &watch::Sender<SystemTime>) {
    loop {
        let (outcome, answer) = match orders.recv_timeout(lock.renewal_interval()) {
            Ok((change, answer)) => (change(&mut lock), Some(answer)),
            // The next change of the repository reports a lapse.
            Err(RecvTimeoutError::Timeout) => (lock.renew(), None),
            Err(RecvTimeoutError::Disconnected) => return,
        };

        end.send_replace(end_of(&lock));
        if let Some(answer) = answer {
            let _ = answer.send(outcome);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn nothing_is_changed_after_a_lapse() {
        let directory = tempfile::tempdir().unwrap();
        let place = BackupPlace::Directory(directory.path().to_owned());
        let taking = HeldLock::take(&place, "a_b_c".into(), Password::of_nodes(), "own".into(), LockMode::Write);
        let mut lock = taking.await.unwrap();
        lock.change(RepositoryLock::make_exclusive).await.unwrap();
        assert!(*lock.end.borrow() < SystemTime::now() + Duration::from_secs(90));
        assert!(lock.while_held(async { Ok(Default::default()) }).await.is_ok());

        lock.end = watch::channel(SystemTime::UNIX_EPOCH).1;
        assert!(lock.while_held(async { Ok(Default::default()) }).await.is_err());
        lock.release().await;
    }
}
