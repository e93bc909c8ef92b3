//! Completion in shells. Their script asks this program at each Tab, so that it can offer the names of settings, namespaces, nodes and clusters.

use anyhow::Context as _;
use clap::{Arg, Command, CommandFactory as _, ValueHint};
use clap_complete::env::Shells;
use clap_complete::{ArgValueCandidates, CompleteEnv, CompletionCandidate, Shell};
use config::Cli;

use super::candidates::CandidateKind;

/// The script sets this variable to the name of its shell.
const VARIABLE: &str = "CORACLE_COMPLETE";

pub fn print_script(shell: Shell) -> anyhow::Result<()> {
    print!("{}", script(shell)?);
    Ok(())
}

fn script(shell: Shell) -> anyhow::Result<String> {
    let shells = Shells::builtins();
    let completer = shells.completer(&shell.to_string()).with_context(|| format!("there is no script for {shell}"))?;

    let mut script = Vec::new();
    completer.write_registration(VARIABLE, "coracle", "coracle", "coracle", &mut script)?;
    // Where this program has no candidate, bash offers files, as after `--config=` and `kubectl apply -f`.
    Ok(String::from_utf8(script)?.replace("-o bashdefault", "-o bashdefault -o default"))
}

/// If a script has started this process, prints the candidates and exits.
pub fn answer_shell() {
    CompleteEnv::with_factory(|| public(&Cli::command(), &[])).var(VARIABLE).complete();
}

/// A copy without the internal commands, which clap offers if nothing else matches. `path` leads to `command`.
fn public(command: &Command, path: &[&str]) -> Command {
    let arguments = command.get_arguments().cloned().map(|argument| with_candidates(path, argument));
    let inner = command.get_subcommands().filter(|inner| !inner.is_hide_set());

    Command::new(&*command.get_name().to_owned().leak())
        .about(command.get_about().cloned().unwrap_or_default())
        .args(arguments)
        .groups(command.get_groups().cloned())
        .subcommands(inner.map(|inner| public(inner, &[path, &[inner.get_name()]].concat())))
}

fn with_candidates(path: &[&str], argument: Arg) -> Arg {
    if path == ["dev", "load"] && argument.is_positional() {
        return argument.value_hint(ValueHint::FilePath);
    }
    let Some(kind) = CandidateKind::of(path, &argument) else { return argument };
    argument
        .add(ArgValueCandidates::new(move || Vec::from_iter(kind.names().into_iter().map(CompletionCandidate::new))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bash_falls_back_to_files() {
        assert!(script(Shell::Bash).unwrap().contains(" -o default "));
    }
}
