//! How much memory this process can still take, and how it returns freed memory to the kernel. By itself, jemalloc does that
//! only while the program allocates.

use std::path::Path;
use std::ptr::null_mut;
use std::time::Duration;

use component_base::Shutdown;
use component_base::clock::until_beat;
use procfs::{Current as _, Meminfo};

/// Startup is over after this time.
const FIRST: Duration = Duration::from_secs(30);
const EVERY: Duration = Duration::from_secs(60);
/// Version 1 of cgroups shows the lack of a limit as a number above this one.
const UNLIMITED: usize = 1 << 62;

/// Calls `drop_caches` and purges the allocator's arenas after the start, and then every minute.
pub fn purge_regularly(shutdown: &Shutdown, drop_caches: fn()) {
    let stop = shutdown.clone();
    shutdown.spawn(async move {
        let mut pause = FIRST;
        while stop.race(tokio::time::sleep(pause)).await.is_some() {
            drop_caches();
            purge();
            pause = until_beat(EVERY);
        }
    });
}

pub fn purge() {
    if let Err(error) = purge_arenas() {
        tracing::debug!(%error, "cannot return freed memory");
    }
}

fn purge_arenas() -> std::io::Result<()> {
    // 4096 stands for all arenas.
    // SAFETY: The name ends with a zero byte, and this command neither takes nor returns a value.
    #[allow(unsafe_code)]
    let code =
        unsafe { tikv_jemalloc_sys::mallctl(c"arena.4096.purge".as_ptr(), null_mut(), null_mut(), null_mut(), 0) };
    if code == 0 { Ok(()) } else { Err(std::io::Error::from_raw_os_error(code)) }
}

/// The bytes until the machine, the cgroup of this process or one above it is full. The page cache counts as free.
pub fn room() -> usize {
    let machine = Meminfo::current().ok().and_then(|memory| usize::try_from(memory.mem_available?).ok());
    let groups = room_in_cgroups(Path::new(crate::cgroups::ROOT), &own_cgroups());
    machine.into_iter().chain(groups).min().unwrap_or(usize::MAX)
}

/// The memory of the machine, or the limit of a cgroup of this process if that is less, and the machine's swap.
pub fn size_and_swap() -> Option<(u64, u64)> {
    let machine = Meminfo::current().ok()?;
    let groups = limited_cgroups(Path::new(crate::cgroups::ROOT), &own_cgroups());
    Some((groups.iter().map(|group| group.limit as u64).fold(machine.mem_total, u64::min), machine.swap_total))
}

/// The memory of this process that is not a file, in memory or swapped out.
pub fn used_bytes() -> Option<u64> {
    let status = procfs::process::Process::myself().ok()?.status().ok()?;
    Some((status.rssanon? + status.vmswap.unwrap_or(0)) << 10)
}

/// A kernel without cgroups has no such file.
fn own_cgroups() -> String {
    std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default()
}

struct LimitedCgroup {
    limit: usize,
    /// Without the page cache.
    usage: usize,
}

fn room_in_cgroups(root: &Path, membership: &str) -> Option<usize> {
    limited_cgroups(root, membership).iter().map(|group| group.limit.saturating_sub(group.usage)).min()
}

/// `membership` is the text of `/proc/self/cgroup`.
fn limited_cgroups(root: &Path, membership: &str) -> Vec<LimitedCgroup> {
    let group_after = |start| membership.lines().find_map(|line| line.split_once(':')?.1.strip_prefix(start));
    let (root, group, [limit, usage], prefix) = match group_after("memory:/") {
        Some(group) => (root.join("memory"), Some(group), ["memory.limit_in_bytes", "memory.usage_in_bytes"], "total_"),
        None => (root.to_owned(), group_after(":/"), ["memory.max", "memory.current"], ""),
    };
    let describe = |group: &Path| {
        let read = |file| std::fs::read_to_string(root.join(group).join(file)).ok();
        let number = |file| read(file)?.trim().parse::<usize>().ok();
        let limit = number(limit).filter(|limit| *limit < UNLIMITED)?;
        let counters = read("memory.stat")?;
        let cache = ["active_file", "inactive_file"].map(|name| field(&counters, &format!("{prefix}{name}")));
        Some(LimitedCgroup { limit, usage: number(usage)?.saturating_sub(cache.into_iter().flatten().sum()) })
    };
    group.iter().flat_map(|group| Path::new(group).ancestors()).filter_map(describe).collect()
}

/// The number after the first word of a line.
fn field(text: &str, name: &str) -> Option<usize> {
    let mut lines = text.lines().map(str::split_whitespace);
    lines.find_map(|mut words| words.next().filter(|first| *first == name).and_then(|_| words.next()?.parse().ok()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_allocator_knows_the_command() {
        purge_arenas().unwrap();
    }

    #[test]
    fn the_fullest_cgroup_decides_and_its_cache_is_free() {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in [
            ("a/memory.max", "100"),
            ("a/memory.current", "90"),
            ("a/memory.stat", "anon 60\ninactive_file 20\nactive_file 5"),
            ("a/b/memory.max", "max"),
            ("memory/c/memory.limit_in_bytes", "9223372036854771712"),
            ("memory/c/d/memory.limit_in_bytes", "50"),
            ("memory/c/d/memory.usage_in_bytes", "50"),
            ("memory/c/d/memory.stat", "active_file 1\ntotal_active_file 7"),
        ] {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }

        let room = |membership| room_in_cgroups(root.path(), membership);
        assert_eq!(room("0::/a/b\n"), Some(35));
        assert_eq!(room("5:cpu:/\n4:memory:/c/d\n0::/a/b\n"), Some(7));
        assert_eq!(room("4:memory:/c\n"), None);
    }
}
