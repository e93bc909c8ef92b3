//! Requests for a backup now, in the record of a volume, and the IDs of backups.

use ring::digest::{SHA256, digest};

use crate::record::VolumeRecord;

/// It ends the ID of a request whose backup counts as a scheduled one.
const EXPIRING: &str = "-expiring";
const BEFORE_RESTORE: &str = "-before-restore";
/// The ID of a backup is as long as the IDs that restic shows.
const ID_BYTES: usize = 4;

/// The ID of the backup that serves a request. It is the same for a new leader, and the requester knows it in advance.
///
/// `request` is the argument of [`VolumeRecord::request_backup`], or what that has stored.
pub fn backup_id(namespace: &str, request: &str) -> String {
    let request = request.trim_end_matches(EXPIRING).trim_end_matches(BEFORE_RESTORE);
    hex::encode(&digest(&SHA256, format!("{namespace}/{request}").as_bytes()).as_ref()[..ID_BYTES])
}

/// The ID of a backup that nobody has requested.
pub fn random_backup_id() -> String {
    hex::encode(rand::random::<[u8; ID_BYTES]>())
}

/// If two requests share a backup, the later variant wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BackupLifetime {
    /// The backup counts as a scheduled one.
    ByRetention,
    /// The backup has the present objects, pushes out no other backup, and expires by itself.
    BeforeRestore,
    UntilDeleted,
}

impl VolumeRecord {
    /// The new request replaces an open one, and so takes over its wish for a backup that stays.
    pub fn request_backup(&mut self, id: &str, lifetime: BackupLifetime) {
        match lifetime {
            BackupLifetime::BeforeRestore => self.request_before_restore = Some(format!("{id}{BEFORE_RESTORE}")),
            BackupLifetime::ByRetention if !self.wants_lasting_backup() => {
                self.backup_request = Some(format!("{id}{EXPIRING}"));
            }
            _ => self.backup_request = Some(id.to_owned()),
        }
    }

    pub fn open_backup_request(&self) -> Option<&String> {
        let mut requests = self.backup_request.iter().chain(&self.request_before_restore);
        requests.find(|request| Some(*request) != self.backup.served.as_ref())
    }

    /// The lifetime that the open request asks for.
    pub fn requested_lifetime(&self) -> Option<BackupLifetime> {
        Some(match self.open_backup_request()? {
            request if self.request_before_restore.as_ref() == Some(request) => BackupLifetime::BeforeRestore,
            request if request.ends_with(EXPIRING) => BackupLifetime::ByRetention,
            _ => BackupLifetime::UntilDeleted,
        })
    }

    /// Removes the request that the last backup has served, or all if the volume gets no backup.
    pub fn end_backup_requests(&mut self, gets_backups: bool) {
        for request in [&mut self.backup_request, &mut self.request_before_restore] {
            if !gets_backups || *request == self.backup.served {
                *request = None;
            }
        }
    }

    fn wants_lasting_backup(&self) -> bool {
        self.requested_lifetime() == Some(BackupLifetime::UntilDeleted)
    }
}

#[cfg(test)]
mod tests {
    use super::BackupLifetime::{BeforeRestore, ByRetention, UntilDeleted};
    use super::*;

    #[test]
    fn a_backup_expires_only_if_all_its_requests_allow_that() {
        for (first, second, lifetime) in [
            (ByRetention, ByRetention, ByRetention),
            (UntilDeleted, ByRetention, UntilDeleted),
            (ByRetention, UntilDeleted, UntilDeleted),
        ] {
            let mut record = VolumeRecord::default();
            record.request_backup("1", first);
            record.request_backup("2", second);
            assert_eq!(record.requested_lifetime(), Some(lifetime), "{first:?}, then {second:?}");
        }
    }

    #[test]
    fn the_requester_knows_the_id_of_its_backup() {
        for lifetime in [ByRetention, BeforeRestore, UntilDeleted] {
            let mut record = VolumeRecord::default();
            record.request_backup("1", lifetime);
            assert_eq!(backup_id("shop", record.open_backup_request().unwrap()), backup_id("shop", "1"));
        }
        assert_ne!(backup_id("shop", "1"), backup_id("wiki", "1"));
    }

    #[test]
    fn a_restore_gets_a_backup_of_its_own() {
        let mut record = VolumeRecord::default();
        record.request_backup("1", BeforeRestore);
        assert_eq!(record.backup_request, None);

        record.request_backup("2", UntilDeleted);
        for lifetime in [Some(UntilDeleted), Some(BeforeRestore), None] {
            assert_eq!(record.requested_lifetime(), lifetime);
            record.backup.served = record.open_backup_request().cloned();
            record.end_backup_requests(true);
        }
    }

    #[test]
    fn a_served_request_keeps_no_later_backup() {
        let mut record = VolumeRecord::default();
        record.request_backup("1", UntilDeleted);
        record.backup.served = Some("1".to_owned());
        assert!(!record.wants_lasting_backup());

        record.request_backup("2", ByRetention);
        assert!(!record.wants_lasting_backup());
    }
}
