//! Suggestions for unknown commands and flags.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, Error, ErrorKind};
use clap::{Command, CommandFactory as _};
use config::Cli;

/// Commands of kind, k3d and minikube, with the same for a development cluster.
#[rustfmt::skip]
const HABITS: [(&[&str], &str); 12] = [
    (&["create", "create cluster", "cluster create", "cluster up", "cluster edit", "node create", "node add", "registry", "mount", "start", "up"], "up"),
    (&["delete", "delete cluster", "delete clusters", "cluster delete", "cluster down", "cluster rm", "down", "dev rm", "dev remove", "dev destroy"], "down"),
    (&["get clusters", "cluster list", "cluster ls", "node list", "profile list", "list", "dev status"], "list"),
    (&["cluster start"], "start"),
    (&["cluster stop", "stop"], "stop"),
    (&["load", "image load", "dev image import"], "load"),
    (&["dev image ls", "dev image list"], "images"),
    (&["get kubeconfig", "export kubeconfig", "kubeconfig get", "kubeconfig merge", "kubeconfig write"], "kubeconfig"),
    (&["export logs", "logs"], "logs"),
    (&["ssh"], "shell"),
    (&["service", "tunnel"], "ports"),
    (&["node start", "node stop"], "power"),
];

const KUBECTL_VERBS: &str = "annotate api-resources api-versions apply attach auth autoscale cluster-info config cordon cp create \
    debug delete describe diff drain edit events exec explain expose get kustomize label logs patch port-forward proxy replace \
    rollout run scale set taint top uncordon wait";

/// Commands that people expect from k3s, kubeadm and other programs, with advice.
#[rustfmt::skip]
const OTHER_HABITS: [(&[&str], &str); 11] = [
    (&["install", "upgrade", "update", "self-update", "cluster install", "cluster upgrade", "cluster update"],
        "run install.sh of the release on this machine, or `coracle cluster apply` for the machines of a cluster.yaml"),
    (&["uninstall"], "the command coracle-uninstall removes Coracle from this machine"),
    (&["killall"], "the command coracle-killall stops Coracle and its pods on this machine"),
    (&["init"], "`coracle server` starts a cluster on this machine, and `coracle cluster init` describes one with several machines"),
    (&["join"], "use `coracle agent --server URL --token TOKEN`, or the same flags with `coracle server`"),
    (&["restart"], "use `systemctl restart coracle`, or coracle-agent on an agent"),
    (&["backup create", "backup save", "backup run"], "use `coracle backup now`"),
    (&["restore", "undo", "backup restore", "backup recover"], "use `coracle recover`"),
    (&["nodes", "pods"], "use `coracle kubectl get`, or `coracle status` for the cluster's health"),
    (&["dev restart"], "use `coracle dev stop`, and then `coracle dev start`"),
    (&["dev use", "dev switch"], "the commands follow kubectl: `kubectl config use-context coracle-NAME`"),
];

/// Flags of those tools, with advice for `coracle dev up`.
const FLAG_HABITS: [(&[&str], &str); 5] = [
    (&["--nodes", "--workers"], "use --agents and --servers"),
    (&["--volume", "-v"], "use --mount"),
    (&["--k3s-arg"], "use --set KEY=VALUE, or put the flags of the servers after --"),
    (&["--registry-create"], "every cluster has a registry; --registry-port chooses its port"),
    (&["--kubeconfig"], "the variable KUBECONFIG chooses the file"),
];

/// A guess at a mistyped word never has one of these: such commands and flags erase machines or their data.
const ERASING: [&str; 7] = ["reset", "remove", "replace", "rejoin", "set-aside", "delete-backups", "wipe"];

pub(super) fn improve(mut error: Error, arguments: &[OsString]) -> Error {
    let words: Vec<&str> = arguments.iter().skip(1).map(|word| word.to_str().unwrap_or_default()).collect();
    let habit = match error.kind() {
        ErrorKind::ValueValidation => tip_for_file(&error, &words),
        ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument | ErrorKind::ArgumentConflict => {
            tip_for_flag(&error, &words).or_else(|| tip_for_command(&error, &words))
        }
        _ => return error,
    };

    let hidden = hidden_names(&Cli::command(), &words);
    let is_hidden = |guess: &str| guess.split([' ', '\'']).any(|word| hidden.iter().any(|name| name == word));
    let is_harmless =
        |guess: &String| habit.is_none() && !is_hidden(guess) && !ERASING.iter().any(|word| guess.contains(word));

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

/// The hidden subcommands and flags of the command that the words name.
fn hidden_names(cli: &Command, words: &[&str]) -> Vec<String> {
    let command = words.iter().fold(cli, |command, word| command.find_subcommand(word).unwrap_or(command));
    let commands =
        command.get_subcommands().filter(|inner| inner.is_hide_set()).map(|inner| inner.get_name().to_owned());
    let flags = command.get_arguments().filter(|flag| flag.is_hide_set()).filter_map(|flag| flag.get_long());
    commands.chain(flags.map(|name| format!("--{name}"))).collect()
}

fn tip_for_file(error: &Error, words: &[&str]) -> Option<String> {
    let value = error.get(ContextKind::InvalidValue)?.to_string();
    let is_name = error.get(ContextKind::InvalidArg)?.to_string().contains("CLUSTER");
    let is_file = value.contains('/') || [".yaml", ".yml", ".json"].iter().any(|ending| value.ends_with(ending));
    (words.starts_with(&["dev", "up"]) && is_name && is_file)
        .then(|| format!("a file needs a flag: `coracle dev up --config {value}`"))
}

fn tip_for_flag(error: &Error, words: &[&str]) -> Option<String> {
    let ["dev", command, ..] = words else { return None };
    let flag = error.get(ContextKind::InvalidArg)?.to_string();
    let is_for_name = ["--name", "--profile", "--cluster"].contains(&flag.as_str()) && !command.starts_with('-');
    match *command {
        "list" | "ls" => None,
        "load" | "power" if is_for_name => Some("use --cluster".to_owned()),
        _ if is_for_name => Some(format!("the name needs no flag: `coracle dev {command} NAME`")),
        "up" => FLAG_HABITS.iter().find(|(flags, _)| flags.contains(&flag.as_str())).map(|(_, tip)| (*tip).to_owned()),
        _ => None,
    }
}

fn tip_for_command(error: &Error, words: &[&str]) -> Option<String> {
    let begins = |words: &[&str], habit: &str| words.starts_with(&habit.split(' ').collect::<Vec<_>>());
    if let Some((_, tip)) = OTHER_HABITS.iter().find(|(habits, _)| habits.iter().any(|habit| begins(words, habit))) {
        return Some((*tip).to_owned());
    }

    let after_dev = words.strip_prefix(&["dev"]).filter(|_| error.kind() == ErrorKind::InvalidSubcommand);
    let rest = after_dev.unwrap_or(words);
    let is_of_kubectl = |word: &str| KUBECTL_VERBS.split_whitespace().any(|verb| verb == word);
    // `delete` alone is minikube's, and `delete pod` is kubectl's.
    let is_meant = |habit: &&str| {
        (begins(words, habit) || begins(rest, habit))
            && !(after_dev.is_none() && rest.len() > 1 && is_of_kubectl(habit))
    };
    if let Some((_, own)) = HABITS.iter().find(|(habits, _)| habits.iter().any(is_meant)) {
        return Some(format!("for a development cluster on this machine, use `coracle dev {own}`"));
    }

    // Later words may be secret.
    let line = match rest {
        [verb, object, ..] if !object.starts_with('-') => format!("{verb} {object}"),
        _ => (*rest.first()?).to_owned(),
    };
    is_of_kubectl(rest.first()?).then(|| format!("this is a command of kubectl: `coracle kubectl {line}`"))
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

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
    fn tips_lead_the_right_way() {
        let others = OTHER_HABITS.iter().flat_map(|(lines, tip)| lines.iter().map(|line| (*line, *tip)));
        for (line, tip) in others.chain([
            ("get nodes", "`coracle kubectl get nodes`"),
            ("dev get pods -A", "`coracle kubectl get pods`"),
            ("apply -f web.yaml", "`coracle kubectl apply`"),
            ("delete pod web", "`coracle kubectl delete pod`"),
            ("logs web", "`coracle kubectl logs web`"),
            ("dev delete shop", "`coracle dev down`"),
            ("dev up kind.yaml", "`coracle dev up --config kind.yaml`"),
            ("dev up --name shop", "`coracle dev up NAME`"),
            ("dev stop --cluster shop", "`coracle dev stop NAME`"),
            ("dev load web --name shop", "use --cluster"),
        ]) {
            let text = message(line);
            assert!(text.contains(tip) && text.matches("tip:").count() == 1, "{line}: {text}");
        }
    }

    #[test]
    fn no_guess_is_a_hidden_command() {
        for (line, hidden) in
            [("guar", "'guard'"), ("flag", "'flags'"), ("check", "check-s"), ("machine mount", "unmount")]
        {
            assert!(!message(line).contains(hidden), "{}", message(line));
        }
        assert!(message("check").contains("'check-config'"));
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
