//! Finds the data of volumes on this node. The kubelet calls these functions itself, with [`lock_root`] held.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::{fs, io};

use jiff::Timestamp;
use volume_api::inventory::{DataRole, HeldData};
use volume_api::location::{COPIES, SET_ASIDE, STAMPS, VolumeLocation};
use volume_api::stamp::DataStamp;

pub use crate::stamps::lock_root;
use crate::stamps::{DataPlace, StampFile, emptiness, unless_lost};
pub use crate::switch::{create_directory, remove_placeholder};
use crate::unpack::UnpackedState;

/// The length of `pvc-` and a UID.
const NAME_LENGTH: usize = 40;

#[derive(Clone, Debug)]
pub struct FoundData {
    pub held: HeldData,
    /// The node that has put the data there. `None` if that is unknown, or if a person has copied the root since.
    pub node: Option<String>,
}

impl FoundData {
    fn new(location: &VolumeLocation, role: DataRole, file: Option<StampFile>, is_empty: bool) -> Self {
        let node = file.as_ref().filter(|file| !file.is_copied).map(|file| file.node.clone());
        let stamp = file.and_then(|file| file.stamp);
        Self { held: HeldData { location: location.clone(), role, stamp, is_empty, born: None }, node }
    }
}

/// The data of these volumes in one root, and with `with_others` that of all other volumes there.
pub fn list(root: &Path, volumes: &[VolumeLocation], with_others: bool) -> io::Result<Vec<FoundData>> {
    let mut locations = if with_others { discover(root)? } else { BTreeMap::new() };
    for location in volumes {
        locations.insert(location.volume.clone(), location.clone());
    }

    let mut found = Vec::new();
    for location in locations.values() {
        // Without its volume, a hand-written directory is no business of the cluster.
        if !location.is_hand_written() || volumes.contains(location) {
            found.extend(live(location)?);
        }
        found.extend(copy(location)?);
    }
    for name in names(&root.join(SET_ASIDE))? {
        let mut splits = name.rmatch_indices('-');
        if let Some((location, id)) = splits.find_map(|(at, _)| Some((locations.get(&name[..at])?, &name[at + 1..]))) {
            found.extend(set_aside(location, id)?);
        }
    }
    Ok(found)
}

pub fn live(location: &VolumeLocation) -> io::Result<Option<FoundData>> {
    if location.is_hand_written() {
        return Ok(crate::hand_written::held(location).map(|held| FoundData { held, node: None }));
    }

    let place = DataPlace::live(location);
    let Some(is_empty) = emptiness(&place.directory)? else { return Ok(None) };
    Ok(Some(FoundData::new(location, DataRole::Live, place.read()?, is_empty)))
}

fn copy(location: &VolumeLocation) -> io::Result<Option<FoundData>> {
    let file = DataPlace::copy(location).read()?;
    let unpacked = UnpackedState::read(location)?.complete;
    let Some(time) = file.as_ref().map(|file| file.time).or(unpacked) else { return Ok(None) };

    let is_empty = unpacked == Some(time) && emptiness(&location.unpacked())? == Some(true);
    Ok(Some(FoundData::new(location, DataRole::Copy { time }, file, is_empty)))
}

fn set_aside(location: &VolumeLocation, id: &str) -> io::Result<Option<FoundData>> {
    let place = DataPlace::set_aside(location, id);
    let Some(is_empty) = emptiness(&place.directory)? else { return Ok(None) };
    let file = place.read()?;

    let time = match file.as_ref().filter(|file| file.is_set_aside) {
        Some(file) => file.time,
        // A rename sets this time.
        None => Timestamp::from_second(place.directory.metadata()?.ctime()).unwrap_or_default(),
    };
    Ok(Some(FoundData::new(location, DataRole::SetAside { id: id.to_owned(), time }, file, is_empty)))
}

/// Leaves out temporary files, and directories that are being removed.
fn names(directory: &Path) -> io::Result<Vec<String>> {
    let entries = unless_lost(fs::read_dir(directory).and_then(Iterator::collect::<io::Result<Vec<_>>>))?;
    let names = entries.into_iter().flatten().filter_map(|entry| entry.file_name().into_string().ok());
    Ok(names.filter(|name| !name.starts_with('.')).collect())
}

/// The volumes that have left a trace in a root. If no trace names a volume's directory, its own name stands for that.
fn discover(root: &Path) -> io::Result<BTreeMap<String, VolumeLocation>> {
    let mut locations = BTreeMap::new();
    let mut add = |volume: &str, directory: &Path| {
        let location = VolumeLocation { volume: volume.into(), root: root.into(), directory: directory.into() };
        if location.is_valid() {
            locations.entry(volume.to_owned()).or_insert(location);
        }
    };

    for name in names(&root.join(STAMPS))? {
        if let Some(file) = StampFile::read(&root.join(STAMPS).join(name))? {
            add(&file.location.volume, &file.location.directory);
        }
    }
    for name in names(root)? {
        if let Some((volume, _)) = name.split_once('_').filter(|(volume, _)| volume.starts_with("pvc-")) {
            add(volume, name.as_ref());
        }
    }
    for name in [names(&root.join(COPIES))?, names(&root.join(SET_ASIDE))?].concat() {
        if let Some(volume) = name.get(..NAME_LENGTH).filter(|volume| volume.starts_with("pvc-")) {
            add(volume, volume.as_ref());
        }
    }
    Ok(locations)
}

/// Whether the volume has had data here, even if that is gone.
pub fn has_traces(location: &VolumeLocation) -> io::Result<bool> {
    let held = list(&location.root, std::slice::from_ref(location), false)?;
    Ok(!held.is_empty() || DataPlace::live(location).has_file()?)
}

/// The volumes whose stamped directories are at or below this path.
pub fn volumes_in(root: &Path, directory: &Path) -> io::Result<Vec<VolumeLocation>> {
    let mut volumes = Vec::new();
    for location in discover(root)?.into_values().filter(|location| location.directory.starts_with(directory)) {
        if DataPlace::live(&location).read()?.is_some() {
            volumes.push(location);
        }
    }
    Ok(volumes)
}

pub fn write_stamp(location: &VolumeLocation, node: &str, stamp: &DataStamp) -> io::Result<()> {
    DataPlace::live(location).write(&location.path(), node, Some(stamp), Timestamp::now())
}

pub fn forget_stamp(location: &VolumeLocation, role: &DataRole) -> io::Result<()> {
    match role {
        DataRole::Live => DataPlace::live(location).forget(),
        DataRole::Copy { .. } => DataPlace::copy(location).forget(),
        DataRole::SetAside { id, .. } => DataPlace::set_aside(location, id).forget(),
    }
}

#[cfg(test)]
mod tests;
