//! How this machine starts its server or agent: with which flags, variables and working directory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};

pub const BEFORE_INSTALLATION: &str = "CORACLE_BEFORE_INSTALLATION";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceInvocation {
    /// For messages: a unit, a process or a command.
    pub source: String,
    /// The role, and then the flags.
    pub arguments: Vec<String>,
    pub environment: BTreeMap<String, String>,
    pub directory: PathBuf,
}

/// The words after the program, if they run a server or an agent. Another program, such as `nice`, may come first.
pub fn arguments_in(words: &[String]) -> Option<Vec<String>> {
    let is_start =
        |pair: &[String]| Path::new(&pair[0]).ends_with("coracle") && ["server", "agent"].contains(&&*pair[1]);
    words.windows(2).position(is_start).map(|at| words[at + 1..].to_vec())
}

impl ServiceInvocation {
    /// As if this process started it.
    pub fn here(arguments: Vec<String>) -> anyhow::Result<Self> {
        let text = |(name, value): (std::ffi::OsString, std::ffi::OsString)| {
            name.into_string().ok().zip(value.into_string().ok())
        };
        Ok(Self {
            source: format!("coracle {}", arguments.first().map_or("", String::as_str)),
            arguments,
            environment: std::env::vars_os().filter_map(text).collect(),
            directory: std::env::current_dir().context("the working directory")?,
        })
    }

    /// Makes `check-start` pass without the programs that an installation brings.
    #[must_use]
    pub fn before_installation(mut self) -> Self {
        self.environment.insert(BEFORE_INSTALLATION.to_owned(), "1".to_owned());
        self
    }

    /// Runs a command of `program` that checks the arguments, with the variables and the directory of the service.
    /// Returns its warnings.
    pub fn check_with(&self, program: &Path, command: &[&str]) -> anyhow::Result<Vec<String>> {
        let mut child = std::process::Command::new(program);
        child.args(command).arg("--").args(&self.arguments).current_dir(&self.directory);
        child.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path))).envs(&self.environment);
        let output = child.output().with_context(|| format!("cannot run in {}", self.directory.display()))?;
        let said = String::from_utf8_lossy(&output.stderr);
        if output.status.success() {
            return Ok(said.lines().filter_map(|line| line.strip_prefix("warning: ")).map(str::to_owned).collect());
        }

        let Some((_, problem)) = said.trim_end().split_once("error: ") else {
            bail!("the check ended with {}", output.status);
        };
        bail!("{}", problem.lines().map(str::trim).collect::<Vec<_>>().join("; "))
    }

    /// The servers and agents that run in our mount namespace; containers may run clusters, too.
    pub fn running() -> Vec<Self> {
        let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        // `coracle server --cluster-reset` looks like one.
        let own = std::process::id().to_string();
        let others = processes.filter(|process| process.file_name() != *own);
        others.filter_map(|process| Self::of_process(&process.path())).collect()
    }

    fn of_process(process: &Path) -> Option<Self> {
        let link = |name: &str| std::fs::read_link(process.join(name)).ok();
        let words = |name: &str| {
            let bytes = std::fs::read(process.join(name)).ok()?;
            Some(String::from_utf8_lossy(&bytes).split_terminator('\0').map(str::to_owned).collect::<Vec<_>>())
        };
        link("ns/mnt")
            .filter(|namespace| std::fs::read_link("/proc/self/ns/mnt").is_ok_and(|own| own == *namespace))?;
        // Any user can start a process with such a name, and must not decide which directory root deletes.
        let owner = |path: &Path| std::fs::metadata(path).ok().map(|found| std::os::unix::fs::MetadataExt::uid(&found));
        owner(process).filter(|user| owner(Path::new("/proc/self")) == Some(*user))?;
        let line = words("cmdline")?;
        let arguments = arguments_in(&line).filter(|arguments| arguments.len() + 1 == line.len())?;
        let pair = |word: &String| word.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
        Some(Self {
            source: format!("process {}", process.file_name()?.display()),
            arguments,
            environment: words("environ")?.iter().filter_map(pair).collect(),
            directory: link("cwd")?,
        })
    }
}
