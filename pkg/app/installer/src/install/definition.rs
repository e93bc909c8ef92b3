//! The flags and variables of the service: which earlier ones stay, and the texts of its files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::ensure;
use config::environment_file::EnvironmentEntry;
use config::openrc;

use super::words;
use crate::service::{Role, Service, ServiceManager};

const PROXIES: [&str; 6] = ["HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "no_proxy"];
const LINE_BREAKS: [char; 2] = ['\r', '\n'];
/// They create a cluster, or replace a server's data. Only release 0.6 has `resync`.
const FOR_ONE_START: [&str; 4] = ["cluster-init", "resync", "cluster-reset", "cluster-reset-restore-path"];
/// An agent of 0.6.0 has accepted this flag of servers, without an effect.
const NOT_FOR_AGENTS: &str = "system-default-registry";

/// Whether the service gets this variable of the installation.
pub fn is_for_service(name: &str) -> bool {
    name.starts_with("CORACLE_") || PROXIES.contains(&name)
}

/// What this run gives.
pub struct GivenSettings {
    flags: Vec<String>,
    variables: BTreeMap<String, String>,
}

impl GivenSettings {
    pub fn new(flags: &[String], environment: &BTreeMap<String, String>) -> anyhow::Result<Self> {
        let mut variables = environment.clone();
        variables.retain(|name, _| is_for_service(name));

        ensure!(
            !flags.iter().any(|flag| flag.contains(char::is_control)),
            "a flag has a line break or another control character"
        );
        for (name, value) in &mut variables {
            value.truncate(value.trim_end_matches(LINE_BREAKS).len());
            ensure!(name.chars().all(|sign| sign.is_ascii_alphanumeric() || sign == '_'), "{name:?} is no variable");
            ensure!(!value.contains(LINE_BREAKS), "{name} has a line break");
        }
        Ok(Self { flags: flags.to_vec(), variables })
    }

    fn names(&self) -> BTreeSet<String> {
        let flags = self.flags.iter().filter(|word| is_flag(word));
        let mut names = BTreeSet::from_iter(flags.chain(self.variables.keys()).map(|word| setting_of(word)));
        names.extend(names.contains("cluster-init").then(|| "server".to_owned()));
        names
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct ServiceDefinition {
    pub bin_dir: Option<PathBuf>,
    /// With their quotation marks, so that an administrator's edits stay as they are.
    flags: Vec<String>,
    variables: Vec<EnvironmentEntry>,
    pub has_earlier_flags: bool,
    pub names_data_dir: bool,
}

impl ServiceDefinition {
    /// `text` is that of its unit or script.
    pub fn parse(service: Service, text: &str, environment_file: &str) -> Self {
        let command = match service.manager {
            ServiceManager::Systemd => exec_start(text),
            ServiceManager::OpenRc => openrc::command_line(text).unwrap_or_default(),
        };
        let words = words::split(&command);
        let program = words.first().and_then(|word| words::program_in(service.manager, word));
        let program = program.filter(|path| path.is_absolute() && path.ends_with("coracle"));

        let found = Self {
            bin_dir: program.as_deref().and_then(Path::parent).map(Path::to_owned),
            flags: words
                .iter()
                .skip_while(|word| word.trim_matches(['"', '\'']) != service.role.as_str())
                .skip(1)
                .cloned()
                .collect(),
            variables: service.manager.environment_format().entries(environment_file),
            ..Self::default()
        };
        if service.role == Role::Agent { found.without(NOT_FOR_AGENTS) } else { found }
    }

    /// Earlier settings stay, unless the same one is given. An empty variable removes its setting.
    pub fn changed(mut self, manager: ServiceManager, given: &GivenSettings, keeps_flags: bool) -> Self {
        let names = given.names();
        if !keeps_flags {
            self.flags.clear();
        }
        for name in names.iter().map(String::as_str).chain(FOR_ONE_START) {
            self = self.without(name);
        }
        self.has_earlier_flags = !self.flags.is_empty();
        self.flags.extend(given.flags.iter().map(|flag| words::of_flag(manager, flag)));

        let variables = given.variables.clone().into_iter().filter(|(_, value)| !value.is_empty());
        self.variables.extend(variables.map(|(name, value)| EnvironmentEntry::Variable { name, value }));
        self.names_data_dir = given.flags.iter().any(|flag| is_flag(flag) && setting_of(flag) == "data-dir")
            || given.variables.get("CORACLE_DATA_DIR").is_some_and(|value| !value.is_empty());
        self
    }

    /// Removes the flags and variables of a setting.
    pub fn without(mut self, setting: &str) -> Self {
        // A value follows the fate of the flag before it.
        let mut is_kept = true;
        self.flags.retain(|word| {
            if is_flag(word.trim_start_matches(['"', '\''])) {
                is_kept = setting_of(word) != setting;
            }
            is_kept
        });
        self.variables
            .retain(|entry| !matches!(entry, EnvironmentEntry::Variable { name, .. } if setting_of(name) == setting));
        self
    }

    pub fn environment_text(&self, manager: ServiceManager) -> String {
        manager.environment_format().text(&self.variables)
    }

    fn arguments(&self, role: Role) -> String {
        Vec::from_iter([role.as_str()].into_iter().chain(self.flags.iter().map(String::as_str))).join(" ")
    }

    pub fn as_unit(&self, template: &str, program: &Path, role: Role) -> String {
        let start =
            format!("ExecStart={} {}", words::of_program(ServiceManager::Systemd, program), self.arguments(role));
        template.lines().flat_map(|line| [if line.starts_with("ExecStart=") { &start } else { line }, "\n"]).collect()
    }

    pub fn as_openrc_script(&self, program: &Path, role: Role) -> String {
        openrc::script(&words::of_program(ServiceManager::OpenRc, program), &self.arguments(role))
    }
}

/// A negative number is a value.
fn is_flag(word: &str) -> bool {
    word.strip_prefix('-').is_some_and(|rest| rest.starts_with(|sign: char| !sign.is_ascii_digit()))
}

/// The name of the setting of a flag or a variable. Settings that exclude each other have one name.
fn setting_of(word: &str) -> String {
    let key = word.split('=').next().unwrap_or_default().replace(['"', '\''], "").to_lowercase().replace('_', "-");
    let key = key.strip_prefix("--").unwrap_or(&key);
    let key = key.strip_prefix("coracle-").unwrap_or(key);
    let name = match (key.get(..2).unwrap_or_default(), key) {
        ("-c", _) | (_, "config-file") => "config",
        ("-d", _) => "data-dir",
        ("-o", _) | (_, "kubeconfig-output") => "write-kubeconfig",
        (_, "kubeconfig-mode") => "write-kubeconfig-mode",
        ("-s", _) | (_, "url") => "server",
        ("-t", _) | (_, "token-file") => "token",
        (_, "agent-token-file") => "agent-token",
        _ => key,
    };
    name.to_owned()
}

fn exec_start(unit: &str) -> String {
    let last = config::unit::assignments(unit).into_iter().rfind(|(key, _)| key == "ExecStart");
    last.map(|(_, command)| command).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The texts of a machine's two files.
    struct Installed(ServiceManager, String, String);

    impl Installed {
        fn change(&self, variables: &[(&str, &str)], flags: &[&str], keeps_flags: bool) -> Self {
            let variables = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
            let given = GivenSettings::new(&Vec::from_iter(flags.iter().map(|flag| (*flag).to_owned())), &variables);
            let new = self.definition().changed(self.0, &given.unwrap(), keeps_flags);

            let program = new.bin_dir.clone().unwrap_or_else(|| "/bin".into()).join("coracle");
            let text = match self.0 {
                ServiceManager::Systemd => new.as_unit("[Service]\nExecStart=x\n", &program, Role::Server),
                ServiceManager::OpenRc => new.as_openrc_script(&program, Role::Server),
            };
            Self(self.0, text, new.environment_text(self.0))
        }

        fn definition(&self) -> ServiceDefinition {
            ServiceDefinition::parse(Service { manager: self.0, role: Role::Server }, &self.1, &self.2)
        }

        fn settings(&self) -> [String; 2] {
            [self.definition().flags.join(" "), self.2.clone()]
        }
    }

    #[test]
    fn an_upgrade_changes_only_the_settings_that_it_gives() {
        for (manager, label) in [
            (ServiceManager::Systemd, r#""--node-label=a \"b\" \\ $$c %%d 'e'""#),
            (ServiceManager::OpenRc, r#""--node-label=a ""\"b\" ""\\ ""\$c ""%d ""'e'""#),
        ] {
            let variables = [("CORACLE_TOKEN", "a=\n"), ("CORACLE_URL", "u"), ("HTTPS_PROXY", "p"), ("HOME", "/")];
            let flags = ["-d", "/a", r#"--node-label=a "b" \ $c %d 'e'"#, "--pod-max-pids", "-1"];
            let first = Installed(manager, String::new(), String::new()).change(&variables, &flags, true);
            assert_eq!(first.change(&[], &[], true).settings(), first.settings());

            let second = first.change(&[("CORACLE_TOKEN_FILE", "/t")], &["--data-dir=/b", "--pod-max-pids=9"], true);
            let flags = format!(r#"{label} "--data-dir=/b" "--pod-max-pids=9""#);
            assert_eq!(second.settings(), [&flags, "CORACLE_URL=u\nHTTPS_PROXY=p\nCORACLE_TOKEN_FILE=/t\n"]);

            let third = second.change(&[("HTTPS_PROXY", ""), ("CORACLE_TOKEN", "")], &[], false);
            assert_eq!(third.settings(), ["", "CORACLE_URL=u\n"]);
        }
    }

    #[test]
    fn an_edited_unit_keeps_all_but_the_flags_for_one_start() {
        let unit = "ExecStart=/opt/coracle server \\\n# why\n\t'--tls-san' 'a b' \\\n --resync --cluster-init --node-name=old --selinux\n";
        let edited = Installed(ServiceManager::Systemd, unit.to_owned(), String::new());
        let upgraded = edited.change(&[("CORACLE_NODE_NAME", "new")], &[], true);
        assert_eq!(upgraded.1, "[Service]\nExecStart=/opt/coracle server '--tls-san' 'a b' --selinux\n");
    }

    #[test]
    fn only_an_agent_loses_the_default_registry() {
        for flag in ["--system-default-registry hub.test", r#""--system-default-registry=hub.test""#] {
            for (role, kept) in [(Role::Agent, "--selinux".to_owned()), (Role::Server, format!("{flag} --selinux"))] {
                let unit = format!("ExecStart=/opt/coracle {} {flag} --selinux\n", role.as_str());
                let service = Service { manager: ServiceManager::Systemd, role };
                assert_eq!(ServiceDefinition::parse(service, &unit, "").flags.join(" "), kept);
            }
        }
    }

    #[test]
    fn a_setting_leaves_as_a_flag_and_as_a_variable() {
        let unit = "ExecStart=/opt/coracle server --default-runtime crun --selinux\n".to_owned();
        let installed =
            Installed(ServiceManager::Systemd, unit, "CORACLE_DEFAULT_RUNTIME=crun\nCORACLE_URL=u\n".to_owned());
        let rest = installed.definition().without("default-runtime");
        assert_eq!([rest.flags.join(" "), rest.environment_text(installed.0)], ["--selinux", "CORACLE_URL=u\n"]);
    }

    /// Version 0.6.0 wrote each value as it got it, whatever the manager made of that.
    #[test]
    fn earlier_variables_keep_their_meaning_and_swallow_no_new_one() {
        let earlier = "# why\nHTTP_PROXY='a b'\nCORACLE_TOKEN=a\\b\\\n";
        for (manager, expected) in [
            (
                ServiceManager::Systemd,
                "# why\nHTTP_PROXY=\"a b\"\nCORACLE_TOKEN=ab\nNO_PROXY=\"\\\"c\\\\\"\n".to_owned(),
            ),
            (ServiceManager::OpenRc, format!("{earlier}NO_PROXY=\"c\\\n")),
        ] {
            let installed = Installed(manager, String::new(), earlier.to_owned());
            assert_eq!(installed.change(&[("NO_PROXY", "\"c\\")], &[], true).2, expected);
        }
    }

    #[test]
    fn no_text_adds_a_line_to_the_files() {
        for text in ["a\nExecStop=b", "a\rExecStop=b"] {
            assert!(GivenSettings::new(&[format!("--a={text}")], &BTreeMap::new()).is_err());
            for variable in [("CORACLE_A".to_owned(), text.to_owned()), (format!("CORACLE_{text}"), "a".to_owned())] {
                assert!(GivenSettings::new(&[], &[variable].into()).is_err());
            }
        }
    }
}
