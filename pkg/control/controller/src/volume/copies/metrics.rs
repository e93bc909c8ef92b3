//! The state of each claim's copies, for alerts. Only the leader has these series.

use std::collections::HashMap;
use std::sync::LazyLock;

use component_base::metrics::register;
use parking_lot::Mutex;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use volume_api::record::{Beginning, CopyState};
use volume_api::report;
use volume_api::volume::LocalVolume;

type ClaimLabels = [(&'static str, String); 2];
/// The end of a name, its help, and its value if the volume has one.
type GaugeRow = (&'static str, &'static str, fn(&LocalVolume) -> Option<i64>);

fn instant(state: &CopyState) -> Option<i64> {
    state.last.as_ref().map(|copy| copy.time.as_second())
}

fn failing(state: &CopyState) -> Option<i64> {
    (*state != CopyState::default()).then(|| state.failure.is_some().into())
}

const ROWS: [GaugeRow; 9] = [
    ("backup_timestamp_seconds", "The instant of the last backup", |it| instant(&it.record.backup)),
    ("backup_failing", "1 if the last backup has failed", |it| failing(&it.record.backup)),
    ("backup_missing", "1 if the volume should have a backup and has none", |it| {
        it.record.backup.is_expected.then(|| report::lacks_backup(it).into())
    }),
    ("backup_deadline_seconds", "The time from which the next backup is overdue", |it| {
        it.record.backup.overdue_at.map(|time| time.as_second())
    }),
    ("data_in_doubt", "1 while the volume's data is missing or doubled, or it began blank beside a backup", |it| {
        (it.record.fault.is_some() || matches!(it.record.beginning, Beginning::Blank { .. })).then_some(1)
    }),
    ("standby_timestamp_seconds", "The instant of the last standby copy", |it| instant(&it.record.standby)),
    ("standby_failing", "1 if the last standby copy has failed", |it| failing(&it.record.standby)),
    ("standby_max_age_seconds", "The age from which the standby copy is too old", |it| {
        Some(it.standby_settings()?.ok()?.age_max().as_secs().cast_signed())
    }),
    ("writes_lost", "1 from a promotion until somebody acknowledges it", |it| {
        it.record.writes_lost.as_ref().map(|_| 1)
    }),
];

static GAUGES: LazyLock<[Family<ClaimLabels, Gauge>; ROWS.len()]> =
    LazyLock::new(|| ROWS.map(|(name, help, _)| register(&format!("coracle_volume_{name}"), help, Family::default())));

/// The labels of each volume that has series. Dropping it removes them.
#[derive(Default)]
pub struct CopyMetrics(Mutex<HashMap<String, ClaimLabels>>);

impl CopyMetrics {
    pub fn show(&self, volume: &LocalVolume) {
        if !volume.is_bound() {
            return self.forget(&volume.name);
        }
        let claim = &volume.claim;
        let labels = [("namespace", claim.namespace.to_string()), ("persistentvolumeclaim", claim.name.to_string())];
        for (family, (.., value)) in GAUGES.iter().zip(ROWS) {
            match value(volume) {
                Some(value) => drop(family.get_or_create(&labels).set(value)),
                None => drop(family.remove(&labels)),
            }
        }
        self.0.lock().insert(volume.name.clone(), labels);
    }

    pub fn forget(&self, volume: &str) {
        self.0.lock().remove(volume).iter().for_each(remove);
    }
}

fn remove(labels: &ClaimLabels) {
    GAUGES.iter().for_each(|family| _ = family.remove(labels));
}

impl Drop for CopyMetrics {
    fn drop(&mut self) {
        self.0.get_mut().values().for_each(remove);
    }
}
