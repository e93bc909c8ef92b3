//! Suggestions for unknown commands and flags.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, Error, ErrorKind};

/// Commands of kind, k3d and minikube, with the same for a development cluster.
const HABITS: [(&[&str], &str); 11] = [
    (&["create", "cluster create", "cluster up", "cluster edit", "node create", "registry", "start", "up"], "up"),
    (&["delete", "cluster delete", "cluster down", "cluster rm", "down", "dev rm"], "down"),
    (
        &["get clusters", "get nodes", "cluster list", "cluster ls", "node list", "profile list", "list", "dev status"],
        "list",
    ),
    (&["cluster start"], "start"),
    (&["cluster stop", "stop"], "stop"),
    (&["load", "image load"], "load"),
    (&["get kubeconfig", "export kubeconfig", "kubeconfig get", "kubeconfig merge"], "kubeconfig"),
    (&["export logs", "logs"], "logs"),
    (&["ssh"], "shell"),
    (&["service", "tunnel"], "ports"),
    (&["node start", "node stop"], "power"),
];

/// Flags of those tools, with advice for `coracle dev up`.
const FLAG_HABITS: [(&[&str], &str); 6] = [
    (&["--name", "--profile"], "the name needs no flag: `coracle dev up NAME`"),
    (&["--nodes", "--workers"], "use --agents and --servers"),
    (&["--volume", "-v"], "use --mount"),
    (&["--k3s-arg"], "use --set KEY=VALUE, or put the flags of the servers after --"),
    (&["--registry-create"], "every cluster has a registry; --registry-port chooses its port"),
    (&["--kubeconfig"], "the variable KUBECONFIG chooses the file"),
];

/// A guess at a mistyped word never has one of these: such commands and flags erase machines or their data.
const ERASING: [&str; 7] = ["reset", "remove", "replace", "rejoin", "set-aside", "delete-backups", "wipe"];

pub(super) fn improve(mut error: Error, arguments: &[OsString]) -> Error {
    if !matches!(error.kind(), ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument | ErrorKind::ArgumentConflict)
    {
        return error;
    }

    let habit = tip_for_habit(&error, arguments);
    let is_harmless = |guess: &String| habit.is_none() && !ERASING.iter().any(|word| guess.contains(word));

    for kind in [ContextKind::SuggestedSubcommand, ContextKind::SuggestedArg, ContextKind::Suggested] {
        let kept = match error.remove(kind) {
            None => continue,
            Some(ContextValue::Strings(guesses)) if guesses.iter().any(is_harmless) => {
                ContextValue::Strings(guesses.into_iter().filter(is_harmless).collect())
            }
            Some(guess) if is_harmless(&guess.to_string()) => guess,
            Some(_) => {
                // The usage repeats a guessed flag.
                error.remove(ContextKind::Usage);
                continue;
            }
        };
        error.insert(kind, kept);
    }

    if let Some(tip) = habit {
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

fn tip_for_habit(error: &Error, arguments: &[OsString]) -> Option<String> {
    let is_typed =
        |words: &str| words.split(' ').zip(1..).all(|(word, at)| arguments.get(at).is_some_and(|given| given == word));
    if is_typed("dev up") {
        let flag = error.get(ContextKind::InvalidArg)?.to_string();
        return FLAG_HABITS.iter().find(|(flags, _)| flags.contains(&flag.as_str())).map(|(_, tip)| (*tip).to_owned());
    }

    let is_unknown = error.kind() == ErrorKind::InvalidSubcommand;
    let is_meant = |words: &&str| is_typed(words) || (is_unknown && is_typed(&format!("dev {words}")));
    let (_, own) = HABITS.iter().find(|(typed, _)| typed.iter().any(is_meant))?;
    Some(format!("for a development cluster on this machine, use `coracle dev {own}`"))
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory as _, Parser as _};
    use config::Cli;

    use super::*;

    fn message(line: &str) -> String {
        let arguments: Vec<OsString> = format!("coracle {line}").split(' ').map(OsString::from).collect();
        improve(Cli::try_parse_from(&arguments).unwrap_err(), &arguments).to_string()
    }

    #[test]
    fn the_commands_of_other_tools_lead_to_ours() {
        let cli = Cli::command();
        for (lines, own) in HABITS {
            assert!(cli.find_subcommand("dev").unwrap().find_subcommand(own).is_some(), "{own}");
            for text in lines.iter().map(|line| message(line)) {
                assert!(text.contains(&format!("`coracle dev {own}`")) && !text.contains("similar"), "{text}");
            }
        }
    }

    #[test]
    fn habits_are_also_known_after_dev() {
        assert!(message("dev create cluster").contains("`coracle dev up`"));
        assert!(message("dev down --al").contains("'--all'"));
        for (flags, tip) in FLAG_HABITS {
            for text in flags.iter().map(|flag| message(&format!("dev up {flag} a"))) {
                assert!(text.contains(tip) && !text.contains("as a value"), "{text}");
            }
        }
    }

    #[test]
    fn no_guess_erases_machines() {
        for line in ["cluster restart", "cluster restore", "machine reboot", "machine move", "server --cluster-rest"] {
            let text = message(line);
            assert!(!ERASING.iter().any(|word| text.contains(word)), "{text}");
        }
        assert!(message("cluster aply").contains("'apply'"));
    }
}
