//! What `coracle --help` shows: the everyday commands, by task. `coracle help` lists all.

use std::fmt::Write as _;

use clap::Command;
use component_base::manual::ManualPage;

/// A heading, and its commands with a summary that fits one line.
const GROUPS: [(&str, &[(&str, &str)]); 4] = [
    (
        "Start a cluster",
        &[
            ("server", "Run a server: the control plane and a node"),
            ("agent", "Run a worker node that joins the servers"),
            ("dev", "Create disposable clusters on this machine, as kind does"),
            ("cluster", "Install and upgrade all machines from one file, over SSH"),
            ("import", "Move in from k3s or another cluster"),
        ],
    ),
    (
        "Use it",
        &[
            ("kubectl", "Run kubectl as the administrator"),
            ("kubeconfig", "Print a kubeconfig for another computer"),
            ("image", "Import images without a registry"),
        ],
    ),
    (
        "Keep it running",
        &[
            ("status", "Show all problems, each with its remedy"),
            ("settings", "Show or change settings"),
            ("token", "Create join tokens"),
            ("machine", "Remove or replace a machine, or let it join again"),
        ],
    ),
    (
        "Protect your data",
        &[
            ("backup", "Set up, take and test backups"),
            ("recover", "Undo a deletion or an upgrade, or recover from lost machines"),
            ("volume", "List and move local volumes, and keep standby copies"),
        ],
    ),
];

const ENDING: &str = "
To start a cluster with one node:
  coracle server
  coracle kubectl get nodes

`coracle COMMAND --help` has examples. `coracle help` lists all commands.";

pub(super) fn with_overview(cli: Command) -> Command {
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, commands) in GROUPS {
        let _ = writeln!(template, "\n{heading}:");
        for (name, summary) in commands {
            let _ = writeln!(template, "  {name:12}{summary}");
        }
    }
    cli.help_template(format!("{template}{ENDING}\nThe manual begins with {}.", ManualPage("README.md")))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;
    use config::Cli;

    use super::*;

    #[test]
    fn the_overview_has_at_most_fifteen_commands_and_all_exist() {
        let names = Vec::from_iter(GROUPS.iter().flat_map(|(_, commands)| *commands).map(|(name, _)| *name));
        assert!(names.len() <= 15);

        let cli = Cli::command();
        assert_eq!(names.iter().find(|name| cli.find_subcommand(name).is_none()), None);
    }

    #[test]
    fn the_other_commands_come_only_on_request() {
        let help = |line: &str| {
            let arguments = Vec::from_iter(line.split(' ').map(Into::into));
            super::super::for_people(&arguments).try_get_matches_from(&arguments).unwrap_err().to_string()
        };
        for line in ["coracle", "coracle -h", "coracle --help"] {
            assert!(help(line).contains("`coracle help`") && !help(line).contains("envtest"), "{}", help(line));
        }
        assert!(help("coracle help").contains("envtest"));
        assert!(!help("coracle token --help").contains("Start a cluster"));
    }
}
