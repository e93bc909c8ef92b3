//! The release archive on a host: installing, stopping and removing it, without effect on other software.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};

use super::Host;
use super::scenarios::{explained, wait_nodes};
use super::together::step;
use crate::host::binary;
use crate::host::repository;
use crate::kubectl::eventually;

/// Checks the release archive on a host: the refusals and files of install.sh, and the leftovers of killall and
/// uninstall.
pub fn installed_and_removed() -> anyhow::Result<()> {
    explained(vec![Host::start("server-1", 1)?], |hosts| {
        let host = &mut hosts[0];
        let root = crate::host::work_dir().join("root");
        let programs = root.join("usr/local/bin");
        let unpacked = step("install unpacks, twice the same", || install(host, &root))?;
        step("install talks to systemd, or refuses", || with_systemd(host, &unpacked.join("install.sh")))?;
        step("the one line asks for tar first", || needs_tar(host, &unpacked.join("install.sh")))?;
        host.launch("server")?;
        let k = host.kubectl()?;
        wait_nodes(&k, hosts, 1)?;
        let host = &mut hosts[0];
        host.run("mkdir /run/media")?;
        host.run("mount -t tmpfs --make-shared media /run/media")?;
        k.apply(EVERYTHING)?;
        k.run("wait --for=condition=Ready pod/everything")?;
        let uid = k.run("get pod everything -o 'jsonpath={.metadata.uid}'")?;
        let others = Others::begin(host)?;
        ensure!(!traces(host)?.is_empty(), "nothing is seen of a cluster that runs");

        step("unknown arguments stop and remove nothing", || refuses_unknown_arguments(host, &programs))?;
        step("killall ends everything of ours", || {
            let disks = ["/run/media/films/usb", "/var/lib/coracle/agent/images"];
            for disk in disks {
                host.run(&format!("mkdir -p {disk}"))?;
                host.run(&format!("mount -t tmpfs disk {disk}"))?;
            }
            host.run(&programs.join("coracle-killall").display().to_string())?;
            for disk in disks {
                host.run(&format!("umount {disk}")).context("the machine has lost a disk")?;
            }
            let left = traces(host)?;
            ensure!(left.is_empty(), "left: {left:#?}");
            others.check(host)
        })?;
        ensure!(host.check_alive().is_err(), "the server goes on");
        host.kill()?;
        let launched = host.launched().to_owned();
        host.launch(&launched)?;
        step("the same node comes back", || {
            wait_nodes(&k, hosts, 1)?;
            let line = "get pod everything -o 'jsonpath={.metadata.uid} {.status.containerStatuses[0].ready}'";
            k.until(line, |text| text == format!("{uid} true"))?;
            // The status in the store may be outdated.
            let ask = format!("curl -sSf -m 3 http://{}:8081/hostname", hosts[0].address);
            eventually(|| hosts[0].run(&ask)).map(drop)
        })?;
        let host = &mut hosts[0];
        let uninstall = programs.join("coracle-uninstall");
        step("uninstall spares a directory of k3s", || {
            let file = "/var/lib/coracle/agent/k3scontroller.kubeconfig";
            host.run(&format!("touch {file}"))?;
            is_refused(&mut host.command(&uninstall), "has data of k3s")?;
            host.check_alive()?;
            host.run(&format!("rm {file}")).map(drop)
        })?;
        step("without a terminal, uninstall needs a flag", || {
            is_refused(&mut host.command(&uninstall), "give --purge to delete this data for good, or --keep-data")?;
            host.check_alive()?;
            host.run("test -d /var/lib/coracle/server/db").map(drop)
        })?;
        step("uninstall leaves nothing of ours", || {
            let inside = "/var/lib/coracle/storage/volume/films";
            host.run(&format!("mkdir -p {inside} /run/films/kept"))?;
            host.run(&format!("mount --bind /run/films {inside}"))?;
            host.run(&format!("{} --purge", uninstall.display()))?;
            host.run(&format!("rmdir {inside}/kept")).context("the machine has lost files")?;
            host.run(&format!("umount {inside}"))?;
            host.run(&format!("rmdir {inside} /var/lib/coracle/storage/volume /var/lib/coracle/storage"))?;
            let left = traces(host)?;
            ensure!(left.is_empty(), "left: {left:#?}");
            for directory in ["/var/lib/coracle", "/etc/coracle"] {
                let inside = host.run(&format!("ls -A {directory}"))?;
                ensure!(inside.is_empty(), "{directory} has {inside}");
            }
            let programs: Vec<_> = fs::read_dir(&programs)?.flatten().map(|file| file.file_name()).collect();
            ensure!(programs.is_empty(), "programs: {programs:?}");
            ensure!(!root.join("usr/local/share/doc/coracle").exists(), "the manual is there");
            let logs = host.run("ls /var/log").unwrap_or_default() + &host.run("ls /var/log/pods").unwrap_or_default();
            ensure!(!logs.contains(&uid), "its logs are there: {logs}");
            others.check(host)
        })
    })
}

const EVERYTHING: &str = "
apiVersion: v1
kind: Pod
metadata: {name: everything, labels: {app: everything}}
spec:
  terminationGracePeriodSeconds: 0
  volumes: [{name: memory, emptyDir: {medium: Memory}}, {name: disk, emptyDir: {}},
    {name: media, hostPath: {path: /run/media}}]
  containers:
  - name: main
    image: coracle.invalid/web:v1
    ports: [{containerPort: 8080, hostPort: 8081}]
    volumeMounts: [{name: memory, mountPath: /memory}, {name: disk, mountPath: /disk}, {name: media, mountPath: /films, subPath: films}]
---
apiVersion: v1
kind: Service
metadata: {name: everything}
spec: {type: NodePort, selector: {app: everything}, ports: [{port: 80, targetPort: 8080}]}
";

/// Packs a release archive in the directory `dist`. Returns its checksum and name.
pub(super) fn pack(dist: &Path) -> anyhow::Result<String> {
    pack_program(dist, &binary())
}

pub(super) fn pack_program(dist: &Path, program: &Path) -> anyhow::Result<String> {
    let mut pack = Command::new(repository().join("hack/dist"));
    // A debug build is large, so use the fastest compression.
    pack.args(["--only", "archive"]).env("GZIP", "-1");
    pack.args(["--output".as_ref(), dist.as_os_str(), "--binary".as_ref(), program.as_os_str()]);
    let output = pack.output().context("hack/dist")?;
    ensure!(output.status.success(), "hack/dist: {}", String::from_utf8_lossy(&output.stderr));
    crate::host::shell(&format!("find {} -name *.sha256 -exec cat {{}} +", dist.display()))
}

/// Packs a release and installs it below `root`, as a package would. Returns the directory of the unpacked archive.
fn install(host: &Host, root: &Path) -> anyhow::Result<PathBuf> {
    let dist = crate::host::work_dir().join("dist");
    let sum = pack(&dist)?;
    let unpack = format!("tar -C {0} -xzf {0}/{1}", dist.display(), sum.split_whitespace().last().unwrap_or_default());
    crate::host::shell(&unpack)?;
    let unpacked = fs::read_dir(&dist)?.flatten().map(|entry| entry.path()).find(|path| path.is_dir());
    let unpacked = unpacked.context("the archive has a directory")?;
    ensure!(pack(&dist)? == sum, "two archives of one commit differ");
    let script = unpacked.join("install.sh");
    let refused = host.command(&script).output()?;
    let why = String::from_utf8_lossy(&refused.stderr).into_owned();
    ensure!(refused.status.code() == Some(1) && why.lines().count() == 1, "without systemd: {why:?}");
    ensure!(why.starts_with("error: systemd does not run here"), "{why}");
    let mut trees = BTreeSet::new();
    for _ in 0..2 {
        let mut command = host.command(&script);
        command.args(["agent", "--node-label=a=b c"]).env("DESTDIR", root).env("CORACLE_TOKEN", "K10secret");
        let output = command.output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        trees.insert(crate::host::shell(&format!("find {} -type f -printf %P_%m\\n", root.display()))?);
    }
    ensure!(trees.len() == 1, "the second install changed something: {trees:?}");
    let tree = trees.pop_first().unwrap_or_default();
    for file in [
        "usr/local/bin/coracle_755",
        "usr/local/bin/coracle-killall_755",
        "usr/local/bin/coracle-uninstall_755",
        "usr/local/share/doc/coracle/docs/recovery.md_644",
        "etc/systemd/system/coracle-agent.service_644",
        "etc/coracle/coracle-agent.env_600",
    ] {
        ensure!(tree.lines().any(|line| line == file), "{file} is missing: {tree}");
    }
    let unit = fs::read_to_string(root.join("etc/systemd/system/coracle-agent.service"))?;
    ensure!(unit.contains("ExecStart=/usr/local/bin/coracle agent \"--node-label=a=b c\"\n"), "{unit}");
    ensure!(fs::read_to_string(root.join("etc/coracle/coracle-agent.env"))?.contains("CORACLE_TOKEN=K10secret"), "env");
    let help = host.run(&format!("{}/usr/local/bin/coracle --help", root.display()))?;
    let first_page = root.join("usr/local/share/doc/coracle/README.md");
    ensure!(first_page.is_file() && help.contains(&first_page.display().to_string()), "{help}");
    let killall = unpacked.join("coracle-killall");
    let changed = fs::read(unpacked.join("README.md"))?;
    let good = fs::read(&killall)?;
    fs::write(&killall, changed)?;
    let refused = host.command(&script).env("DESTDIR", root).output()?;
    let why = String::from_utf8_lossy(&refused.stderr).into_owned();
    ensure!(!refused.status.success() && why.contains("SHA256SUMS"), "a changed file: {why}");
    fs::write(&killall, good)?;
    names_causes(host, &unpacked)?;
    keeps_the_role(host, &script)?;
    Ok(unpacked)
}

/// A server that has joined is upgraded with the variable that makes an agent of a new machine.
fn keeps_the_role(host: &Host, script: &Path) -> anyhow::Result<()> {
    let root = crate::host::work_dir().join("joined");
    for role in [Some("server"), None] {
        let mut command = host.command(script);
        let output = command.args(role).env("DESTDIR", &root).env("CORACLE_URL", "https://192.0.2.1:6443").output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
    let units = crate::host::shell(&format!("ls {}/etc/systemd/system", root.display()))?;
    ensure!(units.trim() == "coracle.service", "the upgraded server has the units {units}");
    Ok(fs::remove_dir_all(root)?)
}

/// When the program does not start on a machine, one line of the error names the actual cause.
fn names_causes(host: &Host, unpacked: &Path) -> anyhow::Result<()> {
    let directory = crate::host::work_dir().join("foreign");
    fs::create_dir_all(&directory)?;
    fs::copy(unpacked.join("install.sh"), directory.join("install.sh"))?;
    for (said, part) in [
        ("/lib/libc.so.6: version `GLIBC_2.34' not found (required by ./coracle)", "glibc 2.34 or newer"),
        ("./coracle: cannot execute binary file: Exec format error", "another architecture"),
        ("sh: ./coracle: not found", "glibc, which this distribution does not have"),
        ("./coracle: Permission denied", "noexec"),
    ] {
        let program = directory.join("coracle");
        fs::write(&program, format!("#!/bin/sh\ncat <<'TEXT' >&2\n{said}\nTEXT\nexit 1\n"))?;
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755))?;
        let output = host.command(&directory.join("install.sh")).env("DESTDIR", directory.join("root")).output()?;
        let why = String::from_utf8_lossy(&output.stderr).into_owned();
        ensure!(!output.status.success() && why.lines().count() == 1 && why.contains(part), "{said}: {why}");
    }
    Ok(())
}

/// Installs with a stand-in for systemctl that records its arguments. Empty file systems cover the machine's directories in
/// this host's mount namespace.
fn with_systemd(host: &Host, script: &Path) -> anyhow::Result<()> {
    let asked = crate::host::work_dir().join("asked");
    let stand_in = format!("#!/bin/sh\necho \"$@\" >>{}\ncase $1 in show) echo 0 ;; esac\n", asked.display());
    host.stand_in("systemctl", &stand_in)?;
    let covered = ["/etc/systemd/system", "/usr/local/bin"];
    for directory in covered {
        host.run(&format!("mount -t tmpfs -o size=1g covered {directory}"))?;
    }
    host.run("mkdir -p /run/systemd/system")?;
    let installer = || {
        let mut command = host.command(script);
        command.env_remove("DESTDIR");
        command
    };
    let install = |arguments: &[&str]| installer().args(arguments).output();
    let refuses = |arguments: &[&str], part: &str| is_refused(installer().args(arguments), part);
    host.stand_in("nft", "#!/bin/sh\necho 'nftables v0.9.8 (E.D.S.)'\n")?;
    refuses(&[], "nothing is changed: nft 0.9.8 is too old")?;
    ensure!(host.run("find /etc/systemd/system /usr/local/bin -type f")?.is_empty(), "the refusal has left files");
    host.remove_stand_in("nft")?;
    for round in ["install", "upgrade"] {
        let _ = fs::remove_file(&asked);
        let output = install(&["server", "--node-label=a=b"])?;
        ensure!(output.status.success(), "{round}: {}", String::from_utf8_lossy(&output.stderr));
        let asked = fs::read_to_string(&asked)?;
        for part in ["daemon-reload", "--quiet enable coracle.service", "restart coracle.service"] {
            ensure!(asked.lines().any(|line| line == part), "{round} did not ask for {part:?}: {asked}");
        }
    }
    keeps_its_url(host, installer)?;
    ensure!(install(&["server", "--data-dir=/run/moved"])?.status.success(), "another data directory");
    host.run("mkdir -p /run/moved/server/db")?;
    ensure!(install(&[])?.status.success(), "an upgrade without flags");
    is_refused(installer().env("INSTALL_CORACLE_KEEP_FLAGS", "0"), "the data is in /run/moved")?;
    host.write("etc/registries.yaml", "mirors: {}")?;
    refuses(&["--data-dir=/run/other"], "mirors")?;
    host.run("rm /etc/coracle/registries.yaml")?;
    ensure!(host.coracle("settings --get data-dir")? == "/run/moved", "the refused upgrade changed the service");
    refuses(&["agent"], "installed as server")?;
    refuses(&["worker"], "give server or agent")?;
    host.run("mount -o remount,ro /etc/systemd/system")?;
    refuses(&[], "/etc/systemd/system/ is read-only")?;
    host.run("mount -o remount,rw /etc/systemd/system")?;
    goes_not_back_too_far(installer())?;
    fs::write(crate::host::work_dir().join("newer"), "#!/bin/sh\necho coracle 99.0.0\n")?;
    host.run(&format!("cp {} /usr/local/bin/coracle", crate::host::work_dir().join("newer").display()))?;
    host.run("chmod 755 /usr/local/bin/coracle")?;
    refuses(&[], "99.0.0 is installed, which is newer")?;
    let mut by_hand = host.command(&binary());
    by_hand.args(["server", "--disable-agent", "--data-dir=/run/by-hand", "--write-kubeconfig=/run/by-hand.yaml"]);
    let mut by_hand = by_hand.stderr(std::process::Stdio::null()).stdout(std::process::Stdio::null()).spawn()?;
    let refused = eventually(|| refuses(&[], "runs coracle, but not as the service coracle"));
    by_hand.kill()?;
    by_hand.wait()?;
    refused?;
    host.run("rm -rf /run/systemd /run/by-hand /run/moved")?;
    host.remove_stand_in("systemctl")?;
    for directory in covered {
        host.run(&format!("umount {directory}"))?;
    }
    Ok(())
}

fn goes_not_back_too_far(mut installer: Command) -> anyhow::Result<()> {
    let old = crate::host::work_dir().join("old");
    fs::create_dir_all(&old)?;
    fs::write(old.join("coracle"), "#!/bin/sh\necho coracle 0.5.0\n")?;
    fs::set_permissions(old.join("coracle"), fs::Permissions::from_mode(0o755))?;
    installer.env("INSTALL_CORACLE_FROM", old).env("INSTALL_CORACLE_DOWNGRADE", "1");
    is_refused(&mut installer, "but the archive has version 0.5.0")
}

/// A server refuses the command that joins an agent, which would replace its URL and token.
fn keeps_its_url(host: &Host, installer: impl Fn() -> Command) -> anyhow::Result<()> {
    let mut joining = installer();
    joining.arg("server").env("CORACLE_URL", "https://192.0.2.1:6443");
    is_refused(&mut joining, "nothing is changed: the server token is needed")?;
    let joined = joining.env("CORACLE_TOKEN", "secret").output()?;
    ensure!(joined.status.success(), "{}", String::from_utf8_lossy(&joined.stderr));
    is_refused(installer().env("CORACLE_URL", "https://192.0.2.2:6443"), "installed as server")?;
    let stored = host.run("cat /etc/coracle/coracle.env")?;
    let urls: Vec<_> = stored.lines().filter_map(|line| line.strip_prefix("CORACLE_URL=")).collect();
    ensure!(urls == ["https://192.0.2.1:6443"], "the server's variables are {stored}");
    host.run("rm /etc/coracle/coracle.env").map(drop)
}

/// Without tar and without a package manager, the script for a pipe stops before it downloads anything.
fn needs_tar(host: &Host, script: &Path) -> anyhow::Result<()> {
    for downloader in ["curl", "wget"] {
        host.stand_in(downloader, "#!/bin/sh\necho 'error: a download has begun' >&2\nexit 1\n")?;
    }
    let hidden = hide_programs(host, "tar apt-get dnf microdnf yum zypper apk pacman")?;
    let mut line = host.command(Path::new("sh"));
    line.stdin(fs::File::open(script)?).env("INSTALL_CORACLE_URL", format!("http://{}", host.address));
    is_refused(&mut line, "tar is missing")?;

    hidden.iter().try_for_each(|file| host.run(&format!("umount {file}")).map(drop))?;
    ["curl", "wget"].into_iter().try_for_each(|downloader| host.remove_stand_in(downloader))
}

/// Covers every copy of these programs on a host, and returns the covered files.
pub(super) fn hide_programs(host: &Host, names: &str) -> anyhow::Result<Vec<String>> {
    let find = format!("PATH=$PATH:/usr/sbin; type -ap {names} | xargs -r realpath | sort -u");
    let found = String::from_utf8(host.command(Path::new("bash")).args(["-c", &find]).output()?.stdout)?;
    found.lines().map(|file| host.run(&format!("mount --bind /dev/null {file}")).map(|_| file.to_owned())).collect()
}

fn refuses_unknown_arguments(host: &mut Host, programs: &Path) -> anyhow::Result<()> {
    for script in ["coracle-killall", "coracle-uninstall"] {
        for argument in ["--version", "--no-purge", "-n", "now"] {
            let output = host.command(&programs.join(script)).arg(argument).output()?;
            let why = String::from_utf8_lossy(&output.stderr);
            let is_named = why.starts_with("error: ") && why.contains(argument);
            ensure!(!output.status.success() && is_named, "{script} {argument} is not refused: {why}");
            host.check_alive()?;
        }
    }
    host.run("test -d /var/lib/coracle/server/db").map(drop)
}

/// Runs a script, which must fail with one error that contains `part`.
fn is_refused(script: &mut Command, part: &str) -> anyhow::Result<()> {
    let output = script.output()?;
    let why = String::from_utf8_lossy(&output.stderr).into_owned();
    ensure!(output.status.code() == Some(1), "{script:?} is not refused");
    let errors = why.lines().filter(|line| line.starts_with("error: ")).count();
    ensure!(errors == 1 && why.contains(part), "{script:?} does not say {part:?} in one line: {why}");
    Ok(())
}

/// Returns everything on the host that belongs to a cluster.
fn traces(host: &Host) -> anyhow::Result<Vec<String>> {
    let mut found = Vec::new();
    let mut look = |line: &str, ours: &dyn Fn(&str) -> bool| -> anyhow::Result<()> {
        let text = host.run(line)?;
        found.extend(text.lines().filter(|line| ours(line)).map(str::to_owned));
        Ok(())
    };
    look("cat /proc/self/mountinfo", &|line| line.contains("/run/coracle/") || line.contains("/coracle/agent/"))?;
    look("ip -o link", &|line| ["cni0", "coracle.1", "veth"].iter().any(|name| line.contains(name)))?;
    look("ip -o address show dev lo", &|line| line.contains("10.43."))?;
    look("ip route show", &|line| line.contains("proto 67") || line.contains("10.42."))?;
    look("ip rule", &|line| line.contains("10.42."))?;
    look("nft list tables", &|line| line.contains("coracle"))?;
    look("ps -eo pid,args", &|line| {
        let ours = ["containerd-shim", "containerd --config", "/pause", "coracle server"];
        // Ended processes stay in the list until their parent collects them.
        let ours = ours.iter().any(|part| line.contains(part)) || line.trim_end().ends_with(" /web");
        ours && !line.contains("<defunct>")
    })?;
    Ok(found)
}

/// Software that is not ours and must stay.
struct Others(u32);

impl Others {
    fn begin(host: &Host) -> anyhow::Result<Self> {
        for line in [
            "mkdir -p /run/other /run/netns",
            "mount -t tmpfs other /run/other",
            "ip netns add cni-other",
            "ip link add other0 type bridge",
            "ip link set other0 up",
            "ip route add 10.99.0.0/24 dev other0 proto 66",
            "nft add table ip other",
        ] {
            host.run(line)?;
        }
        let child = host.command(Path::new("sleep")).arg("3600").spawn()?;
        Ok(Self(child.id()))
    }

    fn check(&self, host: &Host) -> anyhow::Result<()> {
        host.run("mountpoint -q /run/other").context("another's mount")?;
        host.run("ip link show other0").context("another's interface")?;
        ensure!(host.run("ip route show")?.contains("10.99.0.0/24"), "another's route is gone");
        ensure!(host.run("ip netns list")?.contains("cni-other"), "another's network namespace is gone");
        ensure!(host.run("nft list tables")?.contains("table ip other"), "another's table is gone");
        host.run(&format!("kill -0 {}", self.0)).context("another's process").map(drop)
    }
}
