//! Compares a volume's directory with its backups and standby copies whenever its node has started. The upkeep cannot do
//! that, because a bucket can be slow.

use std::time::Duration;

use client::EventType::Warning;
use volume_api::data_report;
use volume_plan::Effect;
use volume_plan::disks::timelines;

use super::VolumeCopyController;
use super::jobs::StepError;
use crate::skeleton::{Error, SyncResult};

/// The deletion of a backup brings no event, and may leave the older data as the only data.
const RECHECK: Duration = Duration::from_secs(60);

impl VolumeCopyController {
    pub(super) async fn sync_comparison(&self, name: &str) -> SyncResult {
        let Some(volume) = self.live(name).await? else { return Ok(None) };
        let mut facts = self.facts_of(vec![volume.clone()]).await?;
        // The node's next report brings another sync.
        if !timelines::needs_comparison(&facts, &volume) || self.surveys.is_silent(&volume.node) {
            return Ok(None);
        }

        // The backups come first, so that the report of the directory is at least as new as they are.
        if volume.record.backup.is_expected {
            match self.add_backups(&mut facts, std::slice::from_ref(&volume.claim)).await {
                Err(StepError::Api(error)) => return Err(error),
                Err(StepError::Job(error)) => facts.backups.unreadable.push((volume.repository(), error.to_string())),
                Ok(()) | Err(StepError::Outdated) => {}
            }
        }
        self.add_reports(&mut facts, false).await?;

        let compared = timelines::compare(&facts, &volume).ok_or(Error::Wait("a node or the bucket has to answer"))?;
        let again = timelines::needs_comparison(&facts, &compared).then_some(RECHECK);
        let news = data_report::fault(&compared).filter(|_| compared.record.fault != volume.record.fault);
        if compared != volume {
            self.apply(Effect::WriteVolume(Box::new(compared))).await?;
        }
        if let Some((reason, text)) = news {
            self.tell(&volume, Warning, reason, &text);
        }
        Ok(again)
    }
}
