//! Requests for a backup now, in the record of a volume.

use crate::record::VolumeRecord;

/// These end the request's ID, because an earlier server would drop a new field. Such a server keeps the backup.
const EXPIRING: &str = "-expiring";
const BEFORE_RESTORE: &str = "-before-restore";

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
    /// The new request replaces an open one, and so takes over its lifetime if that is longer.
    pub fn request_backup(&mut self, id: &str, lifetime: BackupLifetime) {
        let ending = match lifetime.max(self.requested_lifetime().unwrap_or(lifetime)) {
            BackupLifetime::ByRetention => EXPIRING,
            BackupLifetime::BeforeRestore => BEFORE_RESTORE,
            BackupLifetime::UntilDeleted => "",
        };
        self.backup_request = Some(format!("{id}{ending}"));
    }

    pub fn open_backup_request(&self) -> Option<&String> {
        self.backup_request.as_ref().filter(|request| Some(*request) != self.backup.served.as_ref())
    }

    /// The lifetime that the open request asks for.
    pub fn requested_lifetime(&self) -> Option<BackupLifetime> {
        Some(match self.open_backup_request()? {
            request if request.ends_with(EXPIRING) => BackupLifetime::ByRetention,
            request if request.ends_with(BEFORE_RESTORE) => BackupLifetime::BeforeRestore,
            _ => BackupLifetime::UntilDeleted,
        })
    }

    pub fn wants_lasting_backup(&self) -> bool {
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
            (BeforeRestore, ByRetention, BeforeRestore),
            (UntilDeleted, BeforeRestore, UntilDeleted),
        ] {
            let mut record = VolumeRecord::default();
            record.request_backup("1", first);
            record.request_backup("2", second);
            assert_eq!(record.requested_lifetime(), Some(lifetime), "{first:?}, then {second:?}");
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
