//! The cost of the largest requests, and what other clients notice of them.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use e2e::hosts::growth::{self, Case, Sender, WEB_IP};
use e2e::hosts::{self, Host, traffic};

use crate::node::proc_field;
use crate::report::Report;

/// Below this CPU time, a ratio is mostly noise.
const MEASURABLE: f64 = 0.2;
const PROBE_EVERY: Duration = Duration::from_millis(20);
/// How many clients send the costliest requests at the same time.
const AT_ONCE: usize = 6;

#[derive(clap::Args)]
pub struct Options {
    /// Only the cases whose name contains this
    #[arg(long, value_name = "TEXT", default_value = "")]
    only: String,
    /// Number of the kinds' fields to grow [default: all]
    #[arg(long, value_name = "COUNT")]
    fields: Option<usize>,
    /// Size of the bodies. With a tenth of the limit, a quadratic step takes seconds instead of minutes
    #[arg(long, value_name = "COUNT", default_value_t = growth::BODY_MAX, value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(100_000..))]
    bytes: usize,
    /// File for the rows, as JSON
    #[arg(long, default_value = "build/bench-growth.json")]
    pub output: PathBuf,
}

struct Cost {
    case: Case,
    count: usize,
    seconds: f64,
    /// Against a quarter of the size: 4 is linear, 16 quadratic.
    ratio: f64,
}

pub fn all(options: &Options, report: &mut Report) -> anyhow::Result<()> {
    hosts::prepare()?;
    let mut cases = growth::cases(options.fields)?;
    cases.retain(|case| case.name.contains(&options.only));
    hosts::explained(vec![Host::start("server-1", 1)?], |hosts| {
        growth::start(&mut hosts[0])?;
        let host = &hosts[0];
        let is_over = AtomicBool::new(false);
        let (costs, probes) = std::thread::scope(|scope| {
            let probes = PROBES.map(|(what, probe)| {
                (
                    what,
                    scope.spawn({
                        let is_over = &is_over;
                        move || probe(host, is_over)
                    }),
                )
            });
            let costs = measure(host, &cases, options.bytes);
            is_over.store(true, Ordering::Relaxed);
            (costs, probes.map(|(what, thread)| (what, thread.join())))
        });
        let costs = costs?;
        for (what, times) in probes {
            let mut times = times.map_err(|_| anyhow!("a probe panicked"))?.context(what)?;
            times.sort_by(f64::total_cmp);
            let slow = times.iter().filter(|time| **time >= 100.0).count();
            let rank = times.len() * 999 / 1000;
            let note = format!("(99.9 %: {:.1} ms; {slow} of {} took 100 ms or more)", times[rank], times.len());
            report.add(what, "coracle", times[times.len() - 1], "ms", note);
        }
        if let Some(worst) = costs.first() {
            let note = format!("({}; {} cases)", worst.case.name, costs.len());
            report.add("CPU time of the costliest request", "coracle", worst.seconds, "s", note);
        }
        if let Some(worst) = costs.iter().max_by(|a, b| a.ratio.total_cmp(&b.ratio)) {
            report.add(
                "highest cost of four times the size",
                "coracle",
                worst.ratio,
                "times",
                format!("({})", worst.case.name),
            );
        }
        report.add("peak memory (RSS)", "coracle", proc_field(host.pid(), "status", "VmHWM:")? / 1024.0, "MB", "");
        growth::restart(&mut hosts[0])
    })
}

/// Returns the costs, the highest first.
fn measure(host: &Host, cases: &[Case], bytes: usize) -> anyhow::Result<Vec<Cost>> {
    let sender = Sender::new(host)?;
    let mut costs = Vec::new();
    let spent = || {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", host.pid()))?;
        anyhow::Ok(stat.split(' ').skip(13).take(2).filter_map(|ticks| ticks.parse::<f64>().ok()).sum::<f64>() / 100.0)
    };
    let cost_of = |case: &Case, count: usize| {
        let before = spent()?;
        sender.send(case, count)?;
        anyhow::Ok(spent()? - before)
    };
    for case in cases {
        let before = spent()?;
        let count = sender.send_largest(case, bytes)?;
        let mut cost = Cost { case: case.clone(), count, seconds: spent()? - before, ratio: 0.0 };
        if cost.seconds >= MEASURABLE {
            // Without the refusals of larger ones.
            cost.seconds = cost_of(case, count)?;
        }
        if cost.seconds >= MEASURABLE {
            cost.ratio = cost.seconds / cost_of(case, count / 4)?.max(0.01);
            let memory = proc_field(host.pid(), "status", "VmHWM:")? / 1024.0;
            println!(
                "{:6.2} s {:5.1} times, peak {memory:.0} MB: {} with {count} parts",
                cost.seconds, cost.ratio, case.name
            );
        }
        costs.push(cost);
    }
    costs.sort_by(|a, b| b.seconds.total_cmp(&a.seconds));
    std::thread::scope(|scope| {
        let dry_runs = costs.iter().filter(|cost| cost.case.path.contains("dryRun")).take(AT_ONCE);
        let threads: Vec<_> =
            dry_runs.map(|cost| scope.spawn(|| Sender::new(host)?.send(&cost.case, cost.count))).collect();
        threads.into_iter().try_for_each(|thread| thread.join().map_err(|_| anyhow!("a client panicked"))?.map(drop))
    })?;
    Ok(costs)
}

/// Returns the milliseconds of each request until the flag is set.
type Probe = fn(&Host, &AtomicBool) -> anyhow::Result<Vec<f64>>;

const PROBES: [(&str, Probe); 3] = [
    ("slowest health check", |host, is_over| {
        let [method, content_type, path] = ["GET", "application/json", "/readyz"].map(str::to_owned);
        let sender = Sender::new(host)?;
        let case = Case { name: path.clone(), method, content_type, path, body: String::new() };
        repeat(is_over, || sender.send(&case, 0).map(drop))
    }),
    ("slowest DNS query", |host, is_over| {
        traffic::from(&host.proc_dir(), || repeat(is_over, || traffic::resolves("web", WEB_IP)))
    }),
    ("slowest request to an Ingress", |host, is_over| repeat(is_over, || traffic::ask(&host.address, 80).map(drop))),
];

fn repeat(is_over: &AtomicBool, ask: impl Fn() -> anyhow::Result<()>) -> anyhow::Result<Vec<f64>> {
    let mut times = Vec::new();
    while times.is_empty() || !is_over.load(Ordering::Relaxed) {
        let started = Instant::now();
        ask()?;
        times.push(started.elapsed().as_secs_f64() * 1000.0);
        std::thread::sleep(PROBE_EVERY);
    }
    Ok(times)
}
