//! A node's disk, and the jobs that need nothing else.

use std::collections::BTreeMap;

use jiff::Timestamp;
use volume_api::inventory::{DataRole, HeldData};
use volume_api::job::{JobError, Task};
use volume_api::location::VolumeLocation;
use volume_api::stamp::DataStamp;

/// The application only appends, and no two writes are equal. So older data is a prefix of newer data.
pub type Writes = Vec<u64>;

#[derive(Clone, Debug)]
pub struct Directory {
    pub location: VolumeLocation,
    pub role: DataRole,
    pub stamp: Option<DataStamp>,
    pub writes: Writes,
}

impl Directory {
    pub fn held(&self) -> HeldData {
        let Self { location, role, stamp, writes } = self;
        HeldData {
            location: location.clone(),
            role: role.clone(),
            stamp: stamp.clone(),
            is_empty: writes.is_empty(),
            born: None,
        }
    }
}

#[derive(Clone, Default)]
pub struct Machine {
    pub is_off: bool,
    /// The seconds by which its clock is fast.
    pub skew: i64,
    /// Renames still work.
    pub is_full: bool,
    /// Changes when the kubelet starts.
    pub run: u64,
    pub directories: Vec<Directory>,
    /// By volume and instant.
    pub repositories: BTreeMap<(String, Timestamp), Writes>,
    unpacked: BTreeMap<String, (Timestamp, Writes)>,
    activated: BTreeMap<String, String>,
}

impl Machine {
    fn find(&self, volume: &str, id: Option<&str>) -> Option<usize> {
        let has_role = |role: &DataRole| match role {
            DataRole::Live => id.is_none(),
            DataRole::SetAside { id: own, .. } => id == Some(own),
            DataRole::Copy { .. } => false,
        };
        self.directories.iter().position(|it| it.location.volume == volume && has_role(&it.role))
    }

    pub fn live(&mut self, volume: &str) -> Option<&mut Directory> {
        self.find(volume, None).map(|index| &mut self.directories[index])
    }

    pub fn remove(&mut self, volume: &str, id: Option<&str>) -> Option<Directory> {
        self.find(volume, id).map(|index| self.directories.remove(index))
    }

    pub fn create(&mut self, location: &VolumeLocation, stamp: Option<DataStamp>, writes: Writes) {
        self.directories.push(Directory { location: location.clone(), role: DataRole::Live, stamp, writes });
    }

    pub fn read(&self, volume: &str, id: Option<&str>) -> Result<Writes, JobError> {
        let index = self.find(volume, id).ok_or(JobError::Failed("no directory".into()))?;
        Ok(self.directories[index].writes.clone())
    }

    pub fn stamp_of(&self, volume: &str, id: Option<&str>) -> Option<&DataStamp> {
        self.directories[self.find(volume, id)?].stamp.as_ref()
    }

    fn set_aside(&mut self, volume: &str, id: &str, time: Timestamp) {
        if let Some(directory) = self.live(volume) {
            directory.role = DataRole::SetAside { id: id.to_owned(), time };
        }
    }

    fn forget_copy(&mut self, volume: &str) {
        self.directories.retain(|it| it.location.volume != volume || !matches!(it.role, DataRole::Copy { .. }));
    }

    pub fn unpack(&mut self, location: &VolumeLocation, time: Timestamp, writes: Writes, stamp: Option<DataStamp>) {
        self.unpacked.insert(location.volume.clone(), (time, writes.clone()));
        if stamp.is_some() {
            self.forget_copy(&location.volume);
            self.directories.push(Directory {
                location: location.clone(),
                role: DataRole::Copy { time },
                stamp,
                writes,
            });
        }
    }

    /// Keeps these instants of a repository, and that of the stamped copy.
    pub fn prune(&mut self, volume: &str, keep: &[Timestamp]) {
        let is_stamped =
            |time| self.directories.iter().any(|it| it.location.volume == volume && it.role == DataRole::Copy { time });
        self.repositories.retain(|(name, time), _| name != volume || keep.contains(time) || is_stamped(*time));
    }

    /// Returns the job's answer.
    pub fn run(&mut self, task: &Task, now: Timestamp) -> Result<bool, JobError> {
        let volume = &task.locations()[0].volume;
        match task {
            Task::SetAside { id, .. } => {
                if self.find(volume, Some(id)).is_none() {
                    self.set_aside(volume, id, now);
                }
                return Ok(self.find(volume, Some(id)).is_some());
            }
            Task::PutBack { id, .. } => {
                if let Some(index) = self.find(volume, Some(id)) {
                    self.set_aside(volume, &format!("{id}-undone"), now);
                    self.directories[index].role = DataRole::Live;
                }
            }
            Task::Stamp { location, stamp, creates } => match self.live(volume) {
                Some(directory) => {
                    directory.stamp = Some(directory.stamp.as_ref().map_or(stamp.clone(), |it| stamp.following(it)));
                }
                None if *creates => self.create(location, Some(stamp.clone()), Vec::new()),
                None => return Err(JobError::Failed("no directory".into())),
            },
            Task::Activate { location, id, time, stamp } => match self.unpacked.remove(volume) {
                Some((unpacked, writes)) if unpacked == *time => {
                    self.activated.insert(volume.clone(), id.clone());
                    self.set_aside(volume, id, now);
                    self.create(location, stamp.clone(), writes);
                }
                _ if self.activated.get(volume) == Some(id) && self.live(volume).is_some() => {}
                _ => return Err(JobError::Failed("no copy".into())),
            },
            Task::RemoveCopies(_) => {
                self.forget_copy(volume);
                self.prune(volume, &[]);
                self.unpacked.remove(volume);
            }
            Task::RemoveSetAside { id, .. } => drop(self.remove(volume, Some(id))),
            other => panic!("{other:?} needs more than a disk"),
        }
        Ok(true)
    }
}
