//! Real pulls and imports, with each containerd and each snapshotter that this machine has.

use std::io::{self, Read as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::ensure;
use serde_json::json;

use super::images::{fails, run_on};
use super::registry::{Image, PASSWORD, Registry, USER};
use super::scenarios::explained;
use super::together::{hosts, start, step};
use super::{GATEWAY, Host};
use crate::host::shell;
use crate::kubectl::{Kubectl, eventually};

/// Names a directory with `containerd`, its shim and `ctr` of another version than the machine's.
const OTHER_CONTAINERD: &str = "CORACLE_OTHER_CONTAINERD";
pub(super) const CTR: &str = "ctr --address /run/coracle/containerd/containerd.sock --namespace k8s.io";
const NODE: &str = "server-1";
/// More than the node and containerd would download at once.
const STALLED_IMAGES: usize = 6;
const STALLING_PORT: u16 = 5010;
const BYTES_BEFORE_STALL: u64 = 3 << 19;

struct Registries {
    authority: pki::CertificateAuthority,
    /// The nodes have its login in `registries.yaml`.
    mirror: Registry,
    /// The nodes get its login from `docker login`.
    private: Registry,
    _behind_relay: Registry,
    stalled_downloads: Arc<AtomicUsize>,
}

/// The directories for [`use_containerd`]. `None` stands for the machine's own.
pub(super) fn containerd_versions() -> Vec<Option<PathBuf>> {
    let other = std::env::var_os(OTHER_CONTAINERD).map(PathBuf::from);
    if other.is_none() {
        testkit::skip(&format!("a second version of containerd; name its directory in {OTHER_CONTAINERD}"));
    }
    [None].into_iter().chain(other.map(Some)).collect()
}

pub(super) fn use_containerd(host: &Host, programs: Option<&Path>) -> io::Result<()> {
    programs.map_or(Ok(()), |directory| std::os::unix::fs::symlink(directory.canonicalize()?, host.stand_ins()))
}

pub fn work_everywhere() -> anyhow::Result<()> {
    let registries = Registries::start()?;
    for programs in containerd_versions() {
        for snapshotter in ["overlayfs", "native", "btrfs"] {
            explained(hosts(1, 0)?, |hosts| work_with(hosts, &registries, programs.as_deref(), snapshotter))?;
        }
    }
    Ok(())
}

fn work_with(
    hosts: &mut [Host],
    registries: &Registries,
    programs: Option<&Path>,
    snapshotter: &str,
) -> anyhow::Result<()> {
    use_containerd(&hosts[0], programs)?;
    let version = hosts[0].run("containerd --version")?;
    println!("{snapshotter} with {}", version.trim());
    if snapshotter == "btrfs"
        && let Err(error) = mount_btrfs(&hosts[0])
    {
        testkit::skip(&format!("btrfs: {error:#}"));
        return Ok(());
    }
    registries.configure(&hosts[0])?;
    start(hosts, 1, &format!(" --snapshotter={snapshotter} --disable-default-registry-endpoint"))?;
    let host = &hosts[0];
    let k = host.kubectl()?;
    // A stalled download never reaches the snapshotter.
    if snapshotter == "overlayfs" {
        step("stalled pulls block no other, and end with their pods", || stalled_pulls(&k, registries))?;
    }
    step("a new Docker login counts", || {
        let address = &registries.private.address;
        fails(&k, "anonymous", NODE, &format!("{address}/app:1"), "Failed to pull image")?;
        let logins = json!({"auths": {address: {"username": USER, "password": PASSWORD}}});
        host.write("data/agent/kubelet/config.json", &logins.to_string())?;
        runs(&k, "logged-in", &format!("{address}/app:1"))
    })?;
    step("own images return, and keep their former names", || own_images(&k, host))?;
    step("lists are pulled, and imports have digests", || imports(&k, host))?;
    if !version.contains(" 1.") && !version.contains(" v1.") {
        let warnings = host.run(&format!("{CTR} deprecations list"))?;
        ensure!(!warnings.contains("cri-"), "the configuration is deprecated: {warnings}");
    }
    Ok(())
}

fn mount_btrfs(host: &Host) -> anyhow::Result<()> {
    let disk = host.dir.join("btrfs.img");
    std::fs::File::create(&disk)?.set_len(4 << 30)?;
    shell(&format!("mkfs.btrfs --quiet {}", disk.display()))?;
    host.run(&format!("mount --mkdir -o loop {} /var/lib/coracle/agent/containerd", disk.display())).map(drop)
}

fn runs(k: &Kubectl, name: &str, image: &str) -> anyhow::Result<()> {
    run_on(k, name, NODE, image)?;
    k.run(&format!("wait --for=condition=Ready pod/{name}")).map(drop)
}

fn stalled_pulls(k: &Kubectl, registries: &Registries) -> anyhow::Result<()> {
    let downloads_become = |wanted| {
        eventually(|| {
            let count = registries.stalled_downloads.load(Ordering::Relaxed);
            ensure!(count == wanted, "{count} downloads are stalled instead of {wanted}");
            Ok(())
        })
    };
    // The first image has two pods.
    for number in 0..=STALLED_IMAGES {
        run_on(k, &format!("stalled-{number}"), NODE, &format!("stalling.example/app:{}", number % STALLED_IMAGES))?;
    }
    downloads_become(STALLED_IMAGES)?;
    runs(k, "mirrored", "registry.example/app:1")?;
    let events = format!("get events --field-selector=involvedObject.name=stalled-{STALLED_IMAGES}");
    k.until(&events, |text| text.contains("downloaded 1.0 of"))?;
    k.run("delete pods --all --grace-period=1")?;
    downloads_become(0)
}

fn own_images(k: &Kubectl, host: &Host) -> anyhow::Result<()> {
    host.run(&format!("{CTR} images rm --sync coracle.invalid/pause:1 docker.io/coracle/pause:1"))?;
    runs(k, "former-web", "docker.io/coracle/web:v1")?;
    runs(k, "former-pause", "docker.io/coracle/pause:1")?;
    fails(k, "missing", NODE, "coracle.invalid/missing:1", "no registry has")?;
    let pulled = host.run(&format!(
        "{CTR} images pull --hosts-dir /var/lib/coracle/agent/containerd/certs.d coracle.invalid/pause:1"
    ));
    ensure!(
        pulled.as_ref().is_err_and(|error| error.to_string().contains("no resolve hosts")),
        "containerd asked a host: {pulled:?}"
    );
    Ok(())
}

fn imports(k: &Kubectl, host: &Host) -> anyhow::Result<()> {
    host.write("data/agent/images/list.txt", "registry.example/listed:1\n")?;
    let by_digest = eventually(|| {
        let names = host.run(&format!("{CTR} images ls --quiet"))?;
        let by_digest = names.lines().find(|name| name.starts_with("coracle.invalid/web@"));
        ensure!(names.contains("registry.example/listed:1") && by_digest.is_some(), "the node has {names}");
        Ok(by_digest.unwrap_or_default().to_owned())
    })?;
    runs(k, "pinned", &by_digest)?;
    // Its pull would stall for minutes.
    run_on(k, "late", NODE, "stalling.example/app:0")?;
    k.until("get events --field-selector=involvedObject.name=late", |text| text.contains("Pulling"))?;
    let archive = Image::build("stalling.example/app:0", 1024)?.archive()?;
    shell(&format!("gunzip --force {}", archive.display()))?;
    host.run(&format!("{CTR} images import --no-unpack {}", archive.with_extension("").display()))?;
    k.run("wait --for=condition=Ready pod/late").map(drop)
}

impl Registries {
    fn start() -> anyhow::Result<Self> {
        let authority = pki::CertificateAuthority::generate("registries")?;
        let mirror = Registry::start(5011, Some(&authority))?;
        let private = Registry::start(5012, Some(&authority))?;
        let plain = Registry::start(5013, None)?;
        for (registry, name) in [(&mirror, "app:1"), (&mirror, "listed:1"), (&private, "app:1")] {
            registry.push(&Image::build(name, 1024)?, name)?;
        }
        for name in (0..STALLED_IMAGES).map(|number| format!("app:{number}")) {
            plain.push(&Image::build(&name, 2 * BYTES_BEFORE_STALL)?, &name)?;
        }
        let stalled_downloads = start_stalling_relay(plain.address.clone())?;
        Ok(Self { authority, mirror, private, _behind_relay: plain, stalled_downloads })
    }

    fn configure(&self, host: &Host) -> anyhow::Result<()> {
        let tls = json!({"ca_file": "/etc/coracle/registries.crt"});
        let file = json!({
            "mirrors": {
                "*": {"endpoint": [self.mirror.address]},
                &self.private.address: {"endpoint": [self.private.address]},
                "stalling.example": {"endpoint": [format!("http://{GATEWAY}:{STALLING_PORT}")]},
            },
            "configs": {
                &self.mirror.address: {"tls": tls, "auth": {"username": USER, "password": PASSWORD}},
                &self.private.address: {"tls": tls},
            },
        });
        host.write("etc/registries.crt", &self.authority.cert_pem())?;
        host.write("etc/registries.yaml", &file.to_string())
    }
}

/// Relays only the first bytes that a registry sends on each connection. Returns the count of clients that wait for more.
fn start_stalling_relay(registry: String) -> io::Result<Arc<AtomicUsize>> {
    let listener = TcpListener::bind((GATEWAY, STALLING_PORT))?;
    let stalled = Arc::new(AtomicUsize::new(0));
    let counted = stalled.clone();
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let Ok(server) = TcpStream::connect(&registry) else { return };
            let counted = counted.clone();
            std::thread::spawn(move || relay(&client, &server, &counted));
        }
    });
    Ok(stalled)
}

fn relay(client: &TcpStream, server: &TcpStream, stalled: &AtomicUsize) {
    let count = std::thread::scope(|scope| {
        scope.spawn(|| io::copy(&mut { client }, &mut { server }).and(server.shutdown(Shutdown::Both)));
        let sent = io::copy(&mut server.take(BYTES_BEFORE_STALL), &mut { client });
        let count = usize::from(sent.is_ok_and(|bytes| bytes == BYTES_BEFORE_STALL));
        stalled.fetch_add(count, Ordering::Relaxed);
        count
    });
    stalled.fetch_sub(count, Ordering::Relaxed);
}
