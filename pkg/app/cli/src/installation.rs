//! The arguments and questions of `install.sh`, `coracle-killall` and `coracle-uninstall`. The crate [`installer`] does the work.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use clap::error::ErrorKind;
use config::machine::InstallerCommand;
use installer::killall::KillScope;
use installer::uninstall::DataFate;
use installer::{NodeDirectories, require_root};

use crate::local_service::LocalService;
use crate::machine::local_data;
use crate::output::printable;
use crate::question;

const QUESTION: &str =
    "Move its volumes to other nodes and leave the cluster, keep the data here, or delete it for good?";

pub fn run(command: InstallerCommand) -> anyhow::Result<()> {
    match command {
        InstallerCommand::Install { archive, arguments } => {
            installer::install::run(&archive, &arguments, &|| question::allows("Go on with the upgrade?"))
        }
        InstallerCommand::NameClosed { replaced, future_config } => {
            installer::install::name_closed(&replaced, future_config.as_deref());
            Ok(())
        }
        InstallerCommand::Killall { arguments } => {
            let scope = parse_killall(&arguments).unwrap_or_else(|error| error.exit());
            require_root("coracle-killall")?;
            installer::killall::run(&NodeDirectories::find()?, scope)
        }
        InstallerCommand::Uninstall { bin_dir, arguments } => uninstall(&bin_dir, &arguments),
        InstallerCommand::TrySandbox { command } => crate::sandbox_trial::run(&command),
    }
}

fn unknown_argument(argument: &str, known: &str) -> clap::Error {
    clap::Error::raw(ErrorKind::UnknownArgument, format!("unknown argument {argument}: give {known}\n"))
}

fn parse_killall(arguments: &[String]) -> Result<KillScope, clap::Error> {
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        [] => Ok(KillScope::Everything),
        ["--pods"] => Ok(KillScope::Pods),
        ["--network"] => Ok(KillScope::Network),
        ["--pods" | "--network", other, ..] | [other, ..] => {
            Err(unknown_argument(other, "either --pods or --network, or nothing"))
        }
    }
}

/// Returns the fate of the data if a flag names one, and whether this is a dry run.
fn parse_uninstall(arguments: &[String]) -> Result<(Option<DataFate>, bool), clap::Error> {
    let (mut fate, mut is_dry) = (None, false);
    for argument in arguments {
        match argument.as_str() {
            "--purge" | "--yes" | "-y" => fate = fate.or(Some(DataFate::Delete)),
            "--keep-data" => fate = Some(DataFate::Keep),
            "--dry-run" => is_dry = true,
            other => return Err(unknown_argument(other, "--keep-data, --dry-run or --purge")),
        }
    }
    Ok((fate, is_dry))
}

fn uninstall(bin_dir: &Path, arguments: &[String]) -> anyhow::Result<()> {
    let (given_fate, is_dry) = parse_uninstall(arguments).unwrap_or_else(|error| error.exit());
    require_root("coracle-uninstall")?;
    let directories = NodeDirectories::find()?;
    installer::uninstall::check_data_dir(&directories.data)?;

    let has_data = name_data(&directories.data);
    if is_dry {
        return Ok(());
    }
    let fate = match given_fate {
        Some(fate) => fate,
        None if has_data => ask_for_fate(&directories.data)?,
        None => DataFate::Delete,
    };
    installer::uninstall::run(&directories, fate, bin_dir)
}

fn ask_for_fate(data_dir: &Path) -> anyhow::Result<DataFate> {
    ensure!(
        question::is_at_terminal(),
        "nothing is removed: give --purge to delete this data for good, or --keep-data to leave it here"
    );

    loop {
        match question::choose(QUESTION, &["move", "keep", "delete"]).context("nothing is removed")? {
            "keep" => return Ok(DataFate::Keep),
            "delete" => return Ok(DataFate::Delete),
            _ => move_volumes()?,
        }
        if !name_data(data_dir) {
            return Ok(DataFate::Delete);
        }
    }
}

/// Returns whether there is any. What cannot be listed counts as data.
fn name_data(data_dir: &Path) -> bool {
    let items = local_data::all(data_dir).unwrap_or_else(|_| vec![("everything in".to_owned(), data_dir.to_owned())]);
    if !items.is_empty() {
        eprintln!("This machine holds:");
    }
    for (what, path) in &items {
        eprintln!("  {}", printable(&format!("{what}: {}", path.display())));
    }
    !items.is_empty()
}

fn move_volumes() -> anyhow::Result<()> {
    let node = LocalService::only(None)?.setting("node-name");
    ensure!(!node.is_empty(), "cannot tell the name of this node, so nothing is removed");

    if !Command::new("/proc/self/exe").args(["machine", "remove", "--yes", &node]).status()?.success() {
        eprintln!("You can also run `coracle machine remove {node}` on a server, and then answer here.");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_unknown_argument_deletes_the_data() {
        let parse = |line: &str| parse_uninstall(&words(line)).ok();
        assert_eq!(parse("--keep-data --yes"), Some((Some(DataFate::Keep), false)));
        assert_eq!(parse("-y --dry-run"), Some((Some(DataFate::Delete), true)));
        for line in ["--keep", "keep-data", "-k", "--dryrun", "--version", "--no-purge", "-n", "--purge agent"] {
            assert_eq!(parse(line), None, "{line}");
        }
    }

    #[test]
    fn no_unknown_argument_stops_the_node() {
        let parse = |line: &str| parse_killall(&words(line)).ok();
        assert!(matches!(parse(""), Some(KillScope::Everything)));
        assert!(matches!(parse("--network"), Some(KillScope::Network)));
        for line in ["--dry-run", "pods", "--pods --network", "--network -n"] {
            assert!(parse(line).is_none(), "{line}");
        }
    }

    fn words(line: &str) -> Vec<String> {
        line.split_whitespace().map(str::to_owned).collect()
    }
}
