//! Repeated `kill -9` of the leader under steady writes.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use histories::client::value_of;
use histories::watch::{self, Change, Watcher};
use hyper::Method;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use testkit::Wait;
use tokio::time::sleep;

use crate::KillOptions;
use crate::group::Group;
use crate::probes;
use crate::watching::{LAST, Watchers, create_namespace};
use crate::writers::{Load, writer};

const WRITERS: usize = 64;
const PATIENCE: Duration = Duration::from_secs(5);
/// Limits for the first acknowledged write (99th percentile and maximum) and for the controllers.
const FIRST_P99: Duration = Duration::from_secs(1);
const FIRST_WORST: Duration = Duration::from_secs(2);
const LOOPS: Duration = Duration::from_secs(5);
/// Time limit for each of them.
const LIMIT: Duration = Duration::from_secs(30);
/// Time limit for a killed server to rejoin.
const BACK_LIMIT: Duration = Duration::from_secs(60);

/// The result of one kill.
struct Round {
    first: Duration,
    /// Recovery time of the scheduler and the controllers.
    loops: [Option<Duration>; 2],
    /// Whether the killed server ran them.
    held: [bool; 2],
    back: Duration,
}

/// Kills the leader as often as requested. A late recovery is slow; one that never comes, or a lost write, is wrong.
pub async fn run(options: &KillOptions, seed: u64) -> anyhow::Result<()> {
    let group = Arc::new(Group::start(1).await?);
    let mut caller = group.caller(PATIENCE);
    let untouched = probes::pods(&mut caller).await?;
    let (path, from) = create_namespace(&mut caller).await?;

    let load = Arc::new(Load::new(&path));
    let watchers = Watchers::start(&group, &path, from);
    let every = Duration::from_secs(1) * u32::try_from(WRITERS)? / u32::try_from(options.rate.max(1))?;
    let writers: Vec<_> =
        (0..WRITERS).map(|number| tokio::spawn(writer(load.clone(), group.caller(PATIENCE), number, every))).collect();

    let mut random = StdRng::seed_from_u64(seed);
    let begun = Instant::now();
    let mut rounds = Vec::new();
    while rounds.len() < options.count && begun.elapsed() < Duration::from_secs(options.duration) {
        sleep(Duration::from_millis(random.random_range(200..700))).await;
        let round = kill(&group, &load, rounds.len()).await.with_context(|| format!("kill {}", rounds.len() + 1))?;
        println!("{}", line(rounds.len() + 1, &round));
        rounds.push(round);
    }
    let seconds = load.origin.elapsed().as_secs_f64();
    load.stop.store(true, Ordering::Relaxed);
    let mut last = HashMap::new();
    for writer in writers {
        last.extend(writer.await?);
    }
    let (watchers, odd) = watchers.finish(&mut caller).await?;
    let mut breaches = ends(&group, &path, &last).await;
    breaches.extend(odd);
    let now = probes::containers(&mut caller).await;
    if now != untouched {
        breaches.push(format!("pods were touched: {untouched:?}, now {now:?}"));
    }
    let acks = std::mem::take(&mut *load.record.lock());
    println!(
        "{} writes acknowledged, {:.0}/s over all; {} looked for; {} events to each of {} watchers",
        acks.acknowledged.len(),
        acks.acknowledged.len() as f64 / seconds,
        acks.looked,
        watchers.first().map_or(0, |watcher| watcher.events.len()),
        watchers.len(),
    );
    breaches.extend(acks.violations);
    breaches.extend(watched(&watchers));
    breaches.extend(watch::violations(&watchers, &acks.acknowledged));
    judge(&rounds, breaches, options)
}

fn judge(rounds: &[Round], mut breaches: Vec<String>, options: &KillOptions) -> anyhow::Result<()> {
    if let Some(at) = rounds.iter().position(|round| round.loops.contains(&None)) {
        breaches.push(format!("the scheduler or the controllers did nothing for {LIMIT:?} after kill {}", at + 1));
    }

    for what in measured(rounds) {
        if options.untimed {
            println!("slow: {what}");
        } else {
            testkit::slow(&what);
        }
    }

    for breach in breaches.iter().take(20) {
        println!("BREACH {breach}");
    }
    ensure!(breaches.is_empty(), "{} breaches in {} kills, first: {}", breaches.len(), rounds.len(), breaches[0]);
    Ok(())
}

/// Kills the leader once and waits for complete recovery.
async fn kill(group: &Group, load: &Load, number: usize) -> anyhow::Result<Round> {
    let mut caller = group.caller(PATIENCE);
    let leader = group.leader().await.context("nobody leads")?;
    let name = group.servers[leader].name.clone();
    let held = probes::holders(&mut caller).await.map(|holder| holder.as_deref() == Some(&name));
    load.killed();
    let begun = Instant::now();
    group.servers[leader].host.lock().kill()?;
    let probing = tokio::spawn(probes::loops(group.caller(PATIENCE), format!("probe-{number}"), begun, LIMIT));
    let first = Wait::polling().within(LIMIT).until(async || load.first().context("no write is acknowledged")).await?;
    let loops = probing.await?;
    let again = Instant::now();
    group.launch(leader)?;
    let is_back = async || {
        let members = group.members().await;
        let all_vote =
            members.len() == group.servers.len() && members.iter().all(|member| member.voter && member.reachable);
        ensure!(all_vote, "{name} is not back");
        Ok(())
    };
    Wait::every(Duration::from_millis(50)).within(BACK_LIMIT).until(is_back).await?;
    Ok(Round { first, loops, held, back: again.elapsed() })
}

fn line(number: usize, round: &Round) -> String {
    let loops = |at: usize| {
        let time = round.loops[at].map_or("never".to_owned(), |time| format!("{:.2} s", time.as_secs_f32()));
        format!("{time}{}", if round.held[at] { " (took over)" } else { "" })
    };
    format!(
        "kill {number}: first write {:.3} s, scheduler {}, controllers {}, back after {:.1} s",
        round.first.as_secs_f32(),
        loops(0),
        loops(1),
        round.back.as_secs_f32()
    )
}

/// At the end, every server returns the values that were written last.
async fn ends(group: &Group, path: &str, last: &HashMap<String, u64>) -> Vec<String> {
    let mut breaches = Vec::new();
    let mut caller = group.caller(LIMIT);
    for server in 0..caller.servers() {
        let list = caller.call(server, Method::GET, path, "").await.success().unwrap_or_default();
        let items = list["items"].as_array().into_iter().flatten();
        let there: HashMap<String, u64> = items
            .filter_map(|item| Some((item["metadata"]["name"].as_str()?.to_owned(), value_of(item)?)))
            .filter(|(name, _)| name != LAST)
            .collect();
        let wrong = last.iter().filter(|(name, value)| there.get(*name) != Some(value)).count();
        if wrong > 0 || there.len() != last.len() {
            let has = there.len();
            let should = last.len();
            breaches.push(format!("server {} has {has} of {should} objects, {wrong} wrong", server + 1));
        }
    }
    breaches
}

/// Watchers see each object count upwards without a gap.
fn watched(watchers: &[Watcher]) -> Vec<String> {
    let mut breaches = Vec::new();
    for Watcher { name, events, .. } in watchers {
        let mut counts: HashMap<&str, u64> = HashMap::new();
        for event in events.iter().filter(|event| event.change != Change::Deleted) {
            let count = counts.entry(&event.object).or_default();
            if event.value != *count + 1 {
                breaches.push(format!("{name} was told {event:?} after {count}"));
            }
            *count = event.value;
        }
    }
    breaches
}

/// Prints the distributions and the exceeded limits.
fn measured(rounds: &[Round]) -> Vec<String> {
    let mut breaches = Vec::new();
    let first = sorted(rounds.iter().map(|round| round.first));
    print("first acknowledged write", &first);
    for (limit, share, what) in
        [(FIRST_P99, 0.99, "99 % of first writes"), (FIRST_WORST, 1.0, "the slowest first write")]
    {
        let time = at(&first, share);
        if time > limit {
            breaches.push(format!("{what} took {time:?}, more than {limit:?}"));
        }
    }
    let mut slow = BTreeMap::new();
    for (number, what) in [(0, "the scheduler"), (1, "the controllers")] {
        for held in [true, false] {
            let of = rounds.iter().filter(|round| round.held[number] == held);
            let times = sorted(of.map(|round| round.loops[number].unwrap_or(LIMIT)));
            print(&format!("{what}, {}", if held { "taken over" } else { "elsewhere" }), &times);
            *slow.entry(what).or_insert(0) += times.iter().filter(|time| **time > LOOPS).count();
        }
    }
    print("killed server back", &sorted(rounds.iter().map(|round| round.back)));
    let slow = slow.into_iter().filter(|(_, count)| *count > 0);
    breaches.extend(slow.map(|(what, count)| format!("{what} took longer than {LOOPS:?} {count} times")));
    breaches
}

fn sorted(times: impl Iterator<Item = Duration>) -> Vec<Duration> {
    let mut times: Vec<Duration> = times.collect();
    times.sort();
    times
}

fn at(times: &[Duration], share: f64) -> Duration {
    let index = (times.len().saturating_sub(1) as f64 * share).round() as usize;
    times.get(index).copied().unwrap_or_default()
}

fn print(what: &str, times: &[Duration]) {
    let at = |share: f64| at(times, share).as_secs_f32();
    println!("{what}: {} times, median {:.3} s, p99 {:.3} s, max {:.3} s", times.len(), at(0.5), at(0.99), at(1.0));
}
