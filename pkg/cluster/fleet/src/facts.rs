//! What a machine reports about itself.

use std::collections::BTreeMap;

use component_base::clock::{Clock as _, SystemClock};
use component_base::release::{Release, TooOld};
use timeline::{Timeline, TimelineId};

use crate::file::Machine;
use crate::places::ServiceSettings;
use crate::{BinaryInfo, Error, carried};

/// The contents of the file that marks a change in progress.
pub(crate) const JOINING: &str = "joining";
pub(crate) const CHANGING: &str = "changing";

/// The IDs in a server's store.
#[derive(Clone, Debug, Default)]
pub struct StoreIds {
    pub member: u64,
    /// A store may know only some of the ancestors, or none.
    pub timeline: Timeline,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct StoreFacts {
    /// `None` if they cannot be read; the server's start then says why.
    pub ids: Option<StoreIds>,
    /// The cluster of the data that this machine has set aside.
    pub replaced: Option<TimelineId>,
    /// The digest of the servers' CA.
    pub authority: String,
    /// It is restored, and has not run since.
    pub is_new_restore: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct MachineFacts {
    /// The role of its service; empty without one.
    pub role: String,
    /// The name of its node.
    pub name: String,
    /// What `uname -m` says.
    pub processor: String,
    pub is_package: bool,
    /// The flags of its service, which override settings.
    pub flags: Vec<String>,
    pub places: ServiceSettings,
    /// The digests of the program on disk, and of the one that is ready.
    pub installed: String,
    pub running: Option<String>,
    /// That of the program on disk, if it has one.
    pub release: Option<Release>,
    /// The directory that has its data, or will get it.
    pub data_dir: String,
    /// The store of a server, unless its join is unfinished.
    pub store: Option<StoreFacts>,
    /// It has joined a cluster as an agent.
    pub has_joined: bool,
    /// The mark of an unfinished change.
    pub pending: Option<String>,
    /// The settings that an earlier run wrote.
    pub settings: String,
    /// The carried files that it lacks, or has with other contents.
    pub changed_files: Vec<String>,
    /// How many seconds its clock is ahead of ours.
    pub clock: i64,
}

impl MachineFacts {
    pub async fn of(machine: &Machine, program: BinaryInfo) -> Result<Self, Error> {
        let places = ServiceSettings::of(machine, program).await?;
        let wanted = machine.setting("data-dir").unwrap_or(&places.data_dir);
        let targets = Vec::from_iter(machine.files.keys().map(String::as_str)).join(" ");
        let text = machine.login.call("facts", &[&places.data_dir, wanted, &targets]).await?;
        let (lines, settings) = text.split_once("\nsettings:\n").unwrap_or((&text, ""));
        let values: BTreeMap<&str, &str> = lines.lines().filter_map(|line| line.split_once('=')).collect();
        let find = |key: &str| values.get(key).map(|value| (*value).to_owned());
        let get = |key: &str| find(key).unwrap_or_default();
        let store = find("store").map(|marker| StoreFacts {
            ids: (program.store_ids)(&marker),
            replaced: (program.store_ids)(&get("replaced")).map(|ids| ids.timeline.id),
            authority: get("authority"),
            is_new_restore: values.contains_key("restored"),
        });
        let changed = machine.files.iter().filter(|(target, contents)| get(target) != carried::digest(contents));
        Ok(Self {
            changed_files: changed.map(|(target, _)| target.clone()).collect(),
            role: get("role"),
            name: machine.setting("node-name").unwrap_or(&places.node_name).to_lowercase(),
            processor: get("processor"),
            is_package: values.contains_key("package"),
            flags: get("flags").split_whitespace().map(str::to_owned).collect(),
            places,
            installed: get("installed"),
            running: find("running"),
            release: Release::parse(&get("version")),
            data_dir: get("data"),
            store,
            has_joined: values.contains_key("joined"),
            pending: find("pending"),
            settings: settings.to_owned(),
            clock: get("time").parse::<i64>().map_or(0, |time| time - SystemClock.wall().as_secs().cast_signed()),
        })
    }

    pub fn check_release(&self) -> Result<(), TooOld> {
        self.release.map_or(Ok(()), |release| release.check("it"))
    }

    pub fn is_joining(&self) -> bool {
        self.pending.as_deref() == Some(JOINING)
    }

    /// Whether it belongs to a cluster, or has a restored one. A service without data does not: it would begin a new cluster.
    pub fn is_member(&self) -> bool {
        let is_joined_agent = self.role == "agent" && self.has_joined;
        self.store.is_some() || ((is_joined_agent || self.running.is_some()) && !self.is_joining())
    }
}
