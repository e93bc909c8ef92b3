//! The conditions and problems that follow from the comparison of a volume with the disks and with earlier backups.

use apimachinery::time::format;
use client::ObjectKey;
use jiff::Timestamp;

use crate::record::{Beginning, DataFault};
use crate::volume::LocalVolume;

const DATA_IN_DOUBT: &str = "DataInDoubt";
const BACKUP_AVAILABLE: &str = "BackupAvailable";
const RESTORED: &str = "Restored";
const TWO_VERSIONS: &str = "VolumeHasTwoVersions";
/// The types of [`conditions`].
pub const CONDITIONS: [&str; 3] = [DATA_IN_DOUBT, BACKUP_AVAILABLE, RESTORED];

fn arguments(volume: &LocalVolume) -> String {
    format!("-n {} {}", volume.claim.namespace, volume.claim.name)
}

pub fn list_command(claim: &ObjectKey) -> String {
    format!("coracle backup ls -n {} {}", claim.namespace, claim.name)
}

pub fn restore_command(claim: &ObjectKey, id: &str) -> String {
    format!("coracle recover -n {} pvc/{} --version {id}", claim.namespace, claim.name)
}

/// Gives up the recovery of a namespace, and rolls its operations back.
pub fn cancel_command(namespace: &str) -> String {
    format!("coracle recover -n {namespace} --version current")
}

/// The remedy wherever a person has to choose.
pub fn choice(claim: &ObjectKey) -> String {
    format!("`{}` lists its versions, and `{}` takes one", list_command(claim), restore_command(claim, "ID"))
}

fn list<'a>(nodes: impl Iterator<Item = &'a String>) -> String {
    nodes.map(String::as_str).collect::<Vec<_>>().join(" and ")
}

/// The text for volumes of one node whose directories have gone back. `None` if there is none.
pub fn went_back(volumes: &[&LocalVolume]) -> Option<String> {
    let describe = |volume: &&LocalVolume| {
        let newer = volume.record.newer_data.as_ref()?;
        let standby = newer.standby_node.iter().map(|node| format!("its standby copy on {node}"));
        let places: Vec<_> = standby.chain(newer.is_in_backups.then(|| "its backups".to_owned())).collect();
        let places = if places.is_empty() { "its last copy".to_owned() } else { list(places.iter()) };
        Some(format!("{} has two versions: its directory is older than {places}", volume.claim))
    };
    let findings = volumes.iter().map(describe).collect::<Option<Vec<_>>>()?.join("; ");
    let first = volumes.first()?;
    Some(format!(
        "the disk of {node} has gone back in time, so pods wait: {findings}. `coracle recover` takes the newer data. \
         To keep the older data of one PVC, {}",
        choice(&first.claim),
        node = first.node
    ))
}

/// The reason and the text of the record's fault.
pub fn fault(volume: &LocalVolume) -> Option<(&'static str, String)> {
    if let Some(granted) = &volume.record.granted {
        let command = restore_command(&volume.claim, &granted.id);
        return Some((
            "AwaitsRestore",
            format!("it waits for its backup; if no restore is under way, run `{command}`"),
        ));
    }

    if let Some(text) = went_back(&[volume]) {
        return Some((TWO_VERSIONS, text));
    }

    let node = &volume.node;
    Some(match volume.record.fault.as_ref()? {
        DataFault::Missing => {
            ("VolumeMissing", format!("its data is missing on {node}; `coracle recover` takes its newest copy"))
        }
        DataFault::Doubled(rivals) => {
            let nodes = list([node].into_iter().chain(rivals.iter().filter(|rival| *rival != node)));
            let text = format!("it has two versions, in {} on {nodes}; {}", volume.path, choice(&volume.claim));
            (TWO_VERSIONS, text)
        }
    })
}

fn doubt(volume: &LocalVolume) -> Option<(&'static str, String)> {
    let record = &volume.record;
    if record.beginning == Beginning::AwaitsRestore {
        let text = format!(
            "it waits for its backup; see `kubectl get volumeoperations -n {}`, or start it empty with `coracle volume acknowledge {}`",
            volume.claim.namespace,
            arguments(volume)
        );
        return Some(("AwaitsRestore", text));
    }
    if record.fault.is_some() || record.unheard.is_empty() {
        return fault(volume);
    }

    let text = format!(
        "{} may have newer data, and did not report after the cluster's restore; start or delete such nodes, or run \
         `coracle volume acknowledge {}`",
        list(record.unheard.iter()),
        arguments(volume)
    );
    Some(("NodesNotHeard", text))
}

/// The text for a claim that began empty, although an earlier claim of its name has a backup.
///
/// `application` is a name such as `release/wiki`. Its recovery also brings back the objects that fit the data, such as a
/// password. Without it, the text sends the user to the list that has this name.
pub fn earlier_backup(volume: &LocalVolume, application: Option<&str>) -> Option<String> {
    let Beginning::Blank { time, .. } = &volume.record.beginning else { return None };
    let backup =
        if *time == Timestamp::UNIX_EPOCH { "that does not open".to_owned() } else { format!("of {}", format(*time)) };
    let remedy = match application {
        Some(name) => format!("`coracle recover -n {} {name}` brings that data back", volume.claim.namespace),
        None => "`coracle recover` says how to get that data back".to_owned(),
    };
    Some(format!(
        "it began empty, and an earlier PVC of this name has a backup {backup}; {remedy}, and \
         `coracle volume acknowledge {}` keeps the PVC as it is",
        arguments(volume)
    ))
}

/// The condition of a new claim whose pods do not wait for a busy bucket.
pub fn open_search(volume: &LocalVolume) -> Option<(&'static str, &'static str, String)> {
    let record = &volume.record;
    let is_open = record.beginning == Beginning::Unchecked && (record.backup.is_expected || record.is_excluded);
    let text = "it began empty, and the search for backups of an earlier PVC of this name has not ended";
    is_open.then(|| (BACKUP_AVAILABLE, "Searching", text.to_owned()))
}

/// The type, the reason and the message of each condition that is true.
pub fn conditions(volume: &LocalVolume) -> Vec<(&'static str, &'static str, String)> {
    let doubt = doubt(volume).map(|(reason, text)| (DATA_IN_DOUBT, reason, text));
    let earlier = earlier_backup(volume, None).map(|text| (BACKUP_AVAILABLE, "BeganEmpty", text));
    let restored = volume.record.restored.clone().map(|text| (RESTORED, "DataReplaced", text));
    [doubt, earlier, restored].into_iter().flatten().collect()
}

pub fn problems(volume: &LocalVolume) -> Vec<String> {
    doubt(volume).into_iter().map(|(_, text)| text).collect()
}
