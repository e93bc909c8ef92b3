//! Keeps the [`volume_api::stamp::timeline`] of a directory while it gives a backup or a standby copy, or moves.

use std::io;

use jiff::Timestamp;
use volume_api::job::{BackupPolicy, SavePurpose, VolumeToSave};
use volume_api::location::VolumeLocation;
use volume_api::stamp::DataStamp;
use volume_api::stamp::timeline::{Timeline, TimelinePoint};

use crate::error::{AtPath as _, Error, Result};
use crate::repository::{VolumeRepository, dated};
use crate::stamps::{DataPlace, StampFile, lock_root};

/// The caller holds [`lock_root`]. A hand-written volume has no stamp of its own.
fn read_stamp(location: &VolumeLocation) -> io::Result<Option<StampFile>> {
    if location.is_hand_written() { Ok(None) } else { DataPlace::live(location).read() }
}

/// The points of the intact backups that this cluster has made. The controller compares those of its ancestors too.
pub(crate) fn points_of_backups(repository: &VolumeRepository, policy: &BackupPolicy) -> Result<Vec<TimelinePoint>> {
    let mut points = Vec::new();
    for snapshot in repository.snapshots()? {
        if dated(&snapshot).is_intact_in(&policy.timelines.own) {
            points.extend(snapshot.description.as_deref().and_then(TimelinePoint::read));
        }
    }
    Ok(points)
}

/// Fails if the directory has gone back, because its copy would replace newer data or push it out.
pub(crate) fn require_newest(volume: &VolumeToSave, purpose: &SavePurpose, backups: &[TimelinePoint]) -> Result<()> {
    let location = &volume.location;
    let stamp = match purpose {
        SavePurpose::Move { set_aside } => stamp_for_move(location, set_aside.as_deref()),
        SavePurpose::Backup { .. } | SavePurpose::Standby => {
            let file = lock_root(&location.root).and_then(|_root| read_stamp(location));
            file.at("read the stamp of", &location.path())?.and_then(|file| file.stamp)
        }
    };

    let has_gone_back = stamp.is_some_and(|stamp| volume.has_gone_back(purpose, &stamp, backups));
    if has_gone_back { Err(Error::WentBack(location.path())) } else { Ok(()) }
}

/// People move volumes away from failing disks, so a stamp that cannot be read must not fail the move.
fn stamp_for_move(location: &VolumeLocation, set_aside: Option<&str>) -> Option<DataStamp> {
    let _root = lock_root(&location.root).ok()?;
    let file = set_aside.map_or_else(|| read_stamp(location), |id| DataPlace::set_aside(location, id).read());
    file.ok()??.stamp
}

/// The timeline of a directory that is set aside, for its successor.
pub(crate) fn handed_on(location: &VolumeLocation, id: &str) -> Timeline {
    stamp_for_move(location, Some(id)).map(|stamp| stamp.handed_on()).unwrap_or_default()
}

/// Notes a copy on the directory's disk, and returns its point. That must be durable before the copy is committed.
pub(crate) fn advance(location: &VolumeLocation, time: Timestamp) -> io::Result<Option<TimelinePoint>> {
    let _root = lock_root(&location.root)?;
    let Some(StampFile { stamp: Some(mut stamp), node, .. }) = read_stamp(location)? else { return Ok(None) };

    let position = stamp.timeline.advance(time);
    DataPlace::live(location).write(&location.path(), &node, Some(&stamp), Timestamp::now())?;
    Ok(Some(TimelinePoint { version: stamp.version, position }))
}
