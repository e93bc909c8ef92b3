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

pub(super) fn improve(cli: Command) -> Command {
    cli.mut_subcommands(|command| {
        let is_long = ["server", "agent"].contains(&command.get_name());
        with_examples(if is_long { shortened(command) } else { command }, "coracle")
    })
}

fn shortened(command: Command) -> Command {
    let whole = command.get_after_help().cloned().unwrap_or_default();
    let rest = format!("These are the common flags; `coracle help {}` lists all.", command.get_name());
    let command = command.after_long_help(whole).after_help(rest).mut_args(|flag| {
        let is_common = flag.get_long().is_some_and(|name| COMMON_FLAGS.contains(&name));
        flag.hide_short_help(!is_common)
    });

    let help = Arg::new("help").short('h').long("help").help("Print help").action(ArgAction::HelpShort);
    command.disable_help_flag(true).arg(help.global(true).help_heading(None))
}

fn with_examples(mut command: Command, parent: &str) -> Command {
    let name = format!("{parent} {}", command.get_name());
    let is_own = |line: &&str| line.strip_prefix(&name).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '));
    let own: Vec<&str> = EXAMPLES.lines().filter(is_own).collect();
    let has_own = command.get_after_help().is_some_and(|text| text.to_string().contains("Example"));
    if own.is_empty() || has_own {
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
    fn every_command_has_short_help_with_an_example() {
        for command in improve(Cli::command()).get_subcommands().filter(|command| !command.is_hide_set()) {
            let help = command.clone().term_width(100).render_help().to_string();
            assert!(help.contains("Example") && help.lines().count() < 100, "{help}");
        }
    }
}
