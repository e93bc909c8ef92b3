//! Checks the keys and values of a configuration file, so that all of its problems can be reported together.

use clap::builder::Resettable::Reset;
use clap::{Arg, Command};
use strsim::levenshtein;

use crate::given_flags::SWITCHED_OFF;
use crate::k3s;
use crate::k3s::table::K3sFlagRule;

/// The commands whose flags are valid keys.
const COMMANDS: [&str; 3] = ["server", "agent", "snapshot"];

/// Says that a key is neither a flag of any command nor a setting of k3s, and suggests the most similar one.
pub fn unknown(cli: &Command, key: &str) -> Option<String> {
    let flags = COMMANDS.iter().filter_map(|command| cli.find_subcommand(command)).flat_map(Command::get_arguments);
    let foreign = k3s::table::ROWS.iter().filter(|row| row.component == k3s::table::K3S).map(|row| row.name);
    let names: Vec<&str> = flags
        .filter_map(Arg::get_long)
        .chain(foreign)
        .filter(|name| !["config", "help", SWITCHED_OFF].contains(name))
        .collect();
    if names.contains(&key) {
        return None;
    }
    Some(match names.iter().min_by_key(|name| levenshtein(name, key)).filter(|name| levenshtein(name, key) <= 4) {
        Some(name) => format!("unknown key {key:?}; did you mean {name:?}?"),
        None => format!("unknown key {key:?}; `coracle help server` and `coracle help agent` list all keys"),
    })
}

/// Whether a role, `server` or `agent`, has a use for a key. A key that it refuses counts, so that the refusal is seen.
pub fn is_read_by(cli: &Command, role: &str, key: &str) -> bool {
    let flags = || cli.find_subcommand(role).into_iter().flat_map(Command::get_arguments);
    let has = |name: &str| flags().any(|flag| flag.get_long() == Some(name) && !flag.is_hide_set());
    match k3s::table::foreign(key).map(|row| row.rule) {
        // The commands for administrators run on servers, and read further keys.
        _ if role == "server" => true,
        None => has(key),
        Some(K3sFlagRule::Flag(flag)) => has(flag),
        Some(K3sFlagRule::Arguments(component)) => k3s::runs_on_agents(component),
        Some(K3sFlagRule::NoMeaning) => false,
        Some(_) => true,
    }
}

/// The flag without its variable, and without its relations to other flags.
pub(crate) fn alone(flag: &Arg) -> Arg {
    flag.clone().required(false).global(false).env(Reset).requires(Reset).conflicts_with(Reset).group(Reset)
}

/// The flag with any text as its value, and without its variable: that would be the one of this process.
pub(crate) fn unchecked(flag: &Arg) -> Arg {
    let alone = alone(flag).required_unless_present(Reset).overrides_with(Reset);
    if flag.get_action().takes_values() { alone.value_parser(clap::value_parser!(String)) } else { alone }
}

/// The parser's objection to one argument for this flag, whatever the other flags are.
pub fn objection(flag: &Arg, argument: &str) -> Option<String> {
    Command::new("coracle").arg(alone(flag)).try_get_matches_from(["coracle", argument]).err().as_ref().map(summary)
}

/// The parser's message in one line, without the usage.
pub(crate) fn summary(error: &clap::Error) -> String {
    let error = error.to_string();
    let lines: Vec<&str> =
        error.trim_start_matches("error: ").lines().map(str::trim).take_while(|line| !line.is_empty()).collect();
    lines.join(" ")
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn an_agent_reads_no_key_of_servers() {
        let cli = crate::Cli::command();
        for key in
            ["etcd-s3-secret-key", "agent-token", "cluster-cidr", "etcd-snapshot-dir", "kube-apiserver-arg", "etcd-arg"]
        {
            assert!(is_read_by(&cli, "server", key) && !is_read_by(&cli, "agent", key), "{key}");
        }
        for key in ["data-dir", "max-pods", "disable", "disable-kube-proxy", "flannel-backend", "kubelet-arg", "debug"]
        {
            assert!(is_read_by(&cli, "agent", key), "{key}");
        }
    }
}
