//! Reads the systemd units of Coracle and k3s with their drop-ins and environment files. It needs no running systemd.
//!
//! It follows <https://www.freedesktop.org/software/systemd/man/latest/systemd.service.html>.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};

use crate::environment_file::EnvironmentFormat;
use crate::files::ReadFiles;
use crate::invocation::{ServiceInvocation, arguments_in};

const NAMES: [&str; 2] = ["coracle", "coracle-agent"];
/// The first one that has a file counts. `install.sh` writes to the first, and the Debian package to the last.
const DIRECTORIES: [&str; 3] = ["/etc/systemd/system", "/run/systemd/system", "/usr/lib/systemd/system"];
pub(crate) const ENABLED: &str = "/etc/systemd/system/multi-user.target.wants";
pub const HOST_NAME: &str = "/proc/sys/kernel/hostname";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum UnitOrigin {
    /// Somebody has installed or enabled this one.
    Chosen,
    /// The Debian package has both units.
    Package,
}

/// What a machine runs: its service, or else the `running` processes, or else the services of the Debian package, of which
/// none is enabled. Without all these, it is a server without flags. Never empty.
pub fn invocations(
    read: ReadFiles<'_>,
    running: fn() -> Vec<ServiceInvocation>,
) -> anyhow::Result<Vec<ServiceInvocation>> {
    let (chosen, idle): (Vec<_>, Vec<_>) =
        all(read)?.into_iter().partition(|(origin, _)| *origin == UnitOrigin::Chosen);
    let of_units =
        |units: Vec<(UnitOrigin, ServiceInvocation)>| units.into_iter().map(|(_, invocation)| invocation).collect();
    let candidates: [Vec<ServiceInvocation>; 3] = [of_units(chosen), running(), of_units(idle)];
    let plain = ServiceInvocation {
        source: "coracle server".to_owned(),
        arguments: vec!["server".to_owned()],
        environment: BTreeMap::new(),
        directory: "/".into(),
    };
    Ok(candidates.into_iter().find(|found| !found.is_empty()).unwrap_or_else(|| vec![plain]))
}

/// The services of a machine.
fn all(read: ReadFiles<'_>) -> anyhow::Result<Vec<(UnitOrigin, ServiceInvocation)>> {
    let within =
        |name: &str, end: &str| DIRECTORIES.map(|directory| PathBuf::from(format!("{directory}/{name}.service{end}")));
    let link = |name: &str| PathBuf::from(format!("{ENABLED}/{name}.service"));
    let paths = NAMES.iter().flat_map(|name| [&within(name, "")[..], &within(name, ".d"), &[link(name)]].concat());
    let files = texts(read, &paths.chain([HOST_NAME.into()]).collect::<Vec<_>>())?;
    let mut found = Vec::new();
    for name in NAMES {
        let Some((path, main)) = within(name, "").iter().find_map(|path| files.get_key_value(path)) else {
            found.extend(crate::openrc::invocation(read, name)?.map(|invocation| (UnitOrigin::Chosen, invocation)));
            continue;
        };
        let service = SystemdService::new(name, main, &within(name, ".d"), &files);
        let is_chosen = !path.starts_with(DIRECTORIES[2]) || files.contains_key(&link(name));
        let invocation = service.invocation(read).with_context(|| path.display().to_string())?;
        found.push((if is_chosen { UnitOrigin::Chosen } else { UnitOrigin::Package }, invocation));
    }
    Ok(found)
}

/// The texts of files, however an editor has saved them.
pub(crate) fn texts(read: ReadFiles<'_>, paths: &[PathBuf]) -> anyhow::Result<BTreeMap<PathBuf, String>> {
    Ok(read(paths)?.into_iter().map(|(path, bytes)| (path, apimachinery::text::decode(&bytes).into())).collect())
}

/// The pairs `KEY=VALUE` of a unit. A backslash continues a line.
pub fn assignments(text: &str) -> Vec<(String, String)> {
    let lines: Vec<&str> = text.lines().filter(|line| !line.trim_start().starts_with(['#', ';'])).collect();
    let pair = |line: &str| line.split_once('=').map(|(key, value)| (key.trim().to_owned(), value.trim().to_owned()));
    (lines.join("\n") + "\n").replace("\\\n", " ").lines().filter_map(pair).collect()
}

fn words(text: &str) -> anyhow::Result<Vec<String>> {
    shlex::split(text).context("a quotation mark is not closed")
}

pub(crate) struct SystemdService<'a> {
    name: &'a str,
    host: &'a str,
    /// The unit, and then its drop-ins.
    texts: Vec<&'a String>,
}

impl<'a> SystemdService<'a> {
    /// Of two drop-ins with one name, that in the earlier of the `directories` counts. `files` has their texts and the host name.
    pub fn new(name: &'a str, unit: &'a String, directories: &[PathBuf], files: &'a BTreeMap<PathBuf, String>) -> Self {
        let mut drop_ins = BTreeMap::new();
        for directory in directories.iter().rev() {
            let is_drop_in =
                |path: &Path| path.parent() == Some(directory) && path.extension().is_some_and(|end| end == "conf");
            drop_ins
                .extend(files.iter().filter(|(path, _)| is_drop_in(path)).map(|(path, text)| (path.file_name(), text)));
        }
        let host = files.get(Path::new(HOST_NAME)).map_or("", |host| host.trim());
        Self { name, host, texts: [unit].into_iter().chain(drop_ins.into_values()).collect() }
    }

    /// The values of a key. An empty one drops those before it.
    fn values(&self, key: &str) -> anyhow::Result<Vec<String>> {
        let all = self.texts.iter().flat_map(|text| assignments(text));
        let values: Vec<String> = all.filter(|(name, _)| name == key).map(|(_, value)| value).collect();
        let last = values.rsplit(String::is_empty).next().unwrap_or_default();
        last.iter().map(|value| self.without_specifiers(value)).collect()
    }

    fn without_specifiers(&self, text: &str) -> anyhow::Result<String> {
        let mut plain = String::new();
        let mut rest = text.chars();
        while let Some(next) = rest.next() {
            if next != '%' {
                plain.push(next);
                continue;
            }
            match rest.next() {
                Some('%') | None => plain.push('%'),
                Some('N' | 'p') => plain += self.name,
                Some('n') => plain += &format!("{}.service", self.name),
                Some('H') => plain += self.host,
                Some('l') => plain += self.host.split('.').next().unwrap_or_default(),
                Some('E') => plain += "/etc",
                Some('S') => plain += "/var/lib",
                Some('t') => plain += "/run",
                Some('d') => plain += &format!("/run/credentials/{}.service", self.name),
                Some(other) if other.is_ascii_alphabetic() => bail!("cannot tell the value of %{other}"),
                Some(other) => plain.extend(['%', other]),
            }
        }
        Ok(plain)
    }

    pub fn environment_files(&self) -> anyhow::Result<Vec<PathBuf>> {
        Ok(self.values("EnvironmentFile")?.iter().map(|path| path.trim_start_matches('-').into()).collect())
    }

    pub fn environment(&self, read: ReadFiles<'_>) -> anyhow::Result<BTreeMap<String, String>> {
        let mut environment = BTreeMap::new();
        for line in self.values("Environment")? {
            let pair = |word: &String| word.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
            environment.extend(words(&line)?.iter().filter_map(pair));
        }
        let paths = self.environment_files()?;
        let files = texts(read, &paths)?;
        for text in paths.iter().filter_map(|path| files.get(path)) {
            environment.extend(EnvironmentFormat::Systemd.variables(text));
        }
        Ok(environment)
    }

    pub fn exec_start(&self) -> anyhow::Result<String> {
        Ok(self.values("ExecStart")?.pop().unwrap_or_default())
    }

    pub fn command_line(&self, environment: &BTreeMap<String, String>) -> anyhow::Result<Vec<String>> {
        let mut line = Vec::new();
        for word in words(&self.exec_start()?)? {
            match word.strip_prefix('$').filter(|name| !name.starts_with(['$', '{'])) {
                Some(name) => line.extend(words(environment.get(name).map_or("", String::as_str))?),
                None => line.push(with_variables(&word, environment)),
            }
        }
        Ok(line)
    }

    fn invocation(&self, read: ReadFiles<'_>) -> anyhow::Result<ServiceInvocation> {
        let environment = self.environment(read)?;
        let line = self.command_line(&environment)?;
        Ok(ServiceInvocation {
            source: format!("{}.service", self.name),
            arguments: arguments_in(&line).context("ExecStart runs neither `coracle server` nor `coracle agent`")?,
            environment,
            directory: self
                .values("WorkingDirectory")?
                .last()
                .map_or("/", |directory| directory.trim_start_matches('-'))
                .into(),
        })
    }
}

/// Replaces `${NAME}` and `$$`.
pub(crate) fn with_variables(word: &str, environment: &BTreeMap<String, String>) -> String {
    let replaced = |mut rest: &str| {
        let mut plain = String::new();
        while let Some((before, (name, after))) =
            rest.split_once("${").and_then(|(before, rest)| Some((before, rest.split_once('}')?)))
        {
            plain.extend([before, environment.get(name).map_or("", String::as_str)]);
            rest = after;
        }
        plain + rest
    };
    word.split("$$").map(replaced).collect::<Vec<_>>().join("$")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::pretend;

    const SERVER: &str = include_str!("../../../../hack/service/coracle.service");
    const AGENT: &str = include_str!("../../../../hack/service/coracle-agent.service");

    #[test]
    fn drop_ins_and_environment_files_apply_as_in_systemd() {
        let start = "[Service]\nExecStart=\nExecStart=/usr/bin/nice /opt/coracle server \\\n# no\n  \"--node-label=a=b c%%$$\" \
                     --node-name=%l $MORE -d ${BASE}/c\nEnvironment=BASE=/srv \"A=unit\" B=unit\n";
        let read = pretend(&[
            ("/etc/systemd/system/coracle.service", SERVER),
            ("/etc/systemd/system/coracle.service.d/10.conf", start),
            ("/etc/systemd/system/coracle.service.d/20.conf.old", "ExecStart=\n"),
            ("/usr/lib/systemd/system/coracle.service.d/10.conf", "Environment=C=hidden\n"),
            ("/etc/default/coracle", "# A=comment\nA='one two'\nMORE=--run-dir /r\nD=first\n"),
            ("/etc/coracle/coracle.env", "D=last \r\n"),
            (HOST_NAME, "one.example\n"),
        ]);
        let (origin, found) = all(&read).expect("a good unit").remove(0);
        let expected = ["server", "--node-label=a=b c%$", "--node-name=one", "--run-dir", "/r", "-d", "/srv/c"];
        assert_eq!((origin, found.arguments), (UnitOrigin::Chosen, expected.map(str::to_owned).to_vec()));
        let values = ["A", "B", "C", "D"].map(|name| found.environment.get(name).map(String::as_str));
        assert_eq!(values, [Some("one two"), Some("unit"), None, Some("last")]);
    }

    #[test]
    fn of_the_package_the_enabled_service_counts() {
        let mut files = vec![
            ("/usr/lib/systemd/system/coracle.service", SERVER),
            ("/usr/lib/systemd/system/coracle-agent.service", AGENT),
        ];
        let sources = |files: &[(&str, &str)]| -> Vec<String> {
            let found = invocations(&pretend(files), Vec::new).expect("good units");
            found.into_iter().map(|invocation| invocation.source).collect()
        };
        assert_eq!(sources(&files), ["coracle.service", "coracle-agent.service"]);
        files.push(("/etc/systemd/system/multi-user.target.wants/coracle-agent.service", AGENT));
        assert_eq!(sources(&files), ["coracle-agent.service"]);
        assert_eq!(sources(&[]), ["coracle server"]);
    }

    #[test]
    fn a_command_line_that_cannot_be_understood_is_an_error() {
        for line in ["/bin/sh -c 'coracle server -d /x'", "/bin/coracle server -d %h", "/bin/coracle server \"-d"] {
            let text = format!("ExecStart={line}\n");
            assert!(all(&pretend(&[("/etc/systemd/system/coracle.service", &text)])).is_err(), "{line}");
        }
    }
}
