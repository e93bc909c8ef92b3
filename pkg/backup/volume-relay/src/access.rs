//! One job's access to the backups.

use std::collections::HashMap;

use volume_api::files::{FileAction, FileError, FileKind, FileReply, FileRequest, FileResult};
use volume_api::job::{SavePurpose, SaveTask, Task, UnpackTask, VolumeToSave};
use volume_api::keys::Password;
use volume_api::timelines::BackupLabel;
use volume_copy::{LockMode, RepositoryLock};

use crate::locks::HeldLock;
use crate::passwords::store_password;
use crate::place::{BackupPlace, from_bucket};
use crate::shelf::BackupShelf;

pub(crate) struct BackupAccess {
    shelf: BackupShelf,
    /// The job reaches only these repositories.
    locks: HashMap<String, HeldLock>,
    may_write: bool,
    owns_passwords: bool,
    /// The volumes whose password is stored once the backup has proven it, because the recipients may have changed.
    unproven: Vec<VolumeToSave>,
}

impl BackupAccess {
    /// It reaches nothing yet.
    pub fn new(shelf: BackupShelf) -> Self {
        Self { shelf, locks: HashMap::new(), may_write: false, owns_passwords: false, unproven: Vec::new() }
    }

    /// Locks the task's repositories, and tells a backup its timeline.
    pub async fn open(&mut self, task: &mut Task) -> Result<(), FileError> {
        match task {
            Task::Save(task) => self.open_for_backup(task).await,
            Task::Unpack(UnpackTask { backup: Some((name, password)), .. }) => {
                self.lock(name, password, LockMode::Read).await
            }
            _ => Ok(()),
        }
    }

    async fn open_for_backup(&mut self, task: &mut SaveTask) -> Result<(), FileError> {
        let SavePurpose::Backup { policy, .. } = &mut task.purpose else { return Ok(()) };
        policy.timelines = self.shelf.timelines().await?;
        self.may_write = true;
        self.owns_passwords = policy.timelines.owns_passwords(jiff::Timestamp::now());

        for volume in &mut task.volumes {
            let labelled = BackupLabel::attach(&volume.description, &self.shelf.timeline, policy.is_requested);
            volume.description = labelled.map_err(|error| FileError::Failed(error.to_string()))?;
            self.lock(&volume.repository, &volume.password, LockMode::Write).await?;

            let BackupPlace::Bucket(folder) = &self.shelf.place else { continue };
            if !folder.has_password(&volume.repository).await.map_err(from_bucket)? {
                folder.put_password(&volume.repository, &volume.password.0).await.map_err(from_bucket)?;
            } else {
                self.unproven.push(volume.clone());
            }
        }
        Ok(())
    }

    async fn lock(&mut self, name: &str, password: &Password, mode: LockMode) -> Result<(), FileError> {
        let timeline = self.shelf.timeline.id.clone();
        let lock = HeldLock::take(&self.shelf.place, name.to_owned(), password.clone(), timeline, mode).await?;
        self.locks.insert(name.to_owned(), lock);
        Ok(())
    }

    pub async fn answer(&self, request: FileRequest) -> FileResult {
        let refused = || FileError::Failed("the job may not use this repository".to_owned());
        let lock = self.locks.get(&request.repository).ok_or_else(refused)?;
        match (request.kind, request.action) {
            _ if request.changes_something() && !self.may_write => return Err(refused()),
            (FileKind::Lock, FileAction::Write) => {
                return lock.change(RepositoryLock::make_exclusive).await.map(|()| FileReply::default());
            }
            (FileKind::Lock, _) => return Err(refused()),
            (FileKind::Snapshot, FileAction::Write) => lock.change(RepositoryLock::renew).await?,
            _ => {}
        }

        if request.changes_something() {
            return lock.while_held(self.shelf.place.request(request)).await;
        }
        self.shelf.place.request(request).await
    }

    pub async fn store_proven_passwords(&self) -> Result<(), FileError> {
        let BackupPlace::Bucket(folder) = &self.shelf.place else { return Ok(()) };
        for volume in &self.unproven {
            store_password(folder, &volume.repository, &volume.password, self.owns_passwords).await?;
        }
        Ok(())
    }

    pub async fn close(self) {
        for lock in self.locks.into_values() {
            lock.release().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_restore_locks_its_own_repository_and_only_reads_it() {
        let directory = tempfile::tempdir().unwrap();
        let place = BackupPlace::Directory(directory.path().to_owned());
        let mut access = BackupAccess::new(BackupShelf { place, timeline: Default::default() });
        let backup = Some(("a_b_c".to_owned(), Password::of_nodes()));
        access.open(&mut Task::Unpack(UnpackTask { backup, ..UnpackTask::default() })).await.unwrap();

        for (name, kind, action, is_allowed) in [
            ("a_b_c", FileKind::Pack, FileAction::List, true),
            ("a_b_d", FileKind::Pack, FileAction::List, false),
            ("a_b_c", FileKind::Config, FileAction::Remove, false),
            ("a_b_c", FileKind::Lock, FileAction::Write, false),
        ] {
            assert_eq!(access.answer(FileRequest::new(name, kind, "", action)).await.is_ok(), is_allowed);
        }

        let locks = || std::fs::read_dir(directory.path().join("a_b_c/locks")).unwrap().count();
        assert_eq!(locks(), 1);
        access.close().await;
        assert_eq!(locks(), 0);
    }
}
