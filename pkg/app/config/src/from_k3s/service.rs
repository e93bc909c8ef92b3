//! Finds how a machine starts k3s: by a unit of systemd or a script of OpenRC, as k3s' installer and packages write them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context as _;

use crate::files::{self, ReadFiles};
use crate::unit::{self, SystemdService};

/// The first one that has a file counts.
const UNIT_DIRECTORIES: [&str; 5] = [
    "/etc/systemd/system",
    "/run/systemd/system",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];
/// k3s' unit names a file in each, which most machines lack.
const OPTIONAL_DIRECTORIES: [&str; 2] = ["/etc/default", "/etc/sysconfig"];
const NO_ROLE: &str = "it does not run `k3s server` or `k3s agent` directly";

type Variables = BTreeMap<String, String>;

/// It lacks `Debug`, because it may have a token.
pub(super) struct K3sService {
    /// Its path on the old machine.
    pub file: PathBuf,
    pub is_agent: bool,
    /// The words after the program, without the role.
    pub flags: Vec<String>,
    /// Without those that only the command line uses.
    pub variables: Variables,
    /// Files with variables that the service names, and that are not there.
    pub missing_files: Vec<PathBuf>,
}

/// The place of a machine's file in a copy of its files.
pub(super) fn below(root: &Path, path: &Path) -> PathBuf {
    root.join(path.strip_prefix("/").unwrap_or(path))
}

/// The service that the machine most likely runs, and a remark for each other one.
pub(super) fn find(root: &Path) -> (Option<K3sService>, Vec<String>) {
    let read = |paths: &[PathBuf]| {
        let found = files::local(&Vec::from_iter(paths.iter().map(|path| below(root, path))))?;
        let as_named =
            |(path, bytes): (PathBuf, _)| (Path::new("/").join(path.strip_prefix(root).unwrap_or(&path)), bytes);
        Ok(found.into_iter().map(as_named).collect())
    };

    let mut units = BTreeMap::new();
    for directory in UNIT_DIRECTORIES.iter().rev() {
        units.extend(candidates(root, directory, ".service"));
    }
    let of_units = units.into_iter().map(|(name, file)| (of_unit(&read, &name, &file), file));
    let scripts = candidates(root, crate::openrc::DIRECTORY, "");
    let of_scripts = scripts.into_iter().map(|(name, file)| (of_script(&read, &name, &file), file));

    let (mut services, mut remarks) = (Vec::new(), Vec::new());
    for (outcome, file) in of_units.chain(of_scripts) {
        match outcome {
            Ok(service) => services.push(service),
            Err(why) => remarks.push(format!("{}: {why:#}; add its settings yourself", file.display())),
        }
    }

    services.sort_by_key(|service| (!is_enabled(root, &service.file), service.is_agent));
    let mut services = services.into_iter();
    let chosen = services.next();
    if let Some(chosen) = &chosen {
        let passed_over =
            |other: K3sService| format!("{}: {} counts instead", other.file.display(), chosen.file.display());
        remarks.extend(services.map(passed_over));
    }
    (chosen, remarks)
}

/// The names and paths of the services in a directory. `INSTALL_K3S_NAME` gives `k3s-NAME`.
fn candidates(root: &Path, directory: &str, ending: &str) -> BTreeMap<String, PathBuf> {
    let entries = std::fs::read_dir(below(root, directory.as_ref())).into_iter().flatten().flatten();
    let candidate = |file: String| {
        let name = file.strip_suffix(ending).filter(|name| *name == "k3s" || name.starts_with("k3s-"))?;
        Some((name.to_owned(), Path::new(directory).join(&file)))
    };
    entries.filter_map(|entry| candidate(entry.file_name().into_string().ok()?)).collect()
}

fn is_enabled(root: &Path, file: &Path) -> bool {
    let has_link = |directory: &&str| {
        below(root, directory.as_ref()).join(file.file_name().unwrap_or_default()).symlink_metadata().is_ok()
    };
    [unit::ENABLED, "/etc/runlevels/default"].iter().any(has_link)
}

fn of_unit(read: ReadFiles<'_>, name: &str, file: &Path) -> anyhow::Result<K3sService> {
    let drop_ins = UNIT_DIRECTORIES.map(|directory| PathBuf::from(format!("{directory}/{name}.service.d")));
    let mut files = unit::texts(read, &[&drop_ins[..], &[file.to_owned()]].concat())?;
    // `%H` means the machine that runs the service, which is now this one.
    files.extend(unit::texts(&files::local, &[unit::HOST_NAME.into()])?);
    let service = SystemdService::new(name, files.get(file).context("it leads to no file")?, &drop_ins, &files);

    let variables = service.environment(read)?;
    let words = service.command_line(&variables)?;
    let mut missing_files = service.environment_files()?;
    missing_files.retain(|path| {
        !OPTIONAL_DIRECTORIES.iter().any(|usual| path.starts_with(usual))
            && read(std::slice::from_ref(path)).is_ok_and(|found| found.is_empty())
    });
    Ok(K3sService { missing_files, ..K3sService::new(file, &words, variables, &service.exec_start()?)? })
}

fn of_script(read: ReadFiles<'_>, name: &str, file: &Path) -> anyhow::Result<K3sService> {
    let text = |path: &str| anyhow::Ok(unit::texts(read, &[path.into()])?.remove(Path::new(path)).unwrap_or_default());
    let mut variables = shell_variables(&text("/etc/environment")?);
    // The others are meant for login shells.
    variables.retain(|name, _| name.starts_with("K3S_") || name.to_uppercase().ends_with("_PROXY"));
    variables.extend(shell_variables(&text(&format!("/etc/conf.d/{name}"))?));
    variables.extend(shell_variables(&text(&format!("/etc/rancher/k3s/{name}.env"))?));

    let script = shell_variables(&text(&file.to_string_lossy())?);
    let line = format!("k3s {}", script.get("command_args").context(NO_ROLE)?);
    let mut words = shlex::split(&unit::with_variables(&line, &variables)).context("a quotation mark is not closed")?;
    let is_redirection = |word: &String| word.trim_start_matches(['1', '2', '&']).starts_with('>');
    words.truncate(words.iter().position(is_redirection).unwrap_or(words.len()));
    K3sService::new(file, &words, variables, &line)
}

/// The assignments at the beginnings of a script's lines. A quoted value may go on in further lines.
fn shell_variables(script: &str) -> Variables {
    let script = script.replace("\r\n", "\n");
    let starts = std::iter::once(0).chain(script.match_indices('\n').map(|(at, _)| at + 1));
    let assignment = |start: usize| {
        let rest = &script[start..];
        let word = shlex::Shlex::new(rest.strip_prefix("export ").unwrap_or(rest)).next()?;
        let (name, value) = word.split_once('=')?;
        let is_name = name.chars().all(|sign| sign.is_ascii_alphanumeric() || sign == '_');
        is_name.then(|| (name.to_owned(), value.to_owned()))
    };
    starts.filter(|start| script[*start..].starts_with(char::is_alphabetic)).filter_map(assignment).collect()
}

impl K3sService {
    /// `written` is the command line before its variables were replaced.
    fn new(file: &Path, words: &[String], mut variables: Variables, written: &str) -> anyhow::Result<Self> {
        let is_k3s = |word: &String| word.rsplit('/').next().is_some_and(|name| name.starts_with("k3s"));
        let mut flags = words[words.iter().position(is_k3s).context(NO_ROLE)? + 1..].to_vec();
        // `--debug` and `--data-dir` may come before the role.
        let role = flags.remove(flags.iter().position(|word| word == "server" || word == "agent").context(NO_ROLE)?);

        variables
            .retain(|name, _| !written.contains(&format!("${name}")) && !written.contains(&format!("${{{name}}}")));
        Ok(Self { file: file.to_owned(), is_agent: role == "agent", flags, variables, missing_files: Vec::new() })
    }
}
