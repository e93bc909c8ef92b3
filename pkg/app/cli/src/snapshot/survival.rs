//! The part of `coracle backup test` that looks beyond one restore: does the cluster still write here, and will this place
//! outlive it?

use std::net::IpAddr;
use std::path::Path;

use apimachinery::cron::CronSchedule;
use apimachinery::time::format;
use backup::Archive;
use backup_coverage::{BucketEndpoint, InnerBucket};
use cluster_settings::{SettingValue, SettingValues, SettingsRecord};
use config::cluster_wide::RULES;
use config::recovery_file::endpoint;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use offsite::Bucket;

/// The settings of the cluster that a snapshot shows.
pub struct RecordedSettings(Option<SettingValues>);

impl RecordedSettings {
    /// A snapshot may have no record of them.
    pub fn of(archive: &Archive, keys: &pki::SecretKeys) -> Self {
        let record = server::recorded_in(&archive.state, keys.clone()).ok();
        Self(record.filter(|record| *record != SettingsRecord::default()).map(|record| record.values(&RULES)))
    }

    fn text(&self, key: &str) -> Option<String> {
        self.0.as_ref()?.get(key).or(RULES.defaults.get(key)).map(SettingValue::joined)
    }

    /// Says so if the schedule should have brought a backup after this one. `what` begins the sentence.
    pub fn overdue(&self, what: &str, last: Timestamp, now: Timestamp) -> Option<String> {
        let cron = self
            .text("snapshot-schedule-cron")
            .filter(|_| self.text("disable-snapshots").as_deref() != Some("true"))?;
        let schedule = CronSchedule::parse_crontab(&cron, TimeZone::UTC).ok()?;
        let due = backup::age::overdue_in_any_zone(last, |time| schedule.next(time)).filter(|due| *due < now)?;
        let [last, due] = [last, due].map(format);
        Some(format!("{what} is of {last}, and by the schedule \"{cron}\" a newer one was due before {due}"))
    }

    /// A copy of the bucket at another address outlives the cluster, wherever the original is.
    pub async fn inner_bucket(
        &self,
        bucket: &Bucket,
        archive: &Archive,
        keys: &pki::SecretKeys,
    ) -> Option<InnerBucket> {
        let recorded = self.text("etcd-s3-endpoint").map(|text| [("etcd-s3-endpoint".to_owned(), text)].into());
        if recorded.is_none_or(|settings| !bucket.url().contains(endpoint(&settings))) {
            return None;
        }

        let vip = self.text("vip").and_then(|text| text.parse::<IpAddr>().ok());
        let objects_of =
            |group: &str, resource: &str| export::objects_in_group(&archive.state, keys.clone(), group, resource);
        InnerBucket::of(BucketEndpoint::resolve(bucket.url(), None).await?, vip, objects_of)
    }
}

/// The newest snapshot of a directory, also if it is damaged.
pub fn newest_in(directory: &Path) -> anyhow::Result<std::path::PathBuf> {
    let newest = backup::directory::list(directory)?.pop();
    let missing = || anyhow::anyhow!("{} has no snapshot; if it is on a disk, mount that", directory.display());
    Ok(directory.join(newest.ok_or_else(missing)?.name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_schedule_makes_a_backup_overdue() {
        let settings = |key: &str, text: &str| {
            RecordedSettings(Some([(key.to_owned(), SettingValue::new(vec![text.to_owned()]))].into()))
        };
        for (settings, hours, is_overdue) in [
            (settings("etcd-s3", "true"), 17, false),
            (settings("etcd-s3", "true"), 19, true),
            (settings("snapshot-schedule-cron", "0 3 * * 0"), 100, false),
            (settings("disable-snapshots", "true"), 1000, false),
            (RecordedSettings(None), 1000, false),
        ] {
            let last: Timestamp = "2030-02-03T03:00:00Z".parse().unwrap();
            let found = settings.overdue("it", last, last + jiff::SignedDuration::from_hours(hours));
            assert_eq!(found.is_some(), is_overdue, "{hours} hours: {found:?}");
        }
    }
}
