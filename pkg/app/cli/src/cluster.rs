//! `coracle cluster`: the machines of a `cluster.yaml`.

use std::path::Path;
use std::sync::LazyLock;
use std::time::Duration;

use agent::labels::parse_taint;
use anyhow::ensure;
use clap::CommandFactory as _;
use client::Client;
use component_base::durable;
use config::cluster::{ClusterArguments, ClusterCommand};
use config::machine::RemovalAnswers;
use config::{Cli, config_keys};
use fleet::{BinaryInfo, ClusterFile, DataFate, Fleet, MachineRemover, StoreIds};
use futures::future::LocalBoxFuture;
use serde_json::json;

use crate::machine::removal::MachineRemoval;
use crate::question::{allows, ask, choose};
use crate::settings;

static CLI: LazyLock<clap::Command> = LazyLock::new(Cli::command);

const PROGRAM: BinaryInfo = BinaryInfo {
    check_key: |key| config_keys::unknown(&CLI, key),
    role_reads: |role, key| config_keys::is_read_by(&CLI, role, key),
    settings: |read, keys| settings::of_machine(read, keys).map_err(|error| format!("{error:#}")),
    store_ids,
    parse_taint: |text| {
        parse_taint(text).map(|taint| json!(taint)).map_err(|error| error.to_string().replace("--node-taint ", ""))
    },
};

pub fn run(
    ClusterArguments { file: path, timeout, command }: ClusterArguments,
) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let answers = match command {
            ClusterCommand::Apply { yes, keep_data, .. } => RemovalAnswers { yes, keep_data },
            _ => RemovalAnswers::default(),
        };
        let remover = &FleetRemover { answers, patience: timeout };
        let say = |line: &str| println!("{line}");
        let confirm = |question: &str| answers.yes || ask(question);
        let allows = &|question: &str| answers.yes || allows(question);
        if matches!(command, ClusterCommand::Init) {
            return init(&path);
        }
        let file = ClusterFile::read(&path, PROGRAM)?;
        let fleet = Fleet { file, program: PROGRAM, patience: timeout, say: &say, confirm: &confirm, allows, remover };
        let outcome = run_on(&fleet, command, &path).await;
        fleet.close().await;
        outcome
    })
}

async fn run_on(fleet: &Fleet<'_>, command: ClusterCommand, path: &Path) -> anyhow::Result<()> {
    match command {
        ClusterCommand::Init => {}
        ClusterCommand::Plan => fleet.plan().await?,
        ClusterCommand::Kubeconfig => print!("{}", fleet.kubeconfig().await?),
        ClusterCommand::Apply { write_kubeconfig, .. } => {
            let target = write_kubeconfig.unwrap_or_else(|| path.with_extension("kubeconfig"));
            fleet.apply().await?;
            let text = fleet.kubeconfig().await?;
            if std::fs::read_to_string(&target).ok().as_ref() != Some(&text) {
                durable::write_private(&std::path::absolute(&target)?, text.as_bytes())?;
            }
            (fleet.say)("Faults of the network between new machines take a minute to show in `coracle status`.");
            (fleet.say)(&format!("The cluster is ready. Use it with: export KUBECONFIG={}", target.display()));
        }
        ClusterCommand::Reset { yes, keep_data } => {
            let is_done = fleet.reset(&|| fate_of_data(yes, keep_data)).await?;
            ensure!(is_done, "nothing was changed: confirm the reset, or give --yes");
        }
    }
    Ok(())
}

fn fate_of_data(yes: bool, keep_data: bool) -> Option<DataFate> {
    const QUESTION: &str = "Remove Coracle from these machines";
    match (yes, keep_data) {
        (_, true) => (yes || ask(&format!("{QUESTION}, and keep their data?"))).then_some(DataFate::Keep),
        (true, false) => Some(DataFate::Delete),
        (false, false) => {
            let question = format!("{QUESTION}, and delete this data for good? You can also keep the data.");
            choose(&question, &["yes", "keep"])
                .map(|word| if word == "keep" { DataFate::Keep } else { DataFate::Delete })
        }
    }
}

struct FleetRemover {
    answers: RemovalAnswers,
    patience: Duration,
}

fn removal_error(error: anyhow::Error) -> fleet::Error {
    fleet::Error::Removal(format!("{error:#}"))
}

impl MachineRemover for FleetRemover {
    fn show<'a>(&'a self, client: Client, name: &'a str) -> LocalBoxFuture<'a, Result<(), fleet::Error>> {
        Box::pin(
            async move { MachineRemoval::new(client, name, self.answers).print_data().await.map_err(removal_error) },
        )
    }

    fn remove<'a>(&'a self, client: Client, name: &'a str) -> LocalBoxFuture<'a, Result<bool, fleet::Error>> {
        let removal =
            MachineRemoval { drain_patience: self.patience, ..MachineRemoval::new(client, name, self.answers) };
        Box::pin(async move { removal.run().await.map_err(removal_error) })
    }
}

/// Lets the store read the file `FORMAT` of another machine.
fn store_ids(text: &str) -> Option<StoreIds> {
    let directory = tempfile::tempdir().ok()?;
    std::fs::write(directory.path().join("FORMAT"), text).ok()?;
    let owner = membership::store_owner(directory.path()).ok()??;
    Some(StoreIds { member: owner.member, timeline: owner.timeline()? })
}

/// The file is private, because settings can have secrets.
fn init(path: &Path) -> anyhow::Result<()> {
    let text = fleet::TEMPLATE.replace("VERSION", env!("CARGO_PKG_VERSION"));
    crate::create_private(path, &text)?;
    println!("Wrote {}. Put in your machines, then run `coracle cluster plan`.", path.display());
    Ok(())
}
