//! A drain of the node of PostgreSQL under `pgbench`, whose volumes have standby copies.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use anyhow::Context as _;
use e2e::hosts::{self, DatabaseLoad, Host, LoadedDatabase};

use crate::node::proc_field;
use crate::report::Report;

/// `pgbench` fills 1 GB at this scale.
const SCALE: usize = 66;
const SAMPLE_EVERY: Duration = Duration::from_millis(50);
/// The age of the standby copy at the drain, at least.
const COPY_AGE: Duration = Duration::from_secs(10);

/// `divisor` shrinks the data.
pub fn all(divisor: usize, report: &mut Report) -> anyhow::Result<()> {
    hosts::prepare()?;
    hosts::explained(hosts::hosts(1, 1)?, |hosts| {
        hosts::start(hosts, 1, " --disable-snapshots")?;
        let (outage, megabytes) = with_peak_of_workers(hosts, || {
            let database = LoadedDatabase::start(&hosts[0], SCALE / divisor, DatabaseLoad::Heavy, "1m")?;
            std::thread::sleep(COPY_AGE);

            let begun = SystemTime::now().try_into()?;
            database.drain(&hosts[0])?;
            database.outage(begun)
        })?;
        report.add("PostgreSQL with 1 GB commits again after a drain", "coracle", outage.as_secs_f64(), "s", "");
        report.add("peak memory of a worker for its copies and its move", "coracle", megabytes, "MB", "");
        Ok(())
    })
}

fn with_peak_of_workers<T>(hosts: &[Host], work: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<(T, f64)> {
    let has_ended = AtomicBool::new(false);
    let is_worker =
        |pid: &u32| std::fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|name| name == "coracle-volumes\n");
    let sample = || {
        let mut kilobytes: f64 = 0.0;
        while !has_ended.load(Ordering::Relaxed) {
            for pid in hosts.iter().flat_map(Host::processes).filter(is_worker) {
                kilobytes = kilobytes.max(proc_field(pid, "status", "VmHWM:").unwrap_or(0.0));
            }
            std::thread::sleep(SAMPLE_EVERY);
        }
        kilobytes / 1024.0
    };

    std::thread::scope(|scope| {
        let sampler = scope.spawn(sample);
        let outcome = work();
        has_ended.store(true, Ordering::Relaxed);
        Ok((outcome?, sampler.join().ok().context("the sampler has panicked")?))
    })
}
