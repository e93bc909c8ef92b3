//! Backups of a local volume into a directory, beside restic on the same files. Both find them in the page cache.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use e2e::host::{binary, shell};
use e2e::hosts::{self, Host};
use hyper::Method;
use rand::Rng as _;

use crate::drive::percentiles;
use crate::node::proc_field;
use crate::report::Report;

const APPLICATION: &str = "
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: NAME}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Gi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: NAME}
spec:
  terminationGracePeriodSeconds: 0
  volumes: [{name: data, persistentVolumeClaim: {claimName: NAME}}]
  containers:
  - name: main
    image: coracle.invalid/busybox:test
    command: [sh, -c, 'while sleep 0.5; do [ ! -e /data/hot ] || dd if=/dev/urandom of=/data/hot bs=8k count=1 conv=notrunc; done']
    volumeMounts: [{name: data, mountPath: /data}]
";
const SAMPLE_EVERY: Duration = Duration::from_millis(20);
const REQUEST_EVERY: Duration = Duration::from_millis(5);
/// Files that have just been written would count as being in use.
const SETTLE: Duration = Duration::from_secs(3);

struct DataSet {
    claim: &'static str,
    files: usize,
    file_bytes: usize,
    /// Before the second backup, one file in so many gets a changed page.
    changed_one_in: usize,
    /// The time and the memory of the first and of the second backup.
    rows: [[&'static str; 2]; 2],
}

const LARGE: DataSet = DataSet {
    claim: "large",
    files: 20,
    file_bytes: 100_000_000,
    changed_one_in: 10,
    rows: [
        ["first backup of 2 GB in 20 files", "peak memory of the first backup of 2 GB"],
        ["second backup of 2 GB, 2 files changed", "peak memory of the second backup of 2 GB"],
    ],
};
const SMALL: DataSet = DataSet {
    claim: "small",
    files: 200_000,
    file_bytes: 2000,
    changed_one_in: 100,
    rows: [
        ["first backup of 200,000 files of 2 kB", "peak memory of the first backup of 200,000 files"],
        ["second backup of 200,000 files, 2,000 changed", "peak memory of the second backup of 200,000 files"],
    ],
};

/// The API's latencies during the backups of each program.
#[derive(Default)]
struct BackupLatencies {
    own: Vec<Duration>,
    restic: Vec<Duration>,
}

/// `divisor` shrinks the data.
pub fn all(divisor: usize, report: &mut Report) -> anyhow::Result<()> {
    hosts::prepare()?;
    hosts::explained(hosts::hosts(1, 0)?, |hosts| {
        hosts::start(hosts, 1, " --volume-backups --disable-snapshots")?;
        let host = &hosts[0];
        let ((), idle) = with_requests(host, || {
            std::thread::sleep(Duration::from_secs(15));
            Ok(())
        })?;
        let mut meanwhile = BackupLatencies::default();
        for set in [LARGE, SMALL] {
            compare(host, &DataSet { files: set.files / divisor, ..set }, &mut meanwhile, report)?;
        }
        for (what, name, mut latencies) in [
            ("p99 of a GET, idle", "coracle", idle),
            ("p99 of a GET during these backups", "coracle", meanwhile.own),
            ("p99 of a GET during these backups", "restic", meanwhile.restic),
        ] {
            latencies.sort();
            let p99 = latencies.get(latencies.len() * 99 / 100).context("no request was answered")?;
            report.add(what, name, p99.as_secs_f64() * 1000.0, "ms", percentiles(&latencies, &[50, 100]));
        }
        pause(host, 1_000_000_000 / divisor, report)
    })
}

/// Returns the volume's directory on the host.
fn create_volume(host: &Host, claim: &str) -> anyhow::Result<String> {
    let k = host.kubectl()?;
    k.apply(&APPLICATION.replace("NAME", claim))?;
    k.run(&format!("wait --for=condition=Ready pod/{claim} --timeout=90s"))?;
    let volume = k.run(&format!("get pvc {claim} -o jsonpath={{.spec.volumeName}}"))?;
    k.run(&format!("get pv {volume} -o jsonpath={{.spec.local.path}}"))
}

/// Each page is half noise and half zeros, so that it compresses to a half.
fn fill(path: &Path, bytes: usize) -> anyhow::Result<()> {
    let mut contents = vec![0; bytes];
    for page in contents.chunks_mut(4096) {
        let half = page.len() / 2;
        rand::rng().fill_bytes(&mut page[..half]);
    }
    fs::create_dir_all(path.parent().context("no parent")?)?;
    Ok(fs::write(path, contents)?)
}

fn settle() -> anyhow::Result<()> {
    shell("sync")?;
    std::thread::sleep(SETTLE);
    Ok(())
}

fn compare(host: &Host, set: &DataSet, latencies: &mut BackupLatencies, report: &mut Report) -> anyhow::Result<()> {
    let directory = create_volume(host, set.claim)?;
    let paths: Vec<PathBuf> = (0..set.files).map(|at| host.path(&format!("{directory}/{}/{at}", at / 200))).collect();
    paths.iter().try_for_each(|path| fill(path, set.file_bytes))?;
    let restic = |words: &[&str]| {
        let mut command = host.command(Path::new("restic"));
        command.env("RESTIC_PASSWORD", "bench").env("RESTIC_CACHE_DIR", "/var/lib/coracle/restic-cache");
        command.arg(format!("--repo=/var/lib/coracle/restic-{}", set.claim)).args(words);
        command
    };
    run_measured(restic(&["init"]), Some)?;
    for [time_row, memory_row] in set.rows {
        settle()?;
        let mut backup = host.command(&binary());
        backup.args(["volume", "backup", set.claim]);
        let (own, meanwhile) = with_requests(host, || run_measured(backup, |_| host.volume_worker()))?;
        latencies.own.extend(meanwhile);
        settle()?;
        let (theirs, meanwhile) = with_requests(host, || run_measured(restic(&["backup", &directory]), Some))?;
        latencies.restic.extend(meanwhile);
        // Each of Coracle's backups includes this step.
        let (pruning, _) = run_measured(restic(&["prune"]), Some)?;
        let notes = [String::new(), format!("(and {pruning:.2} s for restic prune)")];
        for ((name, (seconds, megabytes)), note) in [("coracle", own), ("restic", theirs)].into_iter().zip(notes) {
            report.add(time_row, name, seconds, "s", note);
            report.add(memory_row, name, megabytes, "MB", "");
        }
        for path in paths.iter().step_by(set.changed_one_in) {
            File::options().write(true).open(path)?.write_all_at(&rand::random::<[u8; 32]>(), 1000)?;
        }
    }
    Ok(())
}

/// Returns the command's time in seconds, and the peak memory of the process that `measured` finds from the command's.
fn run_measured(mut command: Command, measured: impl Fn(u32) -> Option<u32>) -> anyhow::Result<(f64, f64)> {
    let begun = Instant::now();
    let mut child = command.stdout(Stdio::null()).spawn().with_context(|| format!("{command:?}"))?;
    let mut pid = None;
    let mut peak: f64 = 0.0;
    loop {
        if let Some(status) = child.try_wait()? {
            ensure!(status.success(), "{command:?} ended with {status}");
            return Ok((begun.elapsed().as_secs_f64(), peak / 1024.0));
        }
        pid = pid.or_else(|| measured(child.id()));
        peak = peak.max(pid.and_then(|pid| proc_field(pid, "status", "VmHWM:").ok()).unwrap_or(0.0));
        std::thread::sleep(SAMPLE_EVERY);
    }
}

/// Sends requests at a steady pace while `work` runs. Returns their latencies.
fn with_requests<T>(host: &Host, work: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<(T, Vec<Duration>)> {
    let target = host.target()?;
    let has_ended = AtomicBool::new(false);
    let requests = async || {
        let mut wire = target.wire().await?;
        let mut latencies = Vec::new();
        while !has_ended.load(Ordering::Relaxed) {
            let begun = Instant::now();
            wire.call(&Method::GET, "/api/v1/namespaces/default", "").await?;
            latencies.push(begun.elapsed());
            tokio::time::sleep(REQUEST_EVERY).await;
        }
        anyhow::Ok(latencies)
    };
    std::thread::scope(|scope| {
        let client =
            scope.spawn(|| tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(requests()));
        let outcome = work();
        has_ended.store(true, Ordering::Relaxed);
        Ok((outcome?, client.join().ok().context("the client has panicked")??))
    })
}

/// The worst case of a database: its pod writes to all of its data, so every byte is compared during the freeze.
fn pause(host: &Host, bytes: usize, report: &mut Report) -> anyhow::Result<()> {
    let directory = create_volume(host, "hot")?;
    fill(&host.path(&format!("{directory}/hot")), bytes)?;
    settle()?;
    let mut pauses = Vec::new();
    for _ in 0..3 {
        let said = host.coracle("volume backup hot")?;
        let millis = said.strip_suffix(" ms").and_then(|text| text.rsplit(' ').next()?.parse::<u32>().ok());
        pauses.push(millis.with_context(|| said.clone())?);
    }
    pauses.sort_unstable();
    report.add(
        "pause of a pod that writes to a file of 1 GB",
        "coracle",
        pauses[1].into(),
        "ms",
        format!("(of {pauses:?})"),
    );
    Ok(())
}
