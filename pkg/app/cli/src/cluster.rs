//! `coracle cluster`: the machines of a `cluster.yaml`.

use std::ffi::OsString;
use std::path::Path;
use std::sync::LazyLock;

use agent::labels::parse_taint;
use anyhow::bail;
use apimachinery::tree::json;
use clap::{CommandFactory as _, Parser as _};
use component_base::durable;
use config::cluster::{ClusterArguments, ClusterCommand};
use config::{Cli, Command, config_file, config_keys};
use fleet::{BinaryInfo, ClusterFile, Fleet, StoreIds};
use futures::future::LocalBoxFuture;

use crate::{ask, settings};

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
        let is_confirmed =
            matches!(command, ClusterCommand::Apply { yes: true, .. } | ClusterCommand::Reset { yes: true });
        let say = |line: &str| println!("{line}");
        let confirm = |question: &str| is_confirmed || ask(question);
        if matches!(command, ClusterCommand::Init) {
            return init(&path);
        }
        let file = ClusterFile::read(&path, PROGRAM)?;
        let fleet = Fleet { file, program: PROGRAM, patience: timeout, say: &say, confirm: &confirm };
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
            (fleet.say)(&format!("The cluster is ready. Use it with: export KUBECONFIG={}", target.display()));
        }
        ClusterCommand::Reset { .. } if fleet.reset().await? => {}
        ClusterCommand::Reset { .. } => bail!("nothing was changed: confirm the reset, or give --yes"),
    }
    Ok(())
}

/// Lets the store read the file `FORMAT` of another machine.
fn store_ids(text: &str) -> Option<StoreIds> {
    let directory = tempfile::tempdir().ok()?;
    std::fs::write(directory.path().join("FORMAT"), text).ok()?;
    let owner = membership::store_owner(directory.path()).ok()??;
    Some(StoreIds { member: owner.member, cluster: owner.cluster?, earlier: owner.earlier })
}

/// The file is private, because settings can have secrets.
fn init(path: &Path) -> anyhow::Result<()> {
    let text = fleet::TEMPLATE.replace("VERSION", env!("CARGO_PKG_VERSION"));
    crate::create_private(path, &text)?;
    println!("Wrote {}. Put in your machines, then run `coracle cluster plan`.", path.display());
    Ok(())
}

/// `coracle check-settings`: checks a configuration file on its machine, as a start would, and changes nothing.
pub fn check_settings(role: &str, file: &Path) -> anyhow::Result<()> {
    let parse = |more: &[&str]| {
        let line = ["coracle", role, "--config"].map(OsString::from).into_iter().chain([file.into()]);
        let expanded = config_file::expand(line.chain(more.iter().map(OsString::from)).collect())?;
        anyhow::Ok(Cli::try_parse_from(expanded.arguments))
    };
    let parsed = match parse(&[])? {
        // A machine learns its server when it joins.
        Err(error) if error.kind() == clap::error::ErrorKind::MissingRequiredArgument => {
            parse(&["--server=https://server"])?
        }
        parsed => parsed,
    };
    let first_lines =
        |error: clap::Error| error.to_string().trim_start_matches("error: ").split("\n\n").take(1).collect::<String>();
    match parsed.map_err(|error| anyhow::Error::msg(first_lines(error)))?.command {
        Command::Server(options) => server::check_values(&options).map(drop),
        _ => Ok(()),
    }
}
