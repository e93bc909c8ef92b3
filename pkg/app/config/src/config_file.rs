//! The configuration file: YAML whose keys are flag names. `config.yaml` is read first, then the files in
//! `config.yaml.d/` by name. A later file replaces a key; `key+` appends to a list. Flags on the command line override
//! all files.
//!
//! Servers and agents use every key that is one of their flags. Commands for administrators use only the locations of
//! files and of the bucket. [`k3s`] translates the settings of other programs.

use std::ffi::OsString;
use std::path::Path;

use anyhow::bail;
use clap::{Arg, Command, CommandFactory as _};

use crate::cluster_wide::RULES;
pub use crate::config_flags::ConfigProblems;
use crate::config_flags::FlagsFromConfig;
pub use crate::config_sources::drop_in_directory;
use crate::config_sources::{Settings, config_path, files, merged, skipped_drop_ins};
use crate::config_values::ConfigValue;
use crate::given_flags::SWITCHED_OFF;
use crate::{Cli, cluster_bucket, config_keys, k3s, recovery_flags};

/// The commands for administrators that read the file.
const ADMIN_COMMANDS: [&str; 14] = [
    "backup",
    "reconnect",
    "recover",
    "availability",
    "snapshot",
    "etcd-snapshot",
    "status",
    "store",
    "token",
    "check-config",
    "image",
    "certificate",
    "secrets-encrypt",
    "volume",
];

/// A command line with only Coracle's own flags.
#[derive(Debug)]
pub struct ExpandedCommandLine {
    pub arguments: Vec<OsString>,
    /// Lines for the log, about settings that have no meaning here. A command prints them as warnings.
    pub notes: Vec<String>,
    /// The argument of `recover` was a recovery file, a directory or a snapshot. Without one, no store is replaced.
    pub names_a_store: bool,
}

/// Inserts the keys of the configuration file as flags, right after the command, and translates the settings of k3s.
pub fn expand(arguments: Vec<OsString>) -> anyhow::Result<ExpandedCommandLine> {
    let mut cli = Cli::command();
    // Adds global flags to all subcommands.
    cli.build();
    let word = |at: usize| arguments.get(at).and_then(|word| word.to_str()).unwrap_or_default();
    if let Some(replacement) = k3s::replaced_command(word(1), word(2)) {
        bail!(ConfigProblems {
            all: vec![format!("there is no `{} {}`: {replacement}", word(1), word(2))],
            is_usage: true
        });
    }
    let mut expanded = with_settings(&cli, arguments)?;
    crate::user_kubeconfig::insert(named(&cli, &expanded.arguments), &mut expanded.arguments, expanded.names_a_store);
    Ok(ExpandedCommandLine { arguments: plain_switches(&cli, expanded.arguments), ..expanded })
}

/// Turns `--switch=true` into `--switch` and removes `--switch=false`, two forms that Kubernetes' own programs accept.
fn plain_switches(cli: &Command, arguments: Vec<OsString>) -> Vec<OsString> {
    let (_, command) = named(cli, &arguments);
    let plain = |argument: OsString| {
        let Some((name, value)) = argument.to_str().and_then(|text| text.strip_prefix("--")?.split_once('=')) else {
            return Some(argument);
        };
        let is_switch = |known: &Arg| known.get_long() == Some(name) && !known.get_action().takes_values();
        match k3s::boolean(value) {
            _ if !command.get_arguments().any(is_switch) => Some(argument),
            Some(true) => Some(format!("--{name}").into()),
            Some(false) if command.get_name() == "server" && RULES.rules.contains_key(name) => {
                Some(format!("--{SWITCHED_OFF}={name}").into())
            }
            Some(false) => None,
            // The command line's parser reports the error.
            None => Some(argument),
        }
    };
    let mut ours = arguments;
    // Arguments after `--` are for another program.
    let rest = ours.split_off(ours.iter().position(|argument| argument == "--").unwrap_or(ours.len()));
    ours.into_iter().filter_map(plain).chain(rest).collect()
}

fn with_settings(cli: &Command, mut arguments: Vec<OsString>) -> anyhow::Result<ExpandedCommandLine> {
    let (at, command) = named(cli, &arguments);
    let first = arguments.get(1).and_then(|first| first.to_str()).filter(|_| at > 0).unwrap_or_default().to_owned();
    let runs = at == 1 && matches!(first.as_str(), "server" | "agent");
    let (path, explicit) = config_path(&arguments);
    let is_of_cluster =
        first == "settings" && at == 2 || ["kubeconfig", "remove", "replace"].contains(&command.get_name());
    if !runs && first != "server" && !is_of_cluster && !ADMIN_COMMANDS.contains(&first.as_str()) {
        return Ok(ExpandedCommandLine { arguments, notes: Vec::new(), names_a_store: false });
    }
    // The files may hold a token. Users with a kubeconfig of their own need no access to them.
    let may_be_closed = !runs && !explicit;
    let files =
        if may_be_closed && is_private(&drop_in_directory(&path)) { None } else { Some(files(&path, explicit)?) };
    let files = files.filter(|files| !may_be_closed || !files.iter().any(|file| is_private(file)));
    let is_closed = files.is_none();
    let mut settings = merged(&files.unwrap_or_default())?;
    if !runs && !is_closed && command.get_arguments().any(|flag| flag.get_id() == "etcd_s3") {
        let (line, _) = insert(cli, arguments.clone(), &settings, runs);
        cluster_bucket::add(command, &plain_switches(cli, line.arguments), &mut settings);
    }

    let mut warning = None;
    let mut names_a_store = false;
    if recovery_flags::takes_file(command) {
        recovery_flags::drop_descriptions(&mut arguments);
        for index in at + 1..arguments.len() {
            let before = arguments[index - 1].to_string_lossy();
            if !before.starts_with('-') || !takes_next(command, &before) {
                names_a_store |= recovery_flags::names_a_store(command, &arguments[index]);
                recovery_flags::mark_if_directory(command, &mut arguments[index], &mut settings);
                recovery_flags::mark_if_file(&mut arguments[index]);
            }
        }
        warning = recovery_flags::add(command, &arguments, &mut settings)?;
    }

    let (mut expanded, problems) = insert(cli, arguments, &settings, runs);
    expanded.notes.extend(warning);
    expanded.names_a_store = names_a_store;
    if problems.all.is_empty() { Ok(expanded) } else { Err(problems.into()) }
}

/// The command line of a server or an agent with those settings that have no problem, and the problems of the others.
pub(crate) fn with_usable_settings(
    cli: &Command,
    arguments: Vec<OsString>,
    settings: &Settings,
) -> (Vec<OsString>, Vec<String>) {
    let (expanded, problems) = insert(cli, arguments, settings, true);
    (plain_switches(cli, expanded.arguments), problems.all)
}

/// `runs`: the command is a server or an agent.
fn insert(
    cli: &Command,
    mut arguments: Vec<OsString>,
    settings: &Settings,
    runs: bool,
) -> (ExpandedCommandLine, ConfigProblems) {
    let (at, command) = named(cli, &arguments);
    let mut flags = FlagsFromConfig::new(command, given_flags(&arguments));
    let mut rest = arguments.split_off(at + 1);
    for (key, (setting, file)) in settings {
        let is_map = (*setting == ConfigValue::Map)
            .then(|| format!("key {key:?}: expected a string, a number, true, false or a list, not a map"));
        if let Some(problem) = config_keys::unknown(cli, key).or(is_map) {
            flags.refuse(format!("{}: {problem}", file.display()), false);
        }
    }
    match runs {
        true => flags.add_all(settings, &take_foreign(command, &mut rest)),
        false => flags.add_places(settings),
    }
    let (inserted, problems) = flags.arguments();
    arguments.extend(inserted.into_iter().map(OsString::from).chain(rest));
    (ExpandedCommandLine { arguments, notes: flags.notes(), names_a_store: false }, problems)
}

/// Removes the settings of k3s from a command line.
fn take_foreign(
    command: &Command,
    arguments: &mut Vec<OsString>,
) -> Vec<(&'static k3s::table::K3sFlagRow, Vec<String>)> {
    let mut found = Vec::new();
    let mut rest = std::mem::take(arguments).into_iter();
    while let Some(argument) = rest.next() {
        let text = argument.to_str().unwrap_or_default();
        let (flag, value) = text.split_once('=').map_or((text, None), |(flag, value)| (flag, Some(value.to_owned())));
        let row = flag.strip_prefix("--").or((flag == "-v").then_some("v")).and_then(k3s::table::foreign);
        let value = row.and_then(|row| match row.is_switch {
            true => value.or_else(|| Some("true".to_owned())),
            false => value.or_else(|| Some(rest.next()?.to_string_lossy().into_owned())),
        });
        match row.zip(value) {
            Some((row, value)) => found.push((row, vec![value])),
            None => {
                let own_value = takes_next(command, text).then(|| rest.next()).flatten();
                arguments.extend([argument].into_iter().chain(own_value));
            }
        }
    }
    found
}

/// The value of a key in this machine's configuration file, for commands that run another program.
pub fn value_of(key: &str) -> Option<String> {
    values_of(None, key)?.into_iter().next()
}

/// All values of a key in `file`, or else in this machine's configuration file.
pub fn values_of(file: Option<&Path>, key: &str) -> Option<Vec<String>> {
    let (path, explicit) = file.map_or_else(|| config_path(&[]), |file| (file.to_owned(), true));
    let settings = merged(&files(&path, explicit).ok()?).ok()?;
    match &settings.get(key)?.0 {
        ConfigValue::Texts(texts) => Some(texts.clone()),
        ConfigValue::Map => None,
    }
}

/// A warning for each drop-in of `file`, or else of this machine's configuration file, that is not read.
pub fn unread_drop_ins(file: Option<&Path>) -> Vec<String> {
    let path = file.map_or_else(|| config_path(&[]).0, Path::to_owned);
    let warning = |file: &std::path::PathBuf| format!("{} is not read; let its name end in .yaml", file.display());
    skipped_drop_ins(&path).map_or_else(|error| vec![error.to_string()], |files| files.iter().map(warning).collect())
}

fn is_private(file: &Path) -> bool {
    std::fs::File::open(file).is_err_and(|error| error.kind() == std::io::ErrorKind::PermissionDenied)
}

/// Finds the innermost command, and its position in the command line.
fn named<'a>(cli: &'a Command, arguments: &[OsString]) -> (usize, &'a Command) {
    let mut at = 0;
    let mut command = cli;
    let mut is_value = false;
    for (index, argument) in arguments.iter().enumerate().skip(1) {
        let text = argument.to_str().unwrap_or("");
        if std::mem::take(&mut is_value) {
            continue;
        }
        if text == "--" {
            break;
        }
        if text.starts_with('-') {
            is_value = takes_next(command, text);
        } else if let Some(inner) = command.find_subcommand(text) {
            (at, command) = (index, inner);
        }
    }
    (at, command)
}

/// Whether the next argument is the value of this flag.
fn takes_next(command: &Command, flag: &str) -> bool {
    let is_meant = |known: &&Arg| match flag.strip_prefix("--") {
        Some(long) => {
            known.get_long() == Some(long) || known.get_all_aliases().is_some_and(|aliases| aliases.contains(&long))
        }
        None => flag.len() == 2 && known.get_short() == flag.chars().nth(1),
    };
    command.get_arguments().find(is_meant).is_some_and(|known| known.get_action().takes_values())
}

fn given_flags(arguments: &[OsString]) -> Vec<String> {
    let long = |text: &str| Some(text.strip_prefix("--")?.split('=').next()?.to_owned());
    arguments
        .iter()
        .filter_map(|a| match a.to_str()? {
            "-d" => Some("data-dir".to_owned()),
            "-o" => Some("write-kubeconfig".to_owned()),
            "-s" => Some("server".to_owned()),
            "-t" => Some("token".to_owned()),
            "--dir" => Some("snapshot-dir".to_owned()),
            text => long(text).map(|flag| if flag.starts_with("s3") { format!("etcd-{flag}") } else { flag }),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    fn expand_with(files: &[(&str, &str)], extra: &[&str]) -> anyhow::Result<Vec<String>> {
        let dir = tempfile::tempdir().expect("a temporary directory");
        std::fs::create_dir(dir.path().join("config.yaml.d")).expect("the drop-in directory");
        for (name, text) in files {
            std::fs::write(dir.path().join(name), text).expect("the file is written");
        }
        let config = format!("--config={}", dir.path().join("config.yaml").display());
        let (command, extra) = match extra.split_first() {
            Some((command, rest)) if ["server", "agent"].contains(command) || ADMIN_COMMANDS.contains(command) => {
                (*command, rest)
            }
            _ => ("server", extra),
        };
        let mut arguments = vec!["coracle", command, config.as_str()];
        arguments.extend(extra);
        let expanded = expand(arguments.into_iter().map(OsString::from).collect())?;
        Ok(expanded
            .arguments
            .into_iter()
            .map(|a| a.to_string_lossy().into_owned())
            .filter(|a| !a.starts_with("--config"))
            .skip(2)
            .collect())
    }

    #[test]
    fn a_key_in_another_case_is_named() {
        let error = expand_with(&[("config.yaml", "Node-Name: a\n")], &[]).expect_err("refused").to_string();
        assert!(error.contains("Node-Name"), "{error}");
    }

    #[test]
    fn a_no_break_space_in_a_refused_value_is_named() {
        for text in ["debug: true_\n", "write-kubeconfig-mode: 644_\n", "tls-san:\n- a.example_\n"] {
            let error = expand_with(&[("config.yaml", &text.replace('_', "\u{a0}"))], &[]).expect_err(text).to_string();
            assert!(error.ends_with("; the value contains a no-break space (U+00A0)"), "{error}");
        }
    }

    #[test]
    fn a_list_becomes_one_flag_if_the_flag_cannot_be_repeated() {
        let file = "cluster-cidr: [10.42.0.0/16, 'fd42::/56']\ntls-san: [a, b]\n";
        let flags = expand_with(&[("config.yaml", file)], &[]).expect("the file is good");
        assert_eq!(flags, ["--cluster-cidr=10.42.0.0/16,fd42::/56", "--tls-san=a", "--tls-san=b"]);
    }

    #[test]
    fn keys_become_flags_and_drop_ins_apply_in_order() {
        let files = [
            ("config.yaml", "https-listen-port: 7443\ntls-san: [a.example]\ndisable-agent: true\n"),
            ("config.yaml.d/10.yaml", "tls-san+: b.example\nhttps-listen-port: 8443\n"),
        ];
        let flags = expand_with(&files, &[]).expect("the files are good");
        assert_eq!(
            flags,
            ["--disable-agent", "--https-listen-port=8443", "--tls-san=a.example", "--tls-san=b.example"]
        );
    }

    #[test]
    fn an_agent_takes_what_is_a_flag_of_agents() {
        let files = [("config.yaml", "https-listen-port: 7443\nnode-label: [a=b]\nserver: https://s:6443\n")];
        let flags = expand_with(&files, &["agent"]).expect("the file is good");
        assert_eq!(flags, ["--node-label=a=b", "--server=https://s:6443"]);
    }

    #[test]
    fn the_command_line_wins() {
        let flags =
            expand_with(&[("config.yaml", "https-listen-port: 7443")], &["--https-listen-port=1"]).expect("good");
        assert_eq!(flags, ["--https-listen-port=1"]);
    }

    #[test]
    fn values_arrive_as_they_were_written() {
        let file = "token: 0012345678901234\nwrite-kubeconfig-mode: 0644\ndisable-agent: \"true\"\ncluster-reset: false\n\
                    node-name: 1e3\nnode-label: [a=1.10, b=0x1F]\ntls-san: ~\ncluster-init: True\n";
        let expanded = expand_with(&[("config.yaml", file)], &["--disable-scheduler=true"]).expect("the file is good");
        let expected = [
            "--cluster-init",
            "--disable-agent",
            "--node-label=a=1.10",
            "--node-label=b=0x1F",
            "--node-name=1e3",
            "--token=0012345678901234",
            "--write-kubeconfig-mode=0644",
            "--disable-scheduler",
        ];
        assert_eq!(expanded, expected);
        let line = ["coracle".to_owned(), "server".to_owned()].into_iter().chain(expanded);
        Cli::try_parse_from(line).expect("flags of the server");
    }

    #[test]
    fn a_switch_on_the_command_line_wins_over_the_file() {
        let off = expand_with(&[("config.yaml", "disable-agent: true")], &["--disable-agent=false"]).expect("good");
        assert!(off.is_empty(), "{off:?}");
        let wrong = expand_with(&[("config.yaml", "disable-agent: maybe")], &[]).expect_err("refused");
        assert!(wrong.to_string().contains("unexpected value 'maybe' for '--disable-agent'"), "{wrong}");
    }

    #[test]
    fn a_misspelt_key_names_the_file_and_the_nearest_key() {
        let error = expand_with(&[("config.yaml", "cluster-cdir: 10.0.0.0/8")], &[]).expect_err("refused");
        let text = format!("{error:#}");
        assert!(text.contains("config.yaml") && text.contains("did you mean \"cluster-cidr\"?"), "{text}");
    }

    #[test]
    fn a_missing_file_is_an_error_only_if_it_was_named() {
        assert!(files(Path::new("/nonexistent/config.yaml"), false).expect("fine").is_empty());
        assert!(files(Path::new("/nonexistent/config.yaml"), true).is_err());

        let directory = tempfile::tempdir().expect("a directory");
        std::os::unix::fs::symlink("config.yaml.d", directory.path().join("config.yaml.d")).expect("a loop");
        let error = files(&directory.path().join("config.yaml"), false).expect_err("unreadable").to_string();
        assert!(error.starts_with("cannot read") && error.contains("config.yaml.d"), "{error}");

        for (file, link) in [("a.yaml", "a.yaml"), ("b.yaml", "b.yaml.d")] {
            std::os::unix::fs::symlink("nowhere", directory.path().join(link)).expect("a link");
            assert!(files(&directory.path().join(file), false).is_err(), "{link}");
        }
    }

    #[test]
    fn snapshots_are_looked_for_where_the_server_keeps_them() {
        let file = "data-dir: /x\nsnapshot-dir: /y\ncluster-cidr: 10.9.0.0/16\nsnapshot-retention: 3\n";
        let expanded = expand_with(&[("config.yaml", file)], &["snapshot", "prune"]).expect("it is good");
        assert_eq!(expanded, ["prune", "--data-dir=/x", "--snapshot-dir=/y"]);
        let expanded = expand_with(&[("config.yaml", file)], &["snapshot", "--dir", "/z", "ls"]).expect("it is good");
        assert_eq!(expanded, ["--dir", "/z", "ls", "--data-dir=/x"]);
    }

    #[test]
    fn commands_for_administrators_know_where_things_are() {
        let file = "data-dir: /x\nsnapshot-dir: /y\nwrite-kubeconfig: /k\ncluster-cidr: 10.9.0.0/16\ntoken: t\n";
        let cases: &[(&[&str], &[&str])] = &[
            (&["status"], &["--kubeconfig=/k"]),
            (&["status", "--kubeconfig", "/own"], &["--kubeconfig", "/own"]),
            (&["store", "status", "-o", "json"], &["status", "--kubeconfig=/k", "-o", "json"]),
            (&["store", "verify"], &["verify", "--data-dir=/x", "--snapshot-dir=/y"]),
            (&["store", "verify", "-d", "/z"], &["verify", "--snapshot-dir=/y", "-d", "/z"]),
            (&["token", "create"], &["create", "--kubeconfig=/k"]),
            (&["token", "rotate"], &["rotate", "--data-dir=/x", "--kubeconfig=/k"]),
            (&["server", "remove", "s2"], &["remove", "--kubeconfig=/k", "s2"]),
            (&["check-config"], &["--data-dir=/x"]),
            (&["server", "--node-name", "remove"], &["--cluster-cidr=10.9.0.0/16", "--data-dir=/x"]),
        ];
        for (given, expected) in cases {
            let expanded = expand_with(&[("config.yaml", file)], given).expect("the file is good");
            match given.get(2) {
                Some(&"remove") => {
                    assert!(expected.iter().all(|flag| expanded.iter().any(|it| it == flag)), "{expanded:?}")
                }
                _ => assert_eq!(expanded, *expected, "{given:?}"),
            }
            let mut line = vec!["coracle".to_owned(), given[0].to_owned()];
            line.extend(expanded);
            Cli::try_parse_from(line).unwrap_or_else(|error| panic!("{given:?}: {error}"));
        }
    }
}
