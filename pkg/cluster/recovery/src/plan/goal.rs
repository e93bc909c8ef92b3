//! What an undo wants: an application as it was, and data for its claims.

use apimachinery::meta::ObjectExt as _;
use backup_coverage::{ClusterObjects, Coverage, CoverageGap, GapKind, RunningWorkload};
use import::describe;
use jiff::Timestamp;

use super::application::{Application, anchor};
use super::data::DataWish;
use super::objects::{CLAIM, ObjectSet};
use crate::error::RecoveryError;

pub struct UndoGoal {
    pub application: Application,
    /// The time of its state.
    pub time: Timestamp,
    /// Otherwise only the missing objects return.
    pub sets_back: bool,
    /// For the application's own claims.
    pub data: DataWish,
    /// The original's namespace, if the application is a copy.
    pub copied_from: Option<String>,
}

impl UndoGoal {
    pub fn new(application: Application, time: Timestamp, data: DataWish) -> Self {
        Self { application, time, sets_back: true, data, copied_from: None }
    }

    /// Turns it into a copy, which replaces nothing. Returns notes about the parts that stay with the original.
    pub fn copy_into(
        &mut self,
        namespace: &str,
        live: &ObjectSet,
        is_resumed: bool,
    ) -> Result<Vec<String>, RecoveryError> {
        let (copy, notes) = self.application.copied_into(namespace, live)?;
        let claims = copy.objects.all().map(|(name, _)| name).filter(|name| name.kind == CLAIM);
        let taken = copy.own.iter().chain(claims).find_map(|name| live.get(name)).or_else(|| anchor(live, &copy.name));
        if let (Some(object), false) = (taken, is_resumed) {
            return Err(RecoveryError::Occupied(describe(object)));
        }

        self.copied_from = Some(self.application.namespace().to_owned());
        self.application = copy;
        self.sets_back = false;
        Ok(notes)
    }

    /// The host paths of its workloads. The plan for the data names the claims without a backup.
    pub fn gaps(&self) -> Vec<CoverageGap> {
        let objects = ClusterObjects::of(|_, plural| {
            let all =
                self.application.objects.all().filter(|(name, saved)| name.is_workload() && saved.plural == plural);
            all.map(|(_, saved)| saved.object.clone()).collect()
        });
        Coverage::of(&objects).gaps.into_iter().filter(|gap| gap.kind == GapKind::HostPath).collect()
    }

    /// The workloads that had ready pods.
    pub fn running(&self) -> Vec<RunningWorkload> {
        let all = self.application.objects.all().filter(|(name, _)| name.is_workload());
        all.filter_map(|(name, saved)| {
            let ready = saved.object.i64_at("status/readyReplicas").or(saved.object.i64_at("status/numberReady"));
            name.running(ready?)
        })
        .collect()
    }
}
