//! Control groups that a host sees as the root: one in each hierarchy of version 1, or one in version 2.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::Context as _;
use rustix::process::{Pid, Signal, kill_process};

const ROOT: &str = "/sys/fs/cgroup";
const PREFIX: &str = "coracle-e2e-";
/// Group for a host's processes in version 2, where only groups without processes can delegate controllers.
pub const LEAF: &str = "init";

/// The owner of a younger group may not have locked it yet.
const STALE: Duration = Duration::from_secs(60);

/// A random name that distinguishes concurrent runs.
fn run() -> anyhow::Result<&'static str> {
    static RUN: OnceLock<String> = OnceLock::new();
    if let Some(run) = RUN.get() {
        return Ok(run);
    }
    let uuid = fs::read_to_string("/proc/sys/kernel/random/uuid").context("reading a random name")?;
    Ok(RUN.get_or_init(|| uuid.chars().take(8).collect()))
}

/// A mounted cgroup hierarchy.
pub struct Hierarchy {
    pub path: PathBuf,
    /// `cgroup` or `cgroup2`.
    pub kind: String,
    pub options: String,
}

impl Hierarchy {
    /// Returns the hierarchies of this mount namespace.
    pub fn all() -> anyhow::Result<Vec<Self>> {
        let mounts = fs::read_to_string("/proc/self/mounts").context("reading mounts")?;
        let hierarchies = mounts.lines().filter_map(|line| {
            let words: Vec<&str> = line.split(' ').collect();
            let [_, path, kind @ ("cgroup" | "cgroup2"), options, ..] = words[..] else { return None };
            let path = Path::new(path);
            let hierarchy = || Self { path: path.to_owned(), kind: kind.to_owned(), options: options.to_owned() };
            path.starts_with(ROOT).then(hierarchy)
        });
        // A later mount covers an earlier one at the same path.
        let by_path: BTreeMap<PathBuf, Self> =
            hierarchies.map(|hierarchy| (hierarchy.path.clone(), hierarchy)).collect();
        Ok(by_path.into_values().collect())
    }

    /// Returns whether this is version 2 with controllers, rather than the empty hierarchy beside version 1.
    pub fn is_unified(&self) -> bool {
        self.path == Path::new(ROOT)
    }
}

/// The groups of one host in every hierarchy.
pub struct Groups {
    tops: Vec<PathBuf>,
    /// The groups that processes are started in.
    homes: Vec<PathBuf>,
    /// Locks on the top groups. Without them, a concurrent run would remove the empty groups below, such as a new pod's.
    _locks: Vec<File>,
}

impl Groups {
    pub fn make(name: &str) -> anyhow::Result<Self> {
        let mut tops = Vec::new();
        let mut homes = Vec::new();
        let mut locks = Vec::new();
        for hierarchy in Hierarchy::all()? {
            let top = hierarchy.path.join(format!("{PREFIX}{}-{name}", run()?));
            let home = if hierarchy.is_unified() { top.join(LEAF) } else { top.clone() };
            fs::create_dir_all(&home).with_context(|| home.display().to_string())?;
            let lock = File::open(&top).and_then(|lock| lock.lock_shared().map(|()| lock));
            locks.push(lock.with_context(|| format!("locking {}", top.display()))?);
            // A new cpuset group is empty and accepts no process until these are set.
            for file in ["cpuset.cpus", "cpuset.mems"] {
                if let Ok(value) = fs::read_to_string(hierarchy.path.join(file)) {
                    let _ = fs::write(top.join(file), value.trim());
                }
            }
            tops.push(top);
            homes.push(home);
        }
        Ok(Self { tops, homes, _locks: locks })
    }

    /// Returns a command that starts in these groups. `words` begin the command line.
    pub fn within(&self, words: &[&str]) -> Command {
        command_in(&self.homes, words)
    }

    /// The same for the process that makes the top groups the root of a namespace, and then moves to its home.
    pub fn within_tops(&self, words: &[&str]) -> Command {
        command_in(&self.tops, words)
    }

    /// Moves this process, for the same purpose.
    pub fn enter_tops(&self) -> anyhow::Result<()> {
        let enter = |top: &PathBuf| fs::write(top.join("cgroup.procs"), "0").with_context(|| top.display().to_string());
        self.tops.iter().try_for_each(enter)
    }

    /// Returns the processes in the groups and below.
    pub fn processes(&self) -> Vec<u32> {
        let mut pids = Vec::new();
        self.tops.iter().for_each(|top| collect(top, &mut pids));
        pids.sort_unstable();
        pids.dedup();
        pids
    }

    /// Kills all processes in the groups and below, and returns their number.
    pub fn kill_all_but(&self, spared: u32) -> usize {
        let mut pids = self.processes();
        pids.retain(|pid| *pid != spared);
        self.tops.iter().for_each(|top| thaw(top));
        for pid in pids.iter().filter_map(|pid| Pid::from_raw(pid.cast_signed())) {
            // The process may have ended already.
            let _ = kill_process(pid, Signal::KILL);
        }
        pids.len()
    }

    pub fn limit_memory(&self, bytes: u64) -> anyhow::Result<()> {
        let mut files =
            self.tops.iter().flat_map(|top| ["memory.max", "memory.limit_in_bytes"].map(|file| top.join(file)));
        Ok(fs::write(files.find(|file| file.exists()).context("no memory controller")?, bytes.to_string())?)
    }

    pub fn remove(&self) {
        self.tops.iter().for_each(|top| remove(top));
    }
}

fn command_in(groups: &[PathBuf], words: &[&str]) -> Command {
    let enter: String = groups.iter().map(|group| format!("echo $$ > {}/cgroup.procs; ", group.display())).collect();
    let mut command = Command::new("sh");
    command.args(["-c", &format!("{enter}exec \"$@\""), "sh"]).args(words);
    command
}

fn collect(group: &Path, pids: &mut Vec<u32>) {
    let text = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
    pids.extend(text.lines().filter_map(|line| line.parse::<u32>().ok()).filter(|pid| *pid != 0));
    children(group).iter().for_each(|child| collect(child, pids));
}

/// Thaws processes that runc froze before it was killed; otherwise they would never end.
fn thaw(group: &Path) {
    children(group).iter().for_each(|child| thaw(child));
    for (file, running) in [("freezer.state", "THAWED"), ("cgroup.freeze", "0")] {
        if group.join(file).exists() {
            // The group may be gone already.
            let _ = fs::write(group.join(file), running);
        }
    }
}

fn children(group: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(group).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| path.is_dir()).collect()
}

/// Removes a group and its children, deepest first.
fn remove(group: &Path) {
    children(group).iter().for_each(|child| remove(child));
    let _ = fs::remove_dir(group);
}

/// Removes groups left by interrupted runs. Groups with processes, and those of a concurrent run, stay.
pub fn remove_stale() {
    for hierarchy in Hierarchy::all().unwrap_or_default() {
        let stale = children(&hierarchy.path);
        let ours = |path: &&PathBuf| {
            let age = fs::metadata(path).and_then(|m| m.modified()).ok().and_then(|time| time.elapsed().ok());
            let named = path.file_name().is_some_and(|n| n.to_string_lossy().starts_with(PREFIX));
            named && age.is_some_and(|age| age > STALE) && File::open(path).is_ok_and(|top| top.try_lock().is_ok())
        };
        stale.iter().filter(ours).for_each(|group| remove(group));
    }
}
