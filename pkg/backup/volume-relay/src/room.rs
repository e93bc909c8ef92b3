//! Deletes backups and frees their room at once: for a person, and after a backup that has found no room.

use component_base::task::spawn_blocking;
use futures::future::BoxFuture;
use jiff::Timestamp;
use volume_api::catalogue::KeyedRepository;
use volume_api::files::FileError;
use volume_api::keys;
use volume_api::retention::Retention;
use volume_api::timelines::{DatedBackup, TimelineView};
use volume_copy::{Error, ExclusiveRepository, StoredCopy};

use crate::place::from_repository;
use crate::shelf::BackupShelf;

/// The instants of the backups that have expired as of the backup of `last`. Later ones are from attempts that have failed
/// after their commit, and must push out no other.
fn expired(copies: &[StoredCopy], retention: Retention, timelines: &TimelineView, last: Timestamp) -> Vec<Timestamp> {
    let Some(end) = copies.iter().position(|copy| copy.backup.time == last) else { return Vec::new() };
    // Somebody has made a snapshot without a description with restic.
    let ours = copies[..=end].iter().filter(|copy| !copy.description.is_empty());
    let backups: Vec<DatedBackup> = ours.map(|copy| copy.backup.clone()).collect();
    retention.expired(timelines, &backups, last).iter().map(|backup| backup.time).collect()
}

impl BackupShelf {
    /// Runs `work` on a thread. Fails while restic, a backup or a restore uses the repository.
    async fn exclusively<T: Send + 'static>(
        &self,
        repository: &KeyedRepository,
        work: impl FnOnce(ExclusiveRepository) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, FileError> {
        let files = self.place.blocking();
        let name = repository.name.to_string();
        let password = keys::password(&repository.keys, &repository.name);
        let working = spawn_blocking(move || work(ExclusiveRepository::take(files, &name, &password?)?));
        working.await.map_err(|error| FileError::Failed(error.to_string()))?.map_err(from_repository)
    }

    /// Deletes all backups of a volume.
    pub fn delete_all<'a>(&'a self, repository: &'a KeyedRepository) -> BoxFuture<'a, Result<(), FileError>> {
        Box::pin(async move {
            self.exclusively(repository, |_| Ok(())).await?;
            self.place.delete(&repository.name).await
        })
    }

    /// Deletes these backups with their objects, except the objects that the volume's record names.
    /// The inner result has the freed bytes. If it is an error, the backups are gone, but some of their data is not.
    pub fn delete<'a>(
        &'a self,
        repository: &'a KeyedRepository,
        backups: &'a [StoredCopy],
        recorded_objects: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Result<u64, FileError>, FileError>> {
        Box::pin(async move {
            let times: Vec<Timestamp> = backups.iter().map(|copy| copy.backup.time).collect();
            let delete = move |locked: ExclusiveRepository| {
                times.into_iter().try_for_each(|time| locked.delete(time))?;
                Ok((locked.copies()?, locked.prune().map_err(from_repository)))
            };
            let (left, freed) = self.exclusively(repository, delete).await?;
            Ok(self.remove_objects_of(&repository.name, backups, &left, recorded_objects).await.and(freed))
        })
    }

    pub(crate) async fn free_room(
        &self,
        repository: &KeyedRepository,
        retention: Retention,
        last: Timestamp,
    ) -> Result<u64, FileError> {
        let timelines = self.timelines().await?;
        if timelines.is_dropped() {
            return Ok(0);
        }

        let expire = move |locked: ExclusiveRepository| {
            for time in expired(&locked.copies()?.readable, retention, &timelines, last) {
                locked.delete(time)?;
            }
            locked.prune()
        };
        self.exclusively(repository, expire).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_attempts_push_out_no_backup() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let copies = [1, 2, 3, 4, 5].map(|second| StoredCopy {
            id: String::new(),
            backup: DatedBackup { time: at(second), ..DatedBackup::default() },
            method: Default::default(),
            files: 0,
            bytes: 0,
            description: "{}".to_owned(),
        });
        let as_of = |last| expired(&copies, Retention::Newest(2), &TimelineView::default(), at(last));
        assert_eq!([as_of(3), as_of(9)], [vec![at(1)], Vec::new()]);
    }
}
