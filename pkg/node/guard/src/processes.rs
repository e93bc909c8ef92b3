//! The processes of a pod, found by its control group, so that no container runtime has to answer.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::net::sockopt::set_socket_linger;
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, Signal, kill_process, pidfd_getfd, pidfd_open};

/// The IDs of the processes in the groups and below.
pub fn list(groups: &[PathBuf]) -> io::Result<BTreeSet<i32>> {
    let mut found = BTreeSet::new();
    groups.iter().try_for_each(|group| collect(group, &mut found))?;
    Ok(found)
}

fn collect(group: &Path, found: &mut BTreeSet<i32>) -> io::Result<()> {
    let read = fs::read_to_string(group.join("cgroup.procs")).and_then(|text| Ok((text, fs::read_dir(group)?)));
    let (text, entries) = match read {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        read => read?,
    };
    found.extend(text.lines().filter_map(|line| line.parse::<i32>().ok()));
    let mut outcome = Ok(());
    for child in entries.flatten().filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())) {
        // A group that cannot be read must not hide the others.
        outcome = outcome.and(collect(&child.path(), found));
    }
    outcome
}

/// Kills what it finds. A process that is born meanwhile is left to the next call.
pub fn kill(groups: &[PathBuf], resets_connections: bool) {
    let mut found = BTreeSet::new();
    groups.iter().for_each(|group| drop(collect(group, &mut found)));
    for pid in found.into_iter().filter_map(Pid::from_raw) {
        // Both fail if the process has ended.
        if resets_connections {
            let _ = reset_connections_at_exit(pid);
        }
        let _ = kill_process(pid, Signal::KILL);
    }
}

/// Otherwise the kernel delivers what the dead process has sent, minutes later, when the link returns.
fn reset_connections_at_exit(pid: Pid) -> io::Result<()> {
    let process = pidfd_open(pid, PidfdFlags::empty())?;
    for entry in fs::read_dir(format!("/proc/{pid}/fd"))?.flatten() {
        let is_socket = fs::read_link(entry.path()).is_ok_and(|to| to.to_string_lossy().starts_with("socket:"));
        let Some(number) = entry.file_name().to_string_lossy().parse().ok().filter(|_| is_socket) else { continue };
        if let Ok(socket) = pidfd_getfd(&process, number, PidfdGetfdFlags::empty()) {
            let _ = set_socket_linger(socket, Some(Duration::ZERO));
        }
    }
    Ok(())
}

/// The network namespace of the pod's sandbox: that of its oldest process which is not in the host's.
pub fn network(groups: &[PathBuf]) -> io::Result<Option<File>> {
    let host = fs::metadata("/proc/self/ns/net")?.ino();
    let mut pids: Vec<i32> = list(groups)?.into_iter().collect();
    pids.sort_by_cached_key(|pid| start_time(*pid).unwrap_or(u64::MAX));
    let mut namespaces = pids.iter().filter_map(|pid| File::open(format!("/proc/{pid}/ns/net")).ok());
    Ok(namespaces.find(|namespace| namespace.metadata().is_ok_and(|found| found.ino() != host)))
}

fn start_time(pid: i32) -> Option<u64> {
    Some(procfs::process::Process::new(pid).ok()?.stat().ok()?.starttime)
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::OwnedFd;
    use std::process::Command;

    use super::*;

    #[test]
    fn a_killed_process_on_the_hosts_network_sends_nothing_more() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = OwnedFd::from(TcpStream::connect(listener.local_addr().unwrap()).unwrap());
        let mut child = Command::new("sleep").arg("600").stdin(stream).spawn().unwrap();
        let pod = tempfile::tempdir().unwrap();
        fs::create_dir(pod.path().join("container")).unwrap();
        fs::write(pod.path().join("cgroup.procs"), "").unwrap();
        fs::write(pod.path().join("container/cgroup.procs"), child.id().to_string()).unwrap();
        let groups = [pod.path().join("missing"), pod.path().to_owned()];
        assert_eq!(list(&groups).unwrap().len(), 1);
        assert!(network(&groups).unwrap().is_none());

        kill(&groups, true);
        assert!(!child.wait().unwrap().success());
        let read = listener.accept().and_then(|(mut peer, _)| peer.read(&mut [0]));
        assert_eq!(read.map_err(|error| error.kind()), Err(io::ErrorKind::ConnectionReset));
    }
}
