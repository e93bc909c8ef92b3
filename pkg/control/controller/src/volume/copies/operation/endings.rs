//! The last write of an operation.

use std::time::Duration;

use apimachinery::time::format;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::VolumeNodeAffinity;
use volume_api::operation::{Operation, OperationKind, OperationOutcome, OperationResult};
use volume_api::record::{CopyState, OldDirectory};
use volume_api::volume::LocalVolume;

use super::VolumeChange;
use crate::volume::local::location;

/// How long the original of a move stays.
const ORIGINAL_KEPT: Duration = Duration::from_secs(24 * 3600);

/// A directory that is still to be set aside, and then stays.
pub fn old_directory(volume: &LocalVolume, node: &str, id: String) -> OldDirectory {
    OldDirectory {
        node: node.to_owned(),
        path: location(volume).set_aside(&id),
        id,
        is_set_aside: false,
        remove_at: None,
    }
}

pub fn without_change(operation: Operation, result: OperationResult, message: &str, now: Timestamp) -> VolumeChange {
    let outcome = OperationOutcome { id: operation.id.clone(), time: now, result, message: message.to_owned() };
    Box::new(move |volume| {
        volume.record.operation = None;
        volume.record.outcome = Some(outcome.clone());
        operation.affinity.iter().for_each(|affinity| volume.set_affinity(affinity.clone()));
        if operation.may_be_active && operation.to != volume.node {
            let unused = old_directory(volume, &operation.to, format!("{}-undone", operation.id));
            volume.record.old_directories.push(unused);
        }
    })
}

/// From this write on, pods use the copy.
pub fn arrival(operation: Operation, affinity: VolumeNodeAffinity, now: Timestamp) -> VolumeChange {
    Box::new(move |volume| {
        let to = &operation.to;
        let from = std::mem::replace(&mut volume.node, to.clone());
        volume.set_affinity(affinity.clone());
        let mut old = OldDirectory {
            is_set_aside: operation.has_set_aside,
            ..old_directory(volume, &from, operation.id.clone())
        };
        // An earlier operation may have set the directory aside. It keeps that name, and is reported under it.
        if let Some(id) = volume.record.put_back.take() {
            let earlier = old_directory(volume, &from, id);
            volume.record.old_directories.extend((from != *to).then_some(earlier));
        }
        let record = &mut volume.record;
        let instant = format(operation.time);
        let mut message = match operation.kind {
            OperationKind::Move => {
                old.remove_at = now.checked_add(ORIGINAL_KEPT).ok();
                format!("Moved from {from} to {to}. The original stays in {} for a day", old.path.display())
            }
            OperationKind::Restore { .. } => format!("Restored on {to} from the backup of {instant}"),
            OperationKind::Promote => {
                let lost = record.loss.as_ref().map_or(String::new(), |loss| format!(" at {}", format(loss.since)));
                format!(
                    "Started on {to} from the copy of {instant}. The later writes on {from} are missing. \
                     It was found lost{lost}, and had stopped by {}",
                    format(now)
                )
            }
        };
        if operation.has_set_aside && operation.kind != OperationKind::Move {
            message += &format!(". The replaced data is in {} on {from}", old.path.display());
        }
        if operation.kind == OperationKind::Promote {
            // An earlier loss that nobody has acknowledged stays visible.
            let earlier =
                record.writes_lost.take().map(|text| format!(". Before that: {text:.1000}")).unwrap_or_default();
            record.writes_lost = Some(format!("{message}{earlier}"));
        }
        record.old_directories.extend(Some(old).filter(|old| old.is_set_aside || from != *to));
        record.outcome =
            Some(OperationOutcome { id: operation.id.clone(), time: now, result: OperationResult::Done, message });
        record.operation = None;
        record.loss = None;
        record.directory_born = None;
        record.standby = CopyState::default();
        record.standby_node.take_if(|node| node == to);
        // The cause may have been the old node.
        record.backup.failure.iter_mut().for_each(|failure| failure.count = 1);
    })
}
