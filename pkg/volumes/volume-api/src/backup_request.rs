//! Requests for a backup now, in the record of a volume.

use crate::record::VolumeRecord;

/// It ends the request's ID, because an earlier server would drop a new field. Such a server keeps the backup.
const EXPIRING: &str = "-expiring";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupLifetime {
    UntilDeleted,
    /// The backup counts as a scheduled one.
    ByRetention,
}

impl VolumeRecord {
    /// The new request replaces an open one, and so takes over its wish for a backup that stays.
    pub fn request_backup(&mut self, id: &str, lifetime: BackupLifetime) {
        let stays = lifetime == BackupLifetime::UntilDeleted || self.wants_lasting_backup();
        self.backup_request = Some(if stays { id.to_owned() } else { format!("{id}{EXPIRING}") });
    }

    pub fn open_backup_request(&self) -> Option<&String> {
        self.backup_request.as_ref().filter(|request| Some(*request) != self.backup.served.as_ref())
    }

    pub fn wants_lasting_backup(&self) -> bool {
        self.open_backup_request().is_some_and(|request| !request.ends_with(EXPIRING))
    }
}

#[cfg(test)]
mod tests {
    use super::BackupLifetime::{ByRetention, UntilDeleted};
    use super::*;

    #[test]
    fn a_backup_expires_only_if_all_its_requests_allow_that() {
        for (first, second, stays) in
            [(ByRetention, ByRetention, false), (UntilDeleted, ByRetention, true), (ByRetention, UntilDeleted, true)]
        {
            let mut record = VolumeRecord::default();
            record.request_backup("1", first);
            record.request_backup("2", second);
            assert!(record.open_backup_request().is_some());
            assert_eq!(record.wants_lasting_backup(), stays, "{first:?}, then {second:?}");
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
