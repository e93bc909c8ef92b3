//! Looks for races: the controllers and the scheduler run together while a [`network`] delays each of their watches and
//! requests by a seeded amount.
//!
//! In each round, the users of all [`stories`] take a few random steps side by side, and the loops may start again. When
//! nobody writes any more, the cluster must be as each story expects. The loops' time is simulated, so delays cost
//! nothing, and a busy machine changes no verdict.
//!
//! | Variable | Effect |
//! |---|---|
//! | `SEED=7`, `SEED=1-200` | Plays these seeds, and lists those that fail |
//! | `RACE_STORY=quota` | Plays only the stories whose names contain this, with the same steps and delays |
//! | `RACE_TRACE=1` | Prints each write, and each event when it reaches a loop |
//!
//! A seed fixes steps and delays. Generated names and the order within one instant still vary, so a failure may need a few
//! runs to show again.

mod cluster;
mod kubelets;
mod network;
mod server;
mod state;
mod stories;
mod user;

use std::cell::Cell;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use futures::future::join_all;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use self::cluster::Cluster;
use self::state::State;
use self::stories::Story;
use self::user::User;

/// They are fixed, so that a change is not blamed for a race that it did not bring.
const SEEDS: RangeInclusive<u64> = 1..=2;
const ROUNDS: u32 = 4;
/// Longer than the timers that recount and retry.
const AFTERWARDS: Duration = Duration::from_mins(2);

thread_local! {
    /// The loops catch their panics and go on, but none may happen.
    static PANICS: Cell<usize> = const { Cell::new(0) };
}

/// Random numbers that depend on nothing but the key.
fn seeded(key: impl Hash) -> StdRng {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    StdRng::seed_from_u64(hasher.finish())
}

struct Player {
    story: Box<dyn Story>,
    user: User,
}

impl Player {
    async fn begin(&mut self) {
        self.user.create_namespace().await;
        self.story.begin(&mut self.user).await;
    }

    async fn play(&mut self, before: &State) {
        for _ in 0..self.user.random.random_range(0..=3) {
            self.story.step(&mut self.user, before).await;
        }
    }
}

fn check(players: &[Player], state: &State) -> Result<()> {
    let problem = |Player { story, user }: &Player| {
        let error = story.check(&state.of(&user.namespace)).err()?;
        Some(format!("{}: {error:#}", user.namespace))
    };
    let problems: Vec<String> = players.iter().filter_map(problem).collect();
    ensure!(problems.is_empty(), "{}", problems.join("\n"));
    Ok(())
}

/// Plays the stories whose names contain `only`.
async fn play(seed: u64, only: &str, cluster: &Cluster) -> Result<()> {
    let chosen = stories::all().into_iter().filter(|(name, _)| name.contains(only));
    let mut players: Vec<Player> = chosen.map(|(name, story)| Player { story, user: cluster.user(name) }).collect();
    assert!(!players.is_empty(), "RACE_STORY={only} matches no story");

    join_all(players.iter_mut().map(Player::begin)).await;
    let mut state = cluster.settle(&|state| check(&players, state)).await.context("at the start")?;

    for round in 1..=ROUNDS {
        cluster.network.begin_round(round);
        let steps = join_all(players.iter_mut().map(|player| player.play(&state)));
        tokio::join!(steps, cluster.restart_some(seeded((seed, round))));
        state = cluster.settle(&|state| check(&players, state)).await.with_context(|| format!("in round {round}"))?;
    }

    tokio::time::sleep(AFTERWARDS).await;
    let later = cluster.state().await;
    check(&players, &later).context("afterwards")?;
    ensure!(later.pod_uids() == state.pod_uids(), "pods came or went afterwards");
    ensure!(PANICS.get() == 0, "a loop has panicked");
    Ok(())
}

fn play_each(seeds: impl IntoIterator<Item = u64>, only: &str) {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        PANICS.set(PANICS.get() + 1);
        report(panic);
    }));

    let mut failed = Vec::new();
    for seed in seeds {
        eprintln!("SEED={seed} RACE_STORY={only}");
        let run = || Cluster::run(seed, async |cluster| play(seed, only, cluster).await);
        let outcome = std::thread::scope(|scope| scope.spawn(run).join());
        if let Err(error) = outcome.unwrap_or_else(|_| Err(anyhow!("by a panic"))) {
            eprintln!("seed {seed} fails {error:#}");
            failed.push(format!("SEED={seed}"));
        }
    }
    assert!(failed.is_empty(), "these seeds fail with RACE_STORY={only}: {}", failed.join(", "));
}

#[test]
fn the_cluster_settles_however_late_the_watches_are() {
    play_each(testkit::chosen_seeds().unwrap_or(SEEDS), &std::env::var("RACE_STORY").unwrap_or_default());
}

/// With these seeds, the watch of Jobs is far behind that of pods.
#[test]
fn a_job_runs_no_finished_pod_again() {
    play_each([16, 18], "jobs");
}

/// With seed 6, an object goes before the watch of its kind has begun. With seed 10, a count meets an outdated quota.
#[test]
fn a_quota_misses_no_deletion() {
    play_each([6, 10], "quota");
}
