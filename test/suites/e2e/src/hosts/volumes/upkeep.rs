//! Backups stay restorable: through damage, restic's locks, slow hooks and a change of the leader. The servers have no
//! bucket, so restic can judge their directory. The administrator's year has a bucket and a second line.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, ensure};
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use super::application::{Application, class};
use super::{STORAGE, lean_hosts, refused, text, time, until_event};
use crate::host::{shell, work_dir};
use crate::hosts::Host;
use crate::hosts::joining::wait_members;
use crate::hosts::scenarios::explained;
use crate::hosts::together::{start, step};
use crate::kubectl::{Kubectl, eventually};

pub(super) const BACKUPS: &str = "/var/lib/coracle/snapshots/volumes";
/// The schedule is so rare that only first backups come by themselves.
const CONFIG: &str = "volume-backups: true\nsnapshot-retention: 1\nsnapshot-schedule-cron: '@every 1000h'\n";
const AGENT: usize = 3;

type Case = fn(&[Host], &Kubectl) -> anyhow::Result<()>;

const CASES: &[(&str, Case)] = &[
    ("a new volume is not green until its first backup", first_backup),
    ("requested backups stay, unless they ask to expire", requested_backups),
    ("a backup heals its repository", damage),
    ("restic's locks hold", locks_of_restic),
    ("a slow hook holds up no other backup", slow_hook),
    ("a move mends the standby copy", damaged_copy),
    ("a Pending claim ties no other volume to its pod", pending_claim),
];

pub fn stay_restorable() -> anyhow::Result<()> {
    explained(lean_hosts(3, 1)?, |hosts| {
        for server in &hosts[..AGENT] {
            server.write("etc/config.yaml", CONFIG)?;
        }
        step("nodes are Ready", || start(hosts, AGENT, ""))?;

        let k = hosts[0].kubectl()?;
        for (name, case) in CASES {
            step(name, || case(hosts, &k))?;
        }
        step("another leader needs the same directory", || other_leader(hosts))
    })
}

pub fn follow_the_schedule() -> anyhow::Result<()> {
    explained(lean_hosts(1, 0)?, |hosts| {
        hosts[0].write("etc/config.yaml", &CONFIG.replace("1000h", "3s"))?;
        start(hosts, 1, "")?;
        let k = hosts[0].kubectl()?;
        let app = Application::start(hosts, "shop", "local-path", &["data"])?;
        app.volume("backup data-db-0")?;
        for _ in 0..2 {
            next_copy(&app, "backup")?;
        }

        let hook = "pre.hook.backup.velero.io";
        let command = json!(["sh", "-c", "touch /waiting; sleep 3600"]);
        k.run(&format!("-n shop annotate pod db-0 {hook}/timeout=1h '{hook}/command={command}'"))?;
        eventually(|| k.run("-n shop exec db-0 -- ls /waiting"))?;
        let all = backups(&app)?;
        ensure!(
            all.iter().map(|it| it["notes"][0] == "stays until deleted").eq([true, false]),
            "the retention has left {all:?}"
        );

        let metrics = k.run("get --raw /metrics")?;
        let deadline = metrics.lines().find(|line| line.starts_with("coracle_volume_backup_deadline_seconds{"));
        let deadline = deadline.and_then(|line| line.rsplit(' ').next()).context("the deadline has no metric")?;
        // Unit tests show what the status says after that time.
        let grace = deadline.parse::<i64>()? - time(&all[1]["time"])?.as_second();
        ensure!((60..=125).contains(&grace), "the backup is overdue {grace} s after the last one, not two minutes");
        hosts[0].coracle("status").map(drop)
    })
}

/// The repository of an application's first claim.
struct Repository {
    path: PathBuf,
    password: String,
}

impl Repository {
    fn of(server: &Host, app: &Application<'_>) -> anyhow::Result<Self> {
        let row = app.row()?;
        let [namespace, claim, volume] = ["namespace", "claim", "volume"].map(|field| text(&row[field]));
        let path = server.path(&format!("{BACKUPS}/{namespace}_{claim}_{volume}"));
        Ok(Self { path, password: app.volume(&format!("password {volume}"))? })
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new("restic");
        command.arg("--no-cache").args(line.split(' '));
        command.env("RESTIC_REPOSITORY", &self.path).env("RESTIC_PASSWORD", &self.password);
        command
    }

    fn restic(&self, line: &str) -> anyhow::Result<String> {
        let output = self.command(line).output()?;
        ensure!(output.status.success(), "restic {line}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }

    fn find(&self, test: &str) -> anyhow::Result<PathBuf> {
        let found = shell(&format!("find {}/{test} -type f", self.path.display()))?;
        Ok(found.lines().next().with_context(|| format!("the repository has no file in {test}"))?.into())
    }
}

fn backups(app: &Application<'_>) -> anyhow::Result<Vec<Value>> {
    Ok(serde_json::from_str(&app.volume("backups data-db-0 -o json")?)?)
}

fn flip_a_bit(file: &Path) -> anyhow::Result<()> {
    let mut bytes = fs::read(file)?;
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    Ok(fs::write(file, bytes)?)
}

fn first_backup(hosts: &[Host], k: &Kubectl) -> anyhow::Result<()> {
    let app = Application::start(hosts, "new", "local-path", &["data"])?;
    let saved = hosts[0].coracle("snapshot save")?;
    let drill = format!("snapshot drill {}", saved.split(' ').next().unwrap_or_default());
    refused(&hosts[0], "status", &["new/data-db-0", "without a backup"])?;
    refused(&hosts[0], &drill, &["cannot be restored: new/data-db-0"])?;

    k.run("-n new wait --for=condition=BackedUp pvc/data-db-0")?;
    ensure!(backups(&app)?[0]["notes"] == json!([]), "{:?}", backups(&app)?);
    wait_members(&hosts[0], AGENT)?;
    hosts[0].coracle(&drill)?;
    app.discard()
}

fn requested_backups(hosts: &[Host], _: &Kubectl) -> anyhow::Result<()> {
    let app = Application::start(hosts, "history", "local-path", &["data", "log"])?;
    for word in ["precious", "mistake", "mistake"] {
        app.write(word)?;
        app.volume("backup --all")?;
    }
    let all = backups(&app)?;
    ensure!(all.len() == 3, "three commands have left {all:?}");

    let listed = Repository::of(&hosts[0], &app)?.restic("snapshots --tag requested,epoch=0")?;
    ensure!(listed.contains("3 snapshots"), "{listed}");

    let delete = |at: usize| format!("backup delete {} --yes", text(&all[at]["id"]));
    refused(&hosts[0], &delete(2), &["newest"])?;
    hosts[0].coracle(&delete(1))?;
    ensure!(backups(&app)? == [all[0].clone(), all[2].clone()], "{:?}", backups(&app)?);

    let mut expiring = Vec::new();
    for _ in 0..2 {
        app.volume("backup --all --expire")?;
        let left = backups(&app)?;
        ensure!(left.iter().map(|it| it["notes"][0] == "stays until deleted").eq([true, true, false]), "{left:?}");
        expiring.push(left[2]["id"].clone());
    }
    ensure!(expiring[0] != expiring[1], "the retention has kept the older backup");
    app.discard()
}

fn damage(hosts: &[Host], k: &Kubectl) -> anyhow::Result<()> {
    const PHOTO: &str = "data -size +400k";
    let app = Application::start(hosts, "damaged", "local-path", &["data"])?;
    app.write("precious")?;
    k.run("-n damaged exec db-0 -- sh -c 'head -c 2000000 /dev/urandom >/claims/data/photo'")?;
    app.volume("backup data-db-0")?;
    let repository = Repository::of(&hosts[0], &app)?;
    let oldest = repository.find("snapshots")?;

    fs::remove_file(repository.find(PHOTO)?)?;
    refused(&hosts[0], "status", &["damaged/data-db-0", "missing or damaged"])?;
    app.volume("backup data-db-0")?;
    until_event(k, "BackupDamageFound")?;

    for file in [oldest, repository.find("index")?, repository.path.join("config")] {
        flip_a_bit(&file)?;
    }
    app.volume("restore data-db-0 --as proof")?;

    // The first backup of a new PVC takes its whole namespace, and would heal the damage too early.
    let damage_photo = || app.volume("backup data-db-0").and_then(|_| flip_a_bit(&repository.find(PHOTO)?));
    damage_photo()?;
    let said = app.volume("restore data-db-0 --as rest --salvage")?;
    ensure!(said.contains("\"/photo\""), "the salvage does not name the lost file: {said}");

    // A restore that finds damage brings a backup that heals it.
    damage_photo()?;
    let condition = "-n damaged get pvc data-db-0 -o jsonpath={.status.conditions[0].lastProbeTime}";
    let before = k.run(condition)?;
    app.refused("restore data-db-0 --as whole", &["damaged/", "\"/photo\"", "--salvage"])?;
    k.until(condition, |time| time.trim() > before.trim())?;
    repository.restic("check --read-data")?;
    k.run("-n damaged delete pvc whole")?;
    app.volume("backup data-db-0 --verify")?;
    repository.restic("prune")?;
    app.volume("backup data-db-0")?;
    app.write("mistake")?;
    app.volume("restore data-db-0 --replace")?;
    app.expect("precious")?;
    app.discard()
}

fn locks_of_restic(hosts: &[Host], _: &Kubectl) -> anyhow::Result<()> {
    let app = Application::start(hosts, "locked", "local-path", &["data"])?;
    app.volume("backup data-db-0")?;
    let repository = Repository::of(&hosts[0], &app)?;

    // restic takes its exclusive lock, and then waits for a new password that never comes.
    let pipe = work_dir().join("no-password");
    shell(&format!("mkfifo {}", pipe.display()))?;
    let mut restic = repository.command("key passwd --new-password-file").arg(&pipe).stdout(Stdio::null()).spawn()?;
    let outcome = eventually(|| repository.find("locks"))
        .and_then(|_| app.refused("backup data-db-0", &["has locked the repository"]))
        .and_then(|()| app.refused("restore data-db-0 --replace", &["has locked the repository"]));
    restic.kill()?;
    restic.wait()?;
    fs::remove_file(pipe)?;
    outcome?;

    repository.restic("unlock")?;
    app.volume("backup data-db-0")?;
    app.discard()
}

fn slow_hook(hosts: &[Host], k: &Kubectl) -> anyhow::Result<()> {
    let slow = Application::start(hosts, "slow", "local-path", &["data"])?;
    let quick = Application::start(hosts, "quick", "local-path", &["data"])?;
    ensure!(slow.row()?["node"] == quick.row()?["node"], "the volumes are on different nodes");
    slow.volume("backup data-db-0")?;
    let repository = Repository::of(&hosts[0], &slow)?;

    let hook = "pre.hook.backup.velero.io";
    let command = json!(["sh", "-c", "mkfifo /gate; cat /gate"]);
    k.run(&format!("-n slow annotate pod db-0 {hook}/timeout=2m '{hook}/command={command}'"))?;
    let mut waiting = hosts[0].command(&hosts[0].program).args("volume backup -n slow --all".split(' ')).spawn()?;
    eventually(|| k.run("-n slow exec db-0 -- ls /gate"))?;

    quick.volume("backup data-db-0")?;
    let refusal = repository.restic("prune").err().context("restic has pruned during a backup")?;
    ensure!(refusal.to_string().contains("already locked"), "{refusal}");

    k.run("-n slow exec db-0 -- sh -c 'echo >/gate'")?;
    ensure!(waiting.wait()?.success(), "the slow backup has failed");
    ensure!(repository.find("locks").is_err(), "the backup has left its lock");
    slow.discard()?;
    quick.discard()
}

/// Waits for a `backup` or a `standby` copy that begins from now on, and returns it.
fn next_copy(app: &Application<'_>, kind: &str) -> anyhow::Result<Value> {
    let now = Timestamp::now();
    eventually(|| {
        let copy = app.row()?[kind].clone();
        ensure!(time(&copy["time"])? > now, "the last copy is {copy}");
        Ok(copy)
    })
}

fn damaged_copy(hosts: &[Host], _: &Kubectl) -> anyhow::Result<()> {
    let app = Application::start(hosts, "rot", "local-path", &["data"])?;
    app.write("good")?;
    app.volume("standby data-db-0 --interval 1h")?;
    eventually(|| time(&app.row()?["standby"]["time"]))?;

    let row = app.row()?;
    let second = hosts.iter().find(|host| row["standby"]["node"] == host.name).context("no host has the copy")?;
    flip_a_bit(&second.path(&format!("{STORAGE}/_copies/{}/copy/db", app.volume_name()?)))?;
    app.volume(&format!("move data-db-0 --to {}", second.name))?;
    app.expect("good")?;
    app.discard()
}

fn pending_claim(hosts: &[Host], k: &Kubectl) -> anyhow::Result<()> {
    k.apply(&class("often", "parameters: {standbyInterval: 10s}"))?;
    let theirs = Application::start(hosts, "theirs", "often", &["data"])?;
    let own = Application::start(hosts, "own", "often", &["data"])?;

    let metadata = json!({"namespace": "own", "name": "other"});
    let resources = json!({"requests": {"storage": "1Mi"}});
    let spec = json!({"volumeName": theirs.volume_name()?, "accessModes": ["ReadWriteOnce"], "resources": resources});
    k.apply(
        &json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec}).to_string(),
    )?;

    let volumes =
        ["data-db-0", "other"].map(|name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}}));
    let main = json!({"name": "main", "image": "coracle.invalid/busybox:test", "volumeMounts": [{"name": "other", "mountPath": "/b"}]});
    let spec = json!({"nodeName": hosts[AGENT].name, "containers": [main], "volumes": volumes});
    k.apply(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}).to_string())?;

    own.volume("backup data-db-0")?;
    for copy in [next_copy(&own, "standby")?, own.row()?["backup"].clone()] {
        ensure!(copy["with"].is_null(), "the other namespace's volume was copied too: {copy}");
    }
    own.discard()?;
    theirs.discard()
}

fn other_leader(hosts: &mut [Host]) -> anyhow::Result<()> {
    let backup = "volume backup -n home data-db-0";
    Application::start(hosts, "home", "local-path", &["data"])?;
    hosts[0].coracle(backup)?;
    hosts[0].terminate()?;
    refused(&hosts[1], backup, &["in a directory on server-1", "snapshot-dir"])?;

    // A copy stands in for a shared mount.
    for server in &hosts[1..AGENT] {
        fs::create_dir_all(server.path(BACKUPS))?;
        shell(&format!("cp -aT {} {}", hosts[0].path(BACKUPS).display(), server.path(BACKUPS).display()))?;
    }
    hosts[1].coracle(backup).map(drop)
}
