//! What one more change costs in a cluster of a usual size, and of ten times that size. [`scenes`] is the table.
//!
//! The CPU time is that of the whole machine, so it includes nft and the commands. What the machine needs at rest is subtracted.

pub mod objects;
mod scenes;

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use hyper::Method;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::sleep;

use self::scenes::{Change, SCENES, Scene};
use crate::corpus::{Corpus, Installer};
use crate::hollow::{Node, Tally};
use crate::homelab::PROJECTS;
use crate::homelab::machine::{Machine, System};
use crate::homelab::meter::{all_programs, anonymous_total, node_seconds, peak_of};
use crate::load::until;
use crate::report::Report;

const HOLLOW_NODES: usize = 24;
const ROUNDS: usize = 5;
/// Some loops collect changes for a second.
const PAUSE: Duration = Duration::from_millis(1200);
const LINGERING: Duration = Duration::from_secs(5);
/// A new node imports images and tries its network.
const WARMING: Duration = Duration::from_secs(20);
const PATIENCE: Duration = Duration::from_mins(10);

#[derive(clap::Args)]
pub struct Options {
    /// Directory with objects.jsonl.zst, whose lines have the form {"project": NAME, "object": OBJECT}
    corpus: PathBuf,
    /// Measure only the clusters with one of these words in their name, such as Secrets
    #[arg(long, value_name = "WORD", value_delimiter = ',')]
    only: Vec<String>,
    /// Also measure this other binary of Coracle
    #[arg(long, value_name = "PROGRAM")]
    previous: Option<PathBuf>,
    /// Also measure Kubernetes' own programs from conda-forge
    #[arg(long)]
    kubernetes: bool,
    /// File for the rows, as JSON
    #[arg(long, default_value = "build/bench-changes.json")]
    pub output: PathBuf,
}

/// Objects are in the namespace `default` unless they name another.
enum Step {
    Apply(Value),
    Delete(Value),
    MakeUnready(String),
    Get(&'static str),
    /// Waits for work that a controller puts off.
    Linger,
    /// The arguments of `coracle`.
    Command(&'static str),
    /// The CRDs of a project of the corpus.
    Definitions(&'static str),
    /// The projects of the corpus, in the namespaces of this copy.
    Projects(usize),
}

pub async fn all(options: &Options, report: &mut Report) -> anyhow::Result<()> {
    e2e::hosts::prepare()?;
    let previous = options.previous.as_ref().map(|path| path.canonicalize()).transpose()?;
    let is_chosen = |scene: &&Scene| options.only.is_empty() || options.only.iter().any(|it| scene.name.contains(it));
    for scene in SCENES.iter().filter(is_chosen) {
        let peer = (options.kubernetes && scene.changes.iter().any(|it| it.has_peer)).then_some(System::Kubernetes);
        for system in [System::Coracle].into_iter().chain(previous.clone().map(System::Previous)).chain(peer) {
            let stage = Stage::start(system, &options.corpus).await?;
            stage.play(scene, report).await.with_context(|| scene.name)?;
        }
    }
    Ok(())
}

struct Round {
    cpu_seconds: f64,
    time: Duration,
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// A new cluster with one real node and some hollow ones, which would fail its checks of peers.
struct Stage<'a> {
    _nodes: JoinSet<()>,
    machine: Machine,
    corpus: &'a Path,
    runs_command: Cell<bool>,
}

impl<'a> Stage<'a> {
    async fn start(system: System, corpus: &'a Path) -> anyhow::Result<Self> {
        let machine = Machine::start_with(system, &["--disable=peer-checks"])?;
        machine.start_kube_proxy()?;
        let tally = Arc::new(Tally::default());
        let node = |number| Node::new(number, machine.target.clone(), tally.clone()).run();
        let _nodes = (0..HOLLOW_NODES).map(node).collect();
        until(PATIENCE, async || Ok(tally.registered.load(Ordering::Relaxed) == HOLLOW_NODES as u64)).await?;
        sleep(WARMING).await;
        Ok(Self { _nodes, machine, corpus, runs_command: Cell::new(false) })
    }

    async fn play(&self, scene: &Scene, report: &mut Report) -> anyhow::Result<()> {
        self.take((scene.base)(&self.machine.host.name)).await?;
        let changes = Vec::from_iter(scene.changes.iter().filter(|it| it.has_peer || self.machine.is_coracle()));
        let mut usual_costs = Vec::new();
        for (turn, (from, size)) in [(0, scene.size), (scene.size, 10 * scene.size)].into_iter().enumerate() {
            self.take((from..size).flat_map(scene.part)).await?;
            self.until_quiet(3 * PAUSE).await?;
            let (idle_before, mut samples) = (self.idle_share().await?, Vec::new());
            for change in &changes {
                samples.push(self.sample(change, turn * ROUNDS).await?);
            }
            // Either may include work that a loop has put off.
            let idle_share = idle_before.min(self.idle_share().await?);

            for (place, (change, (rounds, megabytes))) in changes.iter().zip(samples).enumerate() {
                let costs = rounds.iter().map(|round| round.cpu_seconds - idle_share * round.time.as_secs_f64());
                let millis = 1000.0 * median(costs.collect());
                let growth = usual_costs.get(place).map(|usual| format!(", {:.1} times", millis / usual));
                let what = format!("{size} {}: {}", scene.name, change.name);
                let note = format!("(+{megabytes:.0} MB{})", growth.unwrap_or_default());
                report.add(what.leak(), self.machine.name, millis, "ms", note);
                usual_costs.extend((turn == 0).then_some(millis));
            }
        }
        Ok(())
    }

    /// The rounds of a change, and the most megabytes that they add to the anonymous memory.
    async fn sample(&self, change: &Change, first: usize) -> anyhow::Result<(Vec<Round>, f64)> {
        let mut costs = Vec::new();
        let rounds = async {
            for round in first..first + ROUNDS {
                let (started, before) = (Instant::now(), node_seconds(&self.machine)?);
                self.take((change.steps)(round)).await?;
                sleep(PAUSE / 2).await;
                self.until_quiet(PAUSE / 2).await?;
                costs.push(Round { cpu_seconds: node_seconds(&self.machine)? - before, time: started.elapsed() });
            }
            Ok(())
        };
        let lasting = all_programs(&self.machine);
        let before = anonymous_total(&lasting);
        // The search for processes would disturb the other rows.
        let programs = || if self.runs_command.get() { all_programs(&self.machine) } else { lasting.clone() };
        let peak = peak_of(programs, rounds).await?;
        Ok((costs, peak - before))
    }

    /// It is a median like the costs, so that a rare timer counts in neither.
    async fn idle_share(&self) -> anyhow::Result<f64> {
        let mut shares = Vec::new();
        for _ in 0..ROUNDS {
            shares.push(self.share_during(PAUSE).await?);
        }
        Ok(median(shares))
    }

    /// The share of a core that the machine uses in the time to come.
    async fn share_during(&self, time: Duration) -> anyhow::Result<f64> {
        let before = node_seconds(&self.machine)?;
        sleep(time).await;
        Ok((node_seconds(&self.machine)? - before) / time.as_secs_f64())
    }

    async fn until_quiet(&self, time: Duration) -> anyhow::Result<()> {
        let share_max = if self.machine.is_coracle() { 0.05 } else { 0.25 };
        until(PATIENCE, async || Ok(self.share_during(time).await? < share_max)).await.context("it does not rest")
    }

    async fn take(&self, steps: impl IntoIterator<Item = Step>) -> anyhow::Result<()> {
        let target = &self.machine.target;
        let mut installer = Installer::new(target, "default".to_owned()).await?;
        for step in steps {
            match step {
                Step::Apply(object) => installer.insist_on(&object).await?,
                Step::Delete(object) => installer.delete(&object).await?,
                Step::MakeUnready(pod) => {
                    let path = format!("/api/v1/namespaces/default/pods/{pod}/status");
                    let patch = json!({"status": {"conditions": [{"type": "Ready", "status": "False"}]}});
                    installer.connection.call(Method::PATCH, &path, patch.to_string()).await?;
                }
                Step::Get(path) => drop(installer.connection.call(Method::GET, path, "").await?),
                Step::Linger => sleep(LINGERING).await,
                Step::Command(line) => self.run(line).await?,
                Step::Definitions(project) => {
                    Corpus::read_definitions(self.corpus, project)?.apply(target).await?;
                }
                Step::Projects(copy) => {
                    Corpus::read_stopped(self.corpus, &PROJECTS)?.copy(copy).apply(target).await?;
                }
            }
        }
        Ok(())
    }

    async fn run(&self, line: &str) -> anyhow::Result<()> {
        let mut command = self.machine.host.command(&self.machine.host.program);
        command.args(line.split(' '));
        self.runs_command.set(true);
        let output = tokio::process::Command::from(command).output().await?;
        self.runs_command.set(false);
        // Some commands end with 1 when they find a problem, such as nodes that answer no call.
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success() || !output.stdout.is_empty(), "coracle {line}: {error}");
        Ok(())
    }
}
