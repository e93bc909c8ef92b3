//! The weight of a node as people use it at home. Each system gets a host with its own disk, and all run side by side.

mod limit;
pub mod load;
pub mod machine;
pub mod meter;

use std::path::PathBuf;
use std::time::Duration;

use futures::future::try_join_all;
use tokio::time::sleep;

use self::machine::{Machine, System};
use self::meter::{Counters, peak_during};
use crate::corpus::Corpus;
use crate::report::Report;

pub const PROJECTS: [&str; 14] = [
    "argo-cd",
    "cert-manager",
    "cloudnative-pg",
    "external-dns",
    "external-secrets",
    "external-snapshotter",
    "flux2",
    "gateway-api",
    "kube-prometheus",
    "longhorn",
    "metallb",
    "node-feature-discovery",
    "traefik-helm-chart",
    "velero",
];
const RELEASES: usize = 40;
/// The disk has taken the writes of the setup by then.
const SETTLING: Duration = Duration::from_secs(60);

#[derive(clap::Args)]
pub struct Options {
    /// Directory with objects.jsonl.zst, whose lines have the form {"project": NAME, "object": OBJECT}
    corpus: PathBuf,
    /// How long the resting node is measured
    #[arg(long, value_name = "COUNT", default_value_t = 10)]
    minutes: u64,
    /// Also measure this other binary of Coracle
    #[arg(long, value_name = "PROGRAM")]
    previous: Option<PathBuf>,
    /// Also measure Kubernetes' own programs from conda-forge
    #[arg(long)]
    kubernetes: bool,
    /// Leave out the rows with a limit of memory, and with ten times the size
    #[arg(long)]
    quick: bool,
    /// File for the rows, as JSON
    #[arg(long, default_value = "build/bench-homelab.json")]
    pub output: PathBuf,
}

pub async fn all(options: &Options, report: &mut Report) -> anyhow::Result<()> {
    let corpus = Corpus::read_stopped(&options.corpus, &PROJECTS)?;
    let mut systems = vec![System::Coracle];
    systems.extend(options.previous.as_ref().map(|path| path.canonicalize().map(System::Previous)).transpose()?);
    systems.extend(options.kubernetes.then_some(System::Kubernetes));

    e2e::hosts::prepare()?;
    let mut machines = systems.into_iter().map(Machine::start).collect::<anyhow::Result<Vec<_>>>()?;
    try_join_all(machines.iter().map(|machine| load::install(&machine.target, &corpus))).await?;
    let clients = Vec::from_iter(machines.iter().map(load::Clients::start));
    sleep(SETTLING).await;

    let before = machines.iter().map(Counters::read).collect::<anyhow::Result<Vec<_>>>()?;
    sleep(Duration::from_mins(options.minutes)).await;
    for ((machine, before), clients) in machines.iter().zip(&before).zip(&clients) {
        clients.check()?;
        meter::report_rest(machine, before, report)?;
    }

    for (machine, clients) in machines.iter_mut().zip(&clients) {
        let peak = peak_during(machine, load::start_operators_and_helm(&machine.target)).await?;
        report.add("homelab: control plane, peak while operators and Helm start", machine.name, peak, "MB", "");
        if options.quick {
            continue;
        }

        limit::survive(machine, clients, report).await?;
        corpus.copies(9).apply(&machine.target).await?;
        load::add_releases(&machine.target, RELEASES..10 * RELEASES).await?;
        let peak = peak_during(machine, load::start_slow_readers(&machine.target)).await?;
        report.add("homelab: ten times the size, peak while 50 readers of Secrets start", machine.name, peak, "MB", "");
    }
    Ok(())
}
