//! Adds examples to the help, and shortens it for the commands with many flags.

use clap::{Arg, ArgAction, Command};

/// The help of a command shows the lines that start with it.
const EXAMPLES: &str = include_str!("examples.txt");

/// The flags that `server --help` and `agent --help` show. `coracle help server` has all.
const COMMON_FLAGS: [&str; 13] = [
    "config",
    "data-dir",
    "log-level",
    "server",
    "token",
    "token-file",
    "node-name",
    "node-ip",
    "node-label",
    "tls-san",
    "vip",
    "write-kubeconfig",
    "disable-agent",
];

/// The recovery file or the machine's configuration gives these, and all flags of the bucket.
const RARE_BACKUP_FLAGS: [&str; 6] =
    ["config", "data-dir", "snapshot-dir", "node-name", "secrets-encryption-key-file", "line"];
/// `coracle backup` and `recover` do the everyday work of the others.
const COMMON_VOLUME_COMMANDS: [&str; 5] = ["ls", "move", "standby", "acknowledge", "unlock"];
const AFTER_BACKUP: &str = "\
`coracle recover` brings back an application, the data of a lost node, or everything.
`coracle volume move` moves a PVC's data to another node.
For single steps, such as deleting a backup, see `coracle help snapshot` and `coracle help volume`.";

pub(super) fn improve(cli: Command) -> Command {
    cli.mut_subcommands(|command| {
        let command = match command.get_name() {
            "server" | "agent" => with_short_help(shortened(command, "", |flag| COMMON_FLAGS.contains(&flag))),
            "recover" => with_short_help(shortened(command, "", is_common_for_backups)),
            "backup" => with_short_help(hide_flags(command, is_common_for_backups))
                .mut_subcommands(|inner| shortened(inner, "backup ", is_common_for_backups))
                .after_help(AFTER_BACKUP),
            "volume" => with_short_help(with_common_commands(command)),
            _ => command,
        };
        with_examples(command, "coracle")
    })
}

fn is_common_for_backups(flag: &str) -> bool {
    !flag.starts_with("etcd-s3") && !RARE_BACKUP_FLAGS.contains(&flag)
}

fn with_common_commands(volume: Command) -> Command {
    let is_rare = |inner: &Command| !COMMON_VOLUME_COMMANDS.contains(&inner.get_name());
    let row = |inner: &Command| {
        format!("  {}\n          {}", inner.get_name(), inner.get_about().cloned().unwrap_or_default())
    };
    let rows = Vec::from_iter(volume.get_subcommands().filter(|inner| is_rare(inner)).map(row));

    volume
        .after_help(
            "For backups, use `coracle backup` and `coracle recover`. `coracle help volume` lists more commands.",
        )
        .after_long_help(format!("Commands for single steps:\n{}", rows.join("\n")))
        .mut_subcommands(|inner| if is_rare(&inner) { inner.hide(true) } else { inner })
}

fn hide_flags(command: Command, is_common: fn(&str) -> bool) -> Command {
    command.mut_args(|flag| if flag.get_long().is_none_or(is_common) { flag } else { flag.hide_short_help(true) })
}

fn shortened(command: Command, parent: &str, is_common: fn(&str) -> bool) -> Command {
    let whole = command.get_after_help().cloned().unwrap_or_default();
    let mut rest = format!("These are the common flags; `coracle help {parent}{}` lists all.", command.get_name());
    if has_own_examples(&command) {
        rest = format!("{whole}\n\n{rest}");
    }
    hide_flags(command, is_common).after_long_help(whole).after_help(rest)
}

fn has_own_examples(command: &Command) -> bool {
    command.get_after_help().is_some_and(|text| text.to_string().contains("Example"))
}

/// Lets `--help` mean `-h`.
fn with_short_help(command: Command) -> Command {
    let help = Arg::new("help").short('h').long("help").help("Print help").action(ArgAction::HelpShort);
    command.disable_help_flag(true).arg(help.global(true).help_heading(None))
}

fn with_examples(mut command: Command, parent: &str) -> Command {
    let name = format!("{parent} {}", command.get_name());
    let is_own = |line: &&str| line.strip_prefix(&name).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '));
    let is_hidden = |line: &str| {
        let inner = line[name.len()..].split_whitespace().next().and_then(|word| command.find_subcommand(word));
        inner.is_some_and(Command::is_hide_set)
    };
    let own: Vec<&str> = EXAMPLES.lines().filter(|line| is_own(line) && !is_hidden(line)).collect();
    if own.is_empty() || has_own_examples(&command) {
        return command;
    }

    let examples = format!("Examples:\n  {}", own.join("\n  "));
    if let Some(text) = command.get_after_long_help().cloned() {
        command = command.after_long_help(format!("{examples}\n\n{text}"));
    }
    let text = command.get_after_help().cloned().unwrap_or_default();
    command.after_help(format!("{examples}\n\n{text}")).mut_subcommands(|inner| with_examples(inner, &name))
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory as _, Parser as _};
    use config::Cli;

    use super::*;

    #[test]
    fn every_example_parses() {
        let wrong: Vec<_> = EXAMPLES.lines().filter(|line| Cli::try_parse_from(line.split(' ')).is_err()).collect();
        assert_eq!(wrong, [""; 0]);
    }

    #[test]
    fn the_long_lists_of_flags_come_only_on_request() {
        let help = |line: &str| improve(Cli::command()).try_get_matches_from(line.split(' ')).unwrap_err().to_string();
        for role in ["server", "agent"] {
            let short = help(&format!("coracle {role} --help"));
            assert!(short.lines().count() < 80 && short.contains(&format!("`coracle help {role}`")), "{short}");
            assert_eq!(short, help(&format!("coracle {role} -h")));
            assert!(help(&format!("coracle help {role}")).contains("--max-pods") && !short.contains("--max-pods"));
        }
        assert!(help("coracle server remove --help").contains("Usage: coracle server remove"));
    }

    #[test]
    fn the_single_steps_of_backups_come_only_on_request() {
        let help = |line: &str| improve(Cli::command()).try_get_matches_from(line.split(' ')).unwrap_err().to_string();
        for (short, long, word) in [
            ("volume --help", "help volume", "promote"),
            ("backup test --help", "help backup test", "--etcd-s3-bucket"),
            ("recover --help", "help recover", "--etcd-s3-bucket"),
        ] {
            assert_eq!(
                [short, long].map(|line| help(&format!("coracle {line}")).contains(word)),
                [false, true],
                "{short}"
            );
        }
    }

    #[test]
    fn every_command_has_short_help_with_an_example() {
        for command in improve(Cli::command()).get_subcommands().filter(|command| !command.is_hide_set()) {
            let help = command.clone().term_width(100).render_help().to_string();
            assert!(help.contains("Example") && help.lines().count() < 100, "{help}");
        }
    }
}
