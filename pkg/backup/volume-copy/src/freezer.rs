//! Freezes and thaws the cgroups of pods.
//!
//! No pod may stay frozen. A timer thaws after [`LIMIT`], whatever the copy is doing. The worker thaws before it ends. The
//! kubelet thaws when the worker is killed or stopped, and at its next start if both were killed.
//! See <https://docs.kernel.org/admin-guide/cgroup-v2.html#core-interface-files>.

use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use parking_lot::Mutex;

use crate::error::{AtPath as _, Error, Result, unless_missing};

pub const LIMIT: Duration = Duration::from_secs(10);
/// Version 1 has no event for the end of a freeze.
const POLL: Duration = Duration::from_millis(1);

/// The groups that this process may have frozen.
static FROZEN: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

/// A group that has gone is left out.
fn set(group: &Path, is_frozen: bool) -> io::Result<()> {
    let (file, value) = match (group.join("cgroup.freeze").exists(), is_frozen) {
        (true, true) => ("cgroup.freeze", "1"),
        (true, false) => ("cgroup.freeze", "0"),
        (false, true) => ("freezer.state", "FROZEN"),
        (false, false) => ("freezer.state", "THAWED"),
    };
    fs::write(group.join(file), value).or_else(|error| if group.exists() { Err(error) } else { Ok(()) })
}

fn is_frozen(group: &Path) -> io::Result<bool> {
    if let Some(state) = unless_missing(fs::read_to_string(group.join("freezer.state")))? {
        return Ok(state.trim() == "FROZEN");
    }
    let events = unless_missing(fs::read_to_string(group.join("cgroup.events")))?;
    Ok(events.is_none_or(|events| events.lines().any(|line| line == "frozen 1")))
}

/// Tries all groups, and returns the first error.
pub fn thaw(groups: &[PathBuf]) -> io::Result<()> {
    groups.iter().map(|group| set(group, false)).fold(Ok(()), io::Result::and)
}

fn thaw_own() -> io::Result<()> {
    let mut frozen = FROZEN.lock();
    thaw(&std::mem::take(&mut *frozen))
}

/// Ends the process. The lock keeps other threads from freezing in between.
pub(crate) fn thaw_and_exit(code: i32) -> ! {
    let frozen = FROZEN.lock();
    // The kubelet tries again.
    let _ = thaw(&frozen);
    std::process::exit(code)
}

pub(crate) fn check_deadline(deadline: Option<Instant>) -> Result<()> {
    if deadline.is_some_and(|deadline| Instant::now() >= deadline) { Err(Error::FreezeTooLong(LIMIT)) } else { Ok(()) }
}

/// Runs `work` while the groups are frozen, and returns its result with the pause. `work` gets the deadline.
pub(crate) fn while_frozen<T>(
    groups: &[PathBuf],
    work: impl FnOnce(Option<Instant>) -> Result<T>,
) -> Result<(T, Duration)> {
    let Some(first) = groups.first() else { return Ok((work(None)?, Duration::ZERO)) };
    let begun = Instant::now();
    let deadline = begun + LIMIT;
    let outcome = thread::scope(|scope| {
        // Dropping the sender thaws, also after a panic.
        let (working, ended) = mpsc::channel::<()>();
        groups.clone_into(&mut FROZEN.lock());
        let timer = scope.spawn(move || {
            let _ = ended.recv_timeout(LIMIT);
            thaw_own()
        });
        let outcome = freeze(groups, deadline).and_then(|()| work(Some(deadline)));
        drop(working);
        let thawed = timer.join().unwrap_or_else(|_| Err(io::Error::other("the timer has failed")));
        thawed.at("thaw", first).and(outcome)
    });
    let pause = begun.elapsed();
    if pause >= LIMIT { Err(Error::FreezeTooLong(LIMIT)) } else { outcome.map(|value| (value, pause)) }
}

fn freeze(groups: &[PathBuf], deadline: Instant) -> Result<()> {
    loop {
        let frozen = FROZEN.lock();
        if frozen.is_empty() || Instant::now() >= deadline {
            return Err(Error::FreezeTooLong(LIMIT));
        }
        let mut are_frozen = true;
        for group in groups {
            // Version 1 may need to be told again.
            are_frozen &= set(group, true).and_then(|()| is_frozen(group)).at("freeze", group)?;
        }
        drop(frozen);
        if are_frozen {
            return Ok(());
        }
        thread::sleep(POLL);
    }
}
