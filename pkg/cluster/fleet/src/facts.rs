//! What a machine reports about itself.

use std::collections::BTreeMap;

use component_base::clock::{Clock as _, SystemClock};

use crate::Error;
use crate::file::Machine;

/// The contents of the file that marks a change in progress.
pub(crate) const JOINING: &str = "joining";
pub(crate) const CHANGING: &str = "changing";

#[derive(Clone, Debug, Default)]
pub(crate) struct Facts {
    /// The role of its service; empty without one.
    pub role: String,
    /// The name of its node.
    pub name: String,
    pub is_package: bool,
    /// The flags of its service, which override settings.
    pub flags: Vec<String>,
    /// The digests of the program on disk, and of the one that is ready.
    pub installed: String,
    pub running: Option<String>,
    pub has_store: bool,
    /// The mark of an unfinished change.
    pub pending: Option<String>,
    /// The settings that an earlier run wrote.
    pub settings: String,
    /// How many seconds its clock is ahead of ours.
    pub clock: i64,
}

impl Facts {
    pub async fn of(machine: &Machine) -> Result<Self, Error> {
        let text = machine.login.call("facts", &[machine.setting("data-dir").unwrap_or_default()]).await?;
        let (lines, settings) = text.split_once("settings:\n").unwrap_or((&text, ""));
        let values: BTreeMap<&str, &str> = lines.lines().filter_map(|line| line.split_once('=')).collect();
        let find = |key: &str| values.get(key).map(|value| (*value).to_owned());
        let get = |key: &str| find(key).unwrap_or_default();
        Ok(Self {
            role: get("role"),
            name: machine.setting("node-name").map_or_else(|| get("name"), str::to_owned).to_lowercase(),
            is_package: values.contains_key("package"),
            flags: get("flags").split_whitespace().map(str::to_owned).collect(),
            installed: get("installed"),
            running: find("running"),
            has_store: values.contains_key("store"),
            pending: find("pending"),
            settings: settings.to_owned(),
            clock: get("time").parse::<i64>().map_or(0, |time| time - SystemClock.wall().as_secs().cast_signed()),
        })
    }

    /// Whether it belongs to a cluster, or has a restored one.
    pub fn is_member(&self) -> bool {
        (!self.role.is_empty() || self.has_store) && self.pending.as_deref() != Some(JOINING)
    }
}
