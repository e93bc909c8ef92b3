//! A directory on a disk or a share, which takes the place of a bucket.

use backup::disk::{self, SnapshotDisk};
use component_base::task::spawn_blocking;

use crate::{DiskAddress, Error};

/// Keeps a bucket from taking an empty mount point for its directory.
#[derive(Clone)]
pub(crate) struct MountGuard {
    pub address: DiskAddress,
    /// Only on a server that makes the backups. It remembers which file system the directory was on.
    pub own: Option<SnapshotDisk>,
}

impl MountGuard {
    /// Runs on a thread, because a share may hang.
    pub async fn check(&self) -> Result<(), Error> {
        let guard = self.clone();
        spawn_blocking(move || guard.check_now()).await?
    }

    /// Only a setup starts a directory, so one without a trace of backups is not mounted.
    fn check_now(&self) -> Result<(), Error> {
        let is_known = self.own.as_ref().map(SnapshotDisk::is_known).transpose()? == Some(true);
        if !is_known && !disk::has_backups(&self.address.directory) {
            return Err(Error::NotMounted(self.address.clone()));
        }
        match self.own.as_ref().map(SnapshotDisk::prepare) {
            Some(Err(backup::Error::NotMounted(_))) => Err(Error::NotMounted(self.address.clone())),
            outcome => Ok(outcome.unwrap_or(Ok(()))?),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use std::path::Path;

    use super::*;
    use crate::Bucket;

    fn bucket_in(directory: &Path) -> Bucket {
        let address = DiskAddress { server: Some("one".to_owned()), directory: directory.to_owned() };
        assert_eq!(DiskAddress::parse(&format!("{address}/")).as_ref(), Some(&address));
        Bucket::on_disk(address, Duration::from_secs(60)).unwrap()
    }

    #[tokio::test]
    async fn a_mount_point_is_neither_read_nor_written() {
        let root = tempfile::tempdir().unwrap();
        let [usb, away] = ["My Disk (100%) #ü", "away"].map(|name| root.path().join(name));
        let bucket = bucket_in(&usb);
        assert!(matches!(bucket.put("a", b"1").await, Err(Error::NotMounted(_))) && !usb.exists());

        SnapshotDisk::new(&usb, root.path()).mark().unwrap();
        bucket.put("log/a", b"1").await.unwrap();
        assert_eq!(fs::read(bucket.location("log/a")).unwrap(), b"1");
        assert_eq!(bucket.list_below("log").await.unwrap()[0].name, "log/a");

        fs::rename(&usb, &away).unwrap();
        for outcome in [bucket.put_empty("b").await, bucket.list().await.map(drop), bucket.delete("log/a").await] {
            assert!(outcome.is_err_and(|error| error.is_temporary() && error.to_string().contains("is not mounted")));
        }
        assert!(!usb.exists());
        assert_eq!(bucket_in(&away).get("log/a").await.unwrap(), "1");
    }

    #[tokio::test]
    async fn a_range_of_names_is_whole_although_a_directory_has_no_order() {
        let root = tempfile::tempdir().unwrap();
        SnapshotDisk::new(root.path(), root.path()).mark().unwrap();
        let bucket = bucket_in(root.path());
        for number in [15, 38, 11, 39, 13, 37, 12, 36, 14, 35] {
            bucket.put_empty(&format!("log/{number}")).await.unwrap();
        }

        let found = bucket.list_between("log", &("11".to_owned().."15".to_owned())).await.unwrap();
        assert_eq!(Vec::from_iter(found.iter().map(|object| &*object.name)), ["log/12", "log/13", "log/14"]);
    }
}
