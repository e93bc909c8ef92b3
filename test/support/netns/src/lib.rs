//! Network namespaces for tests with real packets.

#![allow(clippy::unwrap_used, reason = "a failed expectation is what a test is for")]

use std::fs::File;
use std::io::Write as _;
use std::os::fd::AsFd as _;
use std::process::{Command, Stdio};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// Prints why the test is skipped if the machine does not allow namespaces.
pub fn privileged() -> bool {
    rustix::process::geteuid().is_root() && has("ip") || skipped("root and iproute2")
}

/// The same for tests that need nftables too.
pub fn privileged_with_nftables() -> bool {
    rustix::process::geteuid().is_root() && has("ip") && has("nft") || skipped("root, iproute2 and nftables")
}

fn has(program: &str) -> bool {
    Command::new(program).arg("-V").output().is_ok()
}

fn skipped(needs: &str) -> bool {
    eprintln!("SKIPPED: needs {needs}");
    false
}

/// Runs `ip` with these arguments, which must succeed, and returns its output.
pub fn ip(arguments: &str) -> String {
    let output = Command::new("ip").args(arguments.split_whitespace()).output().unwrap();
    assert!(output.status.success(), "ip {arguments}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Runs a program with this input; it must succeed.
pub fn run(program: &str, arguments: &[&str], input: &str) {
    let mut child = Command::new(program).args(arguments).stdin(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    assert!(child.wait().unwrap().success(), "{program} {arguments:?}:\n{input}");
}

/// Runs `work` on a thread inside a namespace.
pub fn within<T: Send>(namespace: &str, work: impl FnOnce() -> T + Send) -> T {
    let namespace = File::open(format!("/var/run/netns/{namespace}")).unwrap();
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
            work()
        });
        thread.join().unwrap()
    })
}

/// A network namespace, deleted on drop.
pub struct Space(pub String);

impl Space {
    pub fn new(name: &str) -> Self {
        let space = Self(format!("test{}-{name}", std::process::id()));
        ip(&format!("netns add {}", space.0));
        space.ip("link set lo up");
        // IPv6 addresses work at once.
        space.set("ipv6/conf/default/accept_dad", "0");
        space
    }

    /// Runs `work` on a thread inside the namespace.
    pub fn within<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        within(&self.0, work)
    }

    /// The same with a runtime.
    pub fn block_on<T: Send>(&self, work: impl AsyncFnOnce() -> T + Send) -> T {
        self.within(|| tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(work()))
    }

    pub fn ip(&self, arguments: &str) -> String {
        ip(&format!("-n {} {arguments}", self.0))
    }

    /// Runs lines of `ip` commands.
    pub fn ip_lines(&self, lines: &str) {
        run("ip", &["-n", &self.0, "-batch", "-"], lines);
    }

    /// Sets a value below `net` in sysctl.
    pub fn set(&self, setting: &str, value: &str) {
        self.within(|| std::fs::write(format!("/proc/sys/net/{setting}"), value).unwrap());
    }

    /// Lets the namespace route packets.
    pub fn forward(&self) {
        self.set("ipv4/ip_forward", "1");
        self.set("ipv6/conf/all/forwarding", "1");
    }
}

impl Drop for Space {
    fn drop(&mut self) {
        let _ = Command::new("ip").args(["netns", "del", &self.0]).status();
    }
}
