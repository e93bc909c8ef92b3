//! The upkeep of a directory that has gone back. The record has the finding by now.

use volume_api::job::Task;
use volume_api::stamp::DataStamp;
use volume_api::stamp::timeline::NewerData;
use volume_api::volume::LocalVolume;

use crate::disks;
use crate::effect::Effect;
use crate::facts::ClusterFacts;

/// Empty while the volume waits for a person. The node stops the pods that started before the verdict.
pub fn next(facts: &ClusterFacts, volume: &LocalVolume) -> Vec<Effect> {
    let own = disks::directory_on(facts, volume, &volume.node).and_then(|own| own.stamp.as_ref());
    let (Some(own), Some(newer)) = (own, &volume.record.newer_data) else { return Vec::new() };
    if *newer == NewerData::default() && volume.is_bound() {
        return go_on(volume, own);
    }
    if own.missed_point(None).is_some() {
        return Vec::new();
    }
    vec![restamp(volume, DataStamp { missed: volume.record.reached.clone(), ..own.clone() })]
}

fn restamp(volume: &LocalVolume, stamp: DataStamp) -> Effect {
    Effect::job(volume, &volume.node, Task::Stamp { location: volume.location(), stamp, creates: false })
}

/// The older data is all that is left. The verdict leaves the disk first, or it would return to the record.
fn go_on(volume: &LocalVolume, own: &DataStamp) -> Vec<Effect> {
    let text = format!(
        "The disk of {} has gone back in time, and no copy has the later writes. The PVC goes on with the older data",
        volume.node
    );
    let lifted = Effect::change(volume, |volume| {
        let record = &mut volume.record;
        (record.reached, record.newer_data, record.fault) = (None, None, None);
        record.restored = Some(text.clone());
        record.forget_backup();
    });
    let unmarked = own.missed.is_some().then(|| restamp(volume, DataStamp { missed: None, ..own.clone() }));
    unmarked.into_iter().chain([lifted, Effect::warning(volume, "VolumeRestored", text)]).collect()
}
