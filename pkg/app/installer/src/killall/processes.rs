//! Finds and ends processes. Only those in our mount namespace match, because containers may run clusters too.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use rustix::process::{Pid, Signal, kill_process};

use crate::entries;

const LOOK_EVERY: Duration = Duration::from_millis(20);

pub struct Process {
    id: i32,
    arguments: Vec<OsString>,
}

fn all_ids() -> anyhow::Result<Vec<i32>> {
    Ok(entries("/proc".as_ref())?.iter().filter_map(|path| path.file_name()?.to_str()?.parse().ok()).collect())
}

/// The state and the parent.
fn status_of(id: i32) -> Option<(char, i32)> {
    let stat = procfs::process::Process::new(id).ok()?.stat().ok()?;
    Some((stat.state, stat.ppid))
}

impl Process {
    pub fn matching(is_wanted: impl Fn(&Self) -> bool) -> anyhow::Result<Vec<i32>> {
        let here = fs::read_link("/proc/self/ns/mnt").context("cannot tell which processes are this machine's")?;
        let read = |id: i32| {
            fs::read_link(format!("/proc/{id}/ns/mnt")).ok().filter(|namespace| *namespace == here)?;
            let line = fs::read(format!("/proc/{id}/cmdline")).ok()?;
            Some(Self {
                id,
                arguments: line.split(|byte| *byte == 0).map(|word| OsStr::from_bytes(word).into()).collect(),
            })
        };
        Ok(all_ids()?.into_iter().filter_map(read).filter(is_wanted).map(|process| process.id).collect())
    }

    pub fn name(&self) -> &str {
        let program = self.arguments.first().map(Path::new).and_then(Path::file_name);
        program.and_then(OsStr::to_str).unwrap_or_default()
    }

    pub fn is_named(&self, name: &str) -> bool {
        self.name() == name
    }

    pub fn has_option(&self, option: &str, value: &Path) -> bool {
        self.arguments.windows(2).any(|pair| pair[0] == option && Path::new(&pair[1]) == value)
    }

    /// The process that passes the clients of Ingresses on after a stop.
    pub fn is_relay(&self) -> bool {
        self.is_named("coracle") && self.arguments.get(1).is_some_and(|command| command == gateway::RELAY_COMMAND)
    }

    /// A server or an agent. An upgrade may have replaced its file.
    pub fn is_node(&self) -> bool {
        let is_coracle = |program: &Path| program.ends_with("coracle") || program.ends_with("coracle (deleted)");
        self.arguments.get(1).is_some_and(|role| role == "server" || role == "agent")
            && fs::read_link(format!("/proc/{}/exe", self.id)).is_ok_and(|program| is_coracle(&program))
    }
}

pub fn with_descendants(tops: Vec<i32>) -> anyhow::Result<Vec<i32>> {
    let parents = Vec::from_iter(all_ids()?.into_iter().filter_map(|id| Some((id, status_of(id)?.1))));
    Ok(below(tops, &parents))
}

/// Parents come first.
fn below(mut found: Vec<i32>, parents: &[(i32, i32)]) -> Vec<i32> {
    let mut next = 0;
    while let Some(&top) = found.get(next) {
        let children = parents.iter().filter(|(id, parent)| *parent == top && !found.contains(id));
        found.extend(Vec::from_iter(children.map(|(id, _)| *id)));
        next += 1;
    }
    found
}

/// Returns whether all have ended in time. A zombie has; its parent must collect it.
pub fn stop(ids: &[i32], signal: Signal, seconds: u64) -> bool {
    for id in ids.iter().filter(|id| **id > 0).filter_map(|id| Pid::from_raw(*id)) {
        let _ = kill_process(id, signal);
    }

    let deadline = Instant::now() + Duration::from_secs(seconds);
    while ids.iter().filter_map(|id| status_of(*id)).any(|(state, _)| state != 'Z' && state != 'X') {
        if Instant::now() > deadline {
            return false;
        }
        std::thread::sleep(LOOK_EVERY);
    }
    true
}

/// Kills those that are left after this time.
pub fn terminate(ids: &[i32], seconds: u64) {
    if !stop(ids, Signal::TERM, seconds) {
        stop(ids, Signal::KILL, 5);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_descendants_follow_a_process() {
        assert_eq!(below(vec![5, 6], &[(9, 7), (7, 5), (6, 5), (5, 1), (8, 1)]), [5, 6, 7, 9]);
    }

    #[test]
    fn the_shim_of_another_containerd_does_not_match() {
        let shim = |socket: &str| Process { id: 0, arguments: ["shim", "-address", socket].map(Into::into).to_vec() };
        let is_ours = |socket| shim(socket).has_option("-address", "/run/coracle/c.sock".as_ref());
        assert_eq!(["/run/coracle//c.sock", "/run/coracle/c.sock2", "/run/c.sock"].map(is_ours), [true, false, false]);
    }
}
