//! `coracle settings` passes exactly those configuration files with which the server starts.
//!
//! Each run has a network namespace of its own. The server runs no node and joins no other, because both need more than a file.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Command, Stdio};

use testkit::Wait;

/// The machine is 192.0.2.1 on eth0.
const NETWORK: &str = "ip link set lo up && ip link add eth0 type veth peer name other && ip link set other up \
    && ip address add 192.0.2.1/24 dev eth0 && ip link set eth0 up && ip route add default via 192.0.2.254 && exec \"$@\"";

/// Each works alone. No path is absolute, so no typo leads out of the test's directory.
const GOOD: &[&str] = &[
    "node-name: server-1",
    "node-ip: 192.0.2.1",
    "bind-address: 192.0.2.1",
    "advertise-address: 192.0.2.1",
    "node-external-ip: 198.51.100.7",
    "node-external-dns: one.example",
    "flannel-iface: eth0",
    "flannel-backend: host-gw",
    "pod-mtu: 1400",
    "vip: 192.0.2.10",
    "vip: 192.0.2.25\nvip-interface: eth0",
    "https-listen-port: 23800\ncluster-init: true",
    "peer-port: 2390",
    "log-level: info,scheduler=debug",
    "log-level: warn",
    "tls-san: a.example, b.example",
    "tls-san:\n  - api.example\n  - 192.0.2.99",
    "token: a-long-secret",
    "token: K10aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa::server:secret",
    "token-file: token",
    "agent-token: for-agents",
    "data-dir: tokens",
    "write-kubeconfig: tokens.d/admin",
    "write-kubeconfig-mode: 0644",
    "cluster-cidr: 10.52.0.0/16",
    "cluster-cidr: 192.10.0.0/16",
    "service-cidr: 10.96.0.0/12\ncluster-dns: 10.96.0.10",
    "service-cidr: 10.53.0.0/24",
    "cluster-domain: cluster.example",
    "service-node-port-range: 20000-22767",
    "disable: [traefik, servicelb]",
    "disable: runtimes, local-storage",
    "store-quota: 2Gi",
    "store-heartbeat-interval: 100ms\nstore-election-timeout: 1000ms",
    "snapshot-schedule-cron: 0 */6 * * *",
    "snapshot-dir: tokens.d",
    "snapshot-name: nightly",
    "snapshot-retention: 10",
    "audit-log-path: audit.log\naudit-policy-file: policy.yaml",
    "authorization-mode: Node,RBAC",
    "enable-admission-plugins: AlwaysPullImages, DenyServiceExternalIPs",
    "service-account-issuer: https://issuer.example",
    "api-audiences: one,two",
    "kube-apiserver-arg: [default-not-ready-toleration-seconds=30]",
    "node-monitor-grace-period: 40s",
    "trusted-proxies: 192.0.2.0/28",
    "default-local-storage-path: /srv/volumes",
    "secrets-encryption: true",
];

/// A copy of another machine's file has such lines, or a slip that no single key makes.
const WRONG: &[&str] = &[
    "server: 192.0.2.11:6443\ntoken: secret",
    "server: https://192.0.2.11:6443",
    "non-voting: true",
    "vip: 198.51.100.10",
    "bind-address: 192.0.2.11",
    "node-ip: 192.0.2.11",
    "flannel-iface: ens3",
    "log-level: warning",
    "log-level: kubelet=debg",
    "tls-san: a.example b.example",
    "token: two words",
    "peer-port: 6443\ncluster-init: true",
    "write-kubeconfig: .",
    "data-dir: token",
    "data-dir: ~/coracle",
    "snapshot-dir: token/snapshots",
];

struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        ((mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb) >> 33) as usize % limit
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }
}

/// Most typos go into a value, because a wrong key is always refused.
fn with_typo(setting: &str, random: &mut Random) -> String {
    let mut signs = setting.as_bytes().to_vec();
    let first = if random.below(8) == 0 { 0 } else { setting.find(':').unwrap() + 2 };
    let at = first + random.below(signs.len() - first);

    match random.below(7) {
        0 => drop(signs.remove(at)),
        1 => signs.insert(at, signs[at]),
        2 => signs.swap(at, at.saturating_sub(1)),
        3 => signs[at] = random.pick(b"0129aemsx"),
        4 => signs.insert(at, random.pick(b" ,.:-_\"")),
        5 => signs[at].make_ascii_uppercase(),
        _ => signs.truncate(at),
    }
    String::from_utf8(signs).unwrap()
}

fn machine(config: &str) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    let policy = "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: None}]}";
    for (name, text) in [("config.yaml", config), ("token", "secret\n"), ("policy.yaml", policy)] {
        fs::write(directory.path().join(name), text).unwrap();
    }
    directory
}

/// The variables keep a file that has lost a key away from the real directories.
fn coracle(directory: &Path, words: &[&str]) -> Command {
    let mut command = Command::new("unshare");
    command.args(["--net", "sh", "-c", NETWORK, "sh", env!("CARGO_BIN_EXE_coracle")]).args(words);
    command.args(["--config=config.yaml", "--disable-agent", "--run-dir=run"]).current_dir(directory);
    command.env_clear().env("PATH", std::env::var_os("PATH").unwrap()).stdin(Stdio::null());
    command.env("CORACLE_DATA_DIR", "data").env("CORACLE_KUBECONFIG_OUTPUT", "kubeconfig");
    command
}

fn check(directory: &Path) -> Result<(), String> {
    let output = coracle(directory, &["settings", "server"]).output().unwrap();
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

/// Succeeds when the server tells its service manager that it is ready.
fn start(directory: &Path) -> Result<(), String> {
    let (notify, log) = (directory.join("notify"), directory.join("log"));
    let _ = fs::remove_file(&notify);
    let socket = UnixDatagram::bind(&notify).unwrap();
    socket.set_nonblocking(true).unwrap();
    let mut command = coracle(directory, &["server"]);
    let mut server = command.env("NOTIFY_SOCKET", notify).stderr(fs::File::create(&log).unwrap()).spawn().unwrap();

    let is_ready = Wait::polling().until_blocking(|| {
        let mut state = [0; 64];
        if socket.recv(&mut state).is_ok() && state.starts_with(b"READY=1") {
            return Ok(true);
        }
        testkit::ensure!(server.try_wait()?.is_some(), "the server is neither ready nor has it ended");
        Ok(false)
    });
    let _ = server.kill();
    server.wait().unwrap();
    if matches!(is_ready, Ok(true)) { Ok(()) } else { Err(fs::read_to_string(log).unwrap()) }
}

/// Returns whether the file works.
fn compare(directory: &Path) -> bool {
    let (checked, started) = (check(directory), start(directory));
    let config = fs::read_to_string(directory.join("config.yaml")).unwrap();
    println!("{config:?}: {}", checked.as_ref().map_or_else(|why| why.trim(), |()| "passes"));
    assert_eq!(checked.is_ok(), started.is_ok(), "{config}\nthe check: {checked:?}\nthe start: {started:?}");
    checked.is_ok()
}

fn has_namespaces() -> bool {
    let works = coracle(".".as_ref(), &["--version"]).output().is_ok_and(|output| output.status.success());
    if !works {
        eprintln!("SKIPPED: needs root, unshare and iproute2");
    }
    works
}

#[test]
fn the_check_passes_exactly_the_typos_with_which_the_server_starts() {
    if !has_namespaces() {
        return;
    }

    for seed in testkit::seeds(1..=12) {
        let random = &mut Random(seed);
        let (mistyped, other) = (random.pick(GOOD), random.pick(GOOD));
        compare(machine(&format!("{}\n{other}\n", with_typo(mistyped, random))).path());
    }
}

#[test]
fn the_settings_of_another_machine_are_refused_by_both() {
    if has_namespaces() {
        WRONG.iter().for_each(|config| assert!(!compare(machine(config).path()), "{config}"));
    }
}

#[test]
fn an_upgrade_keeps_a_server_with_mistakes_running_and_new_ones_are_refused() {
    if !has_namespaces() {
        return;
    }

    let directory = machine("tls-san: a.example, b.example");
    let (directory, config) = (directory.path(), directory.path().join("config.yaml"));
    assert!(compare(directory));

    let mistakes = "log-level: warning\nnode-ip: 192.0.2.11\ntls-san: https://a.example\n";
    fs::write(&config, mistakes).unwrap();
    assert!(!compare(directory));

    // Earlier versions did not write this file.
    fs::remove_file(directory.join("data/started-with.json")).unwrap();
    assert!(compare(directory));
    let log = fs::read_to_string(directory.join("log")).unwrap();
    assert!(["--log-level", "--node-ip", "--tls-san"].iter().all(|flag| log.contains(flag)), "{log}");

    assert_eq!(check(directory), Ok(()));
    fs::write(&config, mistakes.replace("warning", "debg")).unwrap();
    assert!(check(directory).is_err_and(|why| why.contains("debg")));
}

#[test]
fn another_token_or_a_lost_key_is_refused_by_both() {
    if !has_namespaces() {
        return;
    }

    let good = "token: secret\nsecrets-encryption-key-file: key\n";
    let directory = machine(good);
    fs::write(directory.path().join("key"), format!("{}=\n", "A".repeat(43))).unwrap();
    assert!(compare(directory.path()));

    for wrong in [good.replace("secret\n", "another\n"), "token: secret\n".to_owned()] {
        fs::write(directory.path().join("config.yaml"), wrong).unwrap();
        assert!(!compare(directory.path()));
    }
}
