//! A backup into a bucket, three kinds of restore, and a move. restic judges the repository.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use rustix::fs::XattrFlags;

use super::ledger::Ledger;
use super::{WRITER, claims, directory, last_number, lean_hosts, refused, row, text, time, until_event};
use crate::host::{shell, work_dir};
use crate::hosts::scenarios::explained;
use crate::hosts::together::{start, step};
use crate::hosts::{GATEWAY, Host, s3};
use crate::kubectl::eventually;

const ODD_FILES: &str = "mkdir empty; head -c 1500000 /dev/urandom >noise; ln noise link; ln -s /etc outside; \
    echo a >\"$(printf 'a \\n\\377')\"; mkfifo pipe; chown -h 1234:5678 noise outside empty; chmod 4750 noise; chmod 3770 empty";
/// Everything that a copy must keep, except holes and attributes.
const LISTING: &str =
    "find odd -printf '%p %y %m %U:%G %n %T@ %l\\n' | sort; find odd -type f -exec sha256sum {} + | sort";

struct Administrator {
    ledger: Ledger,
    bucket: bucket::Server,
    key: String,
    /// Of the odd files.
    listing: String,
}

pub fn restored() -> anyhow::Result<()> {
    let bucket = bucket::Server::start(GATEWAY.parse()?)?;
    let hosts = lean_hosts(1, 1)?;
    let (key, recipient) = s3::recovery_key("recovery.key")?;
    let config = format!(
        "{}{recipient}log-archive: true\nlog-archive-interval: 1s\nvolume-backups: true\n",
        bucket.settings("one")
    );
    let mut admin = Administrator { ledger: Ledger::start()?, bucket, key, listing: String::new() };
    explained(hosts, |hosts| {
        hosts[0].write("etc/config.yaml", &config)?;

        step("an application runs", || admin.install(hosts))?;
        step("a backup runs hooks, and restic reads it", || admin.back_up(hosts))?;
        step("one claim returns", || admin.restore_claim(hosts))?;
        step("a move loses no write", || admin.move_away(hosts))?;
        step("the drill finds damage", || admin.drill(&hosts[0]))?;
        step("a namespace returns without the cluster's key", || admin.restore_namespace(hosts))
    })
}

pub(super) fn in_directory(directory: &Path, script: &str) -> anyhow::Result<String> {
    let output = Command::new("sh").args(["-ec", script]).current_dir(directory).output()?;
    ensure!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

impl Administrator {
    fn install(&mut self, hosts: &mut [Host]) -> anyhow::Result<()> {
        start(hosts, 1, "")?;
        let k = hosts[0].kubectl()?;
        k.run("cordon server-1")?;
        k.apply(&(WRITER.replace("LEDGER", &self.ledger.address) + &claims(&["data", "log"], "local-path")))?;
        self.ledger.until_alive()?;
        k.run("uncordon server-1")?;
        let data = directory(hosts, "data")?;
        fs::create_dir(data.join("odd"))?;
        in_directory(&data.join("odd"), ODD_FILES)?;
        File::create(data.join("odd/sparse"))?.write_all_at(b"end", 8 << 20)?;
        rustix::fs::setxattr(data.join("odd/noise"), "user.note", b"kept", XattrFlags::empty())?;
        self.listing = in_directory(&data, LISTING)?;
        Ok(())
    }

    fn check_files(&self, directory: &Path, has_holes: bool) -> anyhow::Result<()> {
        let listing = in_directory(directory, LISTING)?;
        ensure!(listing == self.listing, "{listing}instead of\n{}", self.listing);
        let mut note = [0; 4];
        rustix::fs::getxattr(directory.join("odd/link"), "user.note", &mut note)?;
        ensure!(&note == b"kept", "the attribute has changed");
        ensure!(!has_holes || directory.join("odd/sparse").metadata()?.blocks() * 512 < 1 << 20, "the hole is filled");
        Ok(())
    }

    fn back_up(&self, hosts: &[Host]) -> anyhow::Result<()> {
        let server = &hosts[0];
        let k = server.kubectl()?;
        let hook = |phase: &str, command: &str| {
            k.run(&format!("-n shop annotate --overwrite pod db-0 '{phase}.hook.backup.velero.io/command={command}'"))
        };
        hook("post", r#"["touch", "/data/after"]"#)?;
        hook("pre", "false")?;
        eventually(|| refused(server, "volume backup -n shop data", &["hook", "exited with 1"]))?;
        refused(server, "status", &["claim shop/data: its backup fails"])?;
        let data = directory(hosts, "data")?;
        fs::remove_file(data.join("after")).context("the second hook has not run after the failure")?;
        hook("pre", r#"["sh", "-c", "rm -f /data/after; touch /data/before"]"#)?;
        eventually(|| server.coracle("backup now"))?;
        server.coracle("backup ls")?;
        server.coracle("status")?;
        k.run("-n shop wait --for=condition=BackedUp pvc/data pvc/log")?;
        let [data_copy, log_copy] = [self.with_restic(server, "data")?, self.with_restic(server, "log")?];
        self.check_files(&data_copy, shell("restic restore --help")?.contains("--sparse"))?;
        ensure!(
            data_copy.join("before").exists() && !data_copy.join("after").exists(),
            "the hooks ran at the wrong time"
        );
        ensure!(data.join("after").exists(), "the second hook has not run");
        let [first, second] = [last_number(&data_copy)?, last_number(&log_copy)?];
        ensure!(
            first == second || first == second + 1,
            "the claims show {first} and {second}, which is no one instant"
        );
        ensure!(first >= self.ledger.before(time(&row(server, "data")?["backup"]["time"])?), "a write is missing");
        Ok(())
    }

    /// Restores the newest backup with only the bucket, the recovery key, age and restic.
    fn with_restic(&self, server: &Host, claim: &str) -> anyhow::Result<std::path::PathBuf> {
        let volume = text(&row(server, claim)?["volume"]).to_owned();
        let place = work_dir().join(format!("restic-{claim}"));
        for (key, object) in &self.bucket.state().objects {
            let Some(name) = key.strip_prefix(&format!("one/volumes/shop_{claim}_{volume}/")) else { continue };
            fs::create_dir_all(place.join(name).parent().context("no parent")?)?;
            fs::write(place.join(name), &object.bytes)?;
        }
        let password = shell(&format!("age --decrypt --identity {} {}/password.age", self.key, place.display()))?;
        ensure!(
            server.coracle(&format!("volume password {volume}"))? == password,
            "the command prints another password"
        );
        let restic = format!("env RESTIC_PASSWORD={password} restic --no-cache --repo={}", place.display());
        shell(&format!("{restic} check --read-data"))?;
        let sparse = if shell("restic restore --help")?.contains("--sparse") { " --sparse" } else { "" };
        shell(&format!("{restic} restore latest --target={}-restored{sparse}", place.display()))?;
        Ok(work_dir().join(format!("restic-{claim}-restored/volume")))
    }

    fn restore_claim(&self, hosts: &[Host]) -> anyhow::Result<()> {
        let server = &hosts[0];
        refused(server, "volume restore -n shop data", &["has data", "--replace"])?;
        self.ledger.check_nothing_lost()?;
        server.coracle("volume restore -n shop data --as data-old")?;
        self.check_files(&directory(hosts, "data-old")?, true)?;
        server.kubectl()?.run("-n shop delete pvc data-old").map(drop)
    }

    fn move_away(&self, hosts: &[Host]) -> anyhow::Result<()> {
        let server = &hosts[0];
        let k = server.kubectl()?;
        let warning = k.command("delete node agent-1 --dry-run=server").output()?.stderr;
        ensure!(String::from_utf8_lossy(&warning).contains("shop/log"), "the deletion names no volume");
        server.coracle("volume move -n shop data --to server-1")?;
        self.ledger.until_alive()?;
        self.ledger.check_nothing_lost()?;
        ensure!(row(server, "log")?["node"] == "server-1", "the other claim of the pod has stayed");
        self.check_files(&directory(hosts, "data")?, true)?;
        self.check_files(&hosts[1].path(text(&row(server, "data")?["oldDirectories"][0]["path"])), true)?;
        ensure!(until_event(&k, "VolumeOverRequest")?.contains("uses 2Mi, more than the 1Mi"), "another size");
        let used = r#"kubelet_volume_stats_inodes_used{namespace="shop",persistentvolumeclaim="log"} 1"#;
        k.until("get --raw /api/v1/nodes/server-1/proxy/metrics", |all| all.lines().any(|line| line == used))?;
        fs::write(directory(hosts, "data")?.join("mistake"), "")?;
        let said = server.coracle("volume restore -n shop data --replace")?;
        self.ledger.until_alive()?;
        ensure!(!directory(hosts, "data")?.join("mistake").exists(), "the data was not replaced");
        let aside = said.split(' ').find(|word| {
            word.contains("/_set-aside/") && word.contains(text(&row(server, "data").unwrap_or_default()["volume"]))
        });
        ensure!(server.path(aside.context(said.clone())?).join("mistake").exists(), "the replaced data is gone");
        Ok(())
    }

    fn restore_namespace(&self, hosts: &[Host]) -> anyhow::Result<()> {
        let server = &hosts[0];
        let backed_up = self.ledger.before(time(&row(server, "data")?["backup"]["time"])?);
        let said = server.coracle("snapshot save")?;
        let snapshot = said.split(' ').next().unwrap_or_default();
        let k = server.kubectl()?;
        k.run("delete namespace shop")?;
        k.until("get pv -o name", |names| names.trim().is_empty())?;

        // The recovery key must do, as after a restore of a snapshot that is older than the cluster's key.
        k.run("-n kube-system delete secret coracle-volume-key")?;
        server.coracle(&format!("volume unlock --recovery-key {}", self.key))?;

        // The single steps, which `coracle recover` combines, must keep working.
        server.coracle("volume restore -n shop data log")?;
        let data = directory(hosts, "data")?;
        ensure!(last_number(&data)? >= backed_up, "writes from before the backup are missing");
        let objects = work_dir().join("shop.yaml");
        fs::write(&objects, server.coracle(&format!("snapshot export {snapshot} --namespace shop"))?)?;
        k.run(&format!("apply --server-side -f {}", objects.display()))?;
        k.apply(&claims(&["data"], "local-path").replace("storageClassName: local-path, ", ""))?;
        self.ledger.until_alive()?;
        self.check_files(&data, true)?;

        let numbers = fs::read_to_string(data.join("numbers"))?;
        ensure!(numbers.lines().zip(1..).all(|(line, number)| line == number.to_string()), "the numbers have a gap");
        refused(server, "volume restore -n shop data log", &["has data"])?;
        server.coracle("volume backup -A").map(drop)
    }

    fn drill(&self, server: &Host) -> anyhow::Result<()> {
        server.coracle("volume backup -A")?;
        server.coracle("snapshot save")?;
        let drill = format!("snapshot drill --recovery-key={}", self.key);
        let said = server.coracle(&drill)?;
        ensure!(said.contains("The backup of shop/data") && said.contains("is whole"), "{said}");
        let packs = format!("shop_data_{}/data/", text(&row(server, "data")?["volume"]));
        let objects = self.bucket.state().objects.clone();
        let (key, pack) = objects
            .iter()
            .filter(|(key, _)| key.contains(&packs))
            .max_by_key(|(_, it)| it.bytes.len())
            .context("no pack")?;
        let mut damaged = pack.bytes.to_vec();
        damaged[pack.bytes.len() / 2] ^= 1;
        self.bucket.state().objects.insert(key.clone(), bucket::Object::new(damaged));
        refused(server, &drill, &["cannot be restored: shop/data"])?;
        self.bucket.state().objects.insert(key.clone(), pack.clone());
        Ok(())
    }
}
