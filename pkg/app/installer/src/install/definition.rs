//! The flags and variables of the service: which earlier ones stay, and the texts of its files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::ensure;
use config::openrc;

use crate::service::{Role, Service, ServiceManager};

const PROXIES: [&str; 6] = ["HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "no_proxy"];
/// They replace a server's data.
const FOR_ONE_START: [&str; 3] = ["resync", "cluster-reset", "cluster-reset-restore-path"];

/// What this run gives.
pub struct GivenSettings {
    flags: Vec<String>,
    variables: BTreeMap<String, String>,
}

impl GivenSettings {
    pub fn new(flags: &[String], environment: &BTreeMap<String, String>) -> anyhow::Result<Self> {
        let mut variables = environment.clone();
        variables.retain(|name, _| name.starts_with("CORACLE_") || PROXIES.contains(&name.as_str()));

        ensure!(!flags.iter().any(|flag| flag.contains('\n')), "a flag has a line break");
        for (name, value) in &mut variables {
            value.truncate(value.trim_end_matches(['\r', '\n']).len());
            ensure!(!value.contains('\n'), "{name} has a line break");
        }
        Ok(Self { flags: flags.to_vec(), variables })
    }

    fn names(&self) -> BTreeSet<String> {
        let flags = self.flags.iter().filter(|word| is_flag(word));
        flags.chain(self.variables.keys()).map(|word| setting_of(word)).collect()
    }
}

#[derive(Clone, Debug, Default)]
pub struct ServiceDefinition {
    pub bin_dir: Option<PathBuf>,
    /// With their quotation marks, so that an administrator's edits stay as they are.
    flags: Vec<String>,
    /// The lines of the environment file.
    variables: Vec<String>,
    /// The names of the settings that this run gives.
    given: BTreeSet<String>,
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
        let words = quoted_words(&command);
        let program = words.first().map(|word| Path::new(word.trim_matches('"')));
        let program = program.filter(|path| path.is_absolute() && path.ends_with("coracle"));

        Self {
            bin_dir: program.and_then(Path::parent).map(Path::to_owned),
            flags: words
                .iter()
                .skip_while(|word| word.trim_matches('"') != service.role.as_str())
                .skip(1)
                .cloned()
                .collect(),
            variables: environment_file.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect(),
            ..Self::default()
        }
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
        self.given = names;
        self.has_earlier_flags = !self.flags.is_empty();
        self.flags.extend(given.flags.iter().map(|flag| quoted(manager, flag)));

        let variables = given.variables.iter().filter(|(_, value)| !value.is_empty());
        self.variables.extend(variables.map(|(name, value)| format!("{name}={value}")));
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
        self.variables.retain(|line| setting_of(line) != setting);
        self
    }

    pub fn with_flag(mut self, manager: ServiceManager, flag: &str) -> Self {
        self.flags.push(quoted(manager, flag));
        self
    }

    /// Whether this run of the installation names the setting.
    pub fn gives(&self, setting: &str) -> bool {
        self.given.contains(setting)
    }

    pub fn environment_text(&self) -> String {
        self.variables.iter().flat_map(|line| [line, "\n"]).collect()
    }

    fn arguments(&self, role: Role) -> String {
        Vec::from_iter([role.as_str()].into_iter().chain(self.flags.iter().map(String::as_str))).join(" ")
    }

    pub fn as_unit(&self, template: &str, program: &Path, role: Role) -> String {
        let start = format!("ExecStart={} {}", program.display(), self.arguments(role));
        template.lines().flat_map(|line| [if line.starts_with("ExecStart=") { &start } else { line }, "\n"]).collect()
    }

    pub fn as_openrc_script(&self, program: &Path, role: Role) -> String {
        openrc::script(program, &self.arguments(role))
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
        ("-s", _) | (_, "url" | "cluster-init") => "server",
        ("-t", _) | (_, "token-file") => "token",
        (_, "agent-token-file") => "agent-token",
        _ => key,
    };
    name.to_owned()
}

fn quoted(manager: ServiceManager, flag: &str) -> String {
    let escaped = flag.replace('\\', "\\\\").replace('"', "\\\"");
    match manager {
        ServiceManager::Systemd => format!("\"{}\"", escaped.replace('%', "%%").replace('$', "$$")),
        ServiceManager::OpenRc => format!("\"{}\"", escaped.replace('$', "\\$").replace('`', "\\`")),
    }
}

fn exec_start(unit: &str) -> String {
    let last = config::unit::assignments(unit, " ").into_iter().rfind(|(key, _)| key == "ExecStart");
    last.map(|(_, command)| command).unwrap_or_default()
}

fn quoted_words(line: &str) -> Vec<String> {
    let (mut words, mut word, mut quote) = (Vec::new(), String::new(), None);
    let mut signs = line.chars();
    while let Some(sign) = signs.next() {
        if quote.is_none() && sign.is_whitespace() {
            words.push(std::mem::take(&mut word));
            continue;
        }

        word.push(sign);
        match (quote, sign) {
            (None | Some('"'), '\\') => word.extend(signs.next()),
            (None, '"' | '\'') => quote = Some(sign),
            (Some(open), _) if open == sign => quote = None,
            _ => {}
        }
    }
    words.push(word);
    words.retain(|word| !word.is_empty());
    words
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
            Self(self.0, text, new.environment_text())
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
            (ServiceManager::OpenRc, r#""--node-label=a \"b\" \\ \$c %d 'e'""#),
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
        let unit =
            "ExecStart=/opt/coracle server \\\n# why\n\t'--tls-san' 'a b' \\\n --resync --node-name=old --selinux\n";
        let edited = Installed(ServiceManager::Systemd, unit.to_owned(), String::new());
        let upgraded = edited.change(&[("CORACLE_NODE_NAME", "new")], &[], true);
        assert_eq!(upgraded.1, "[Service]\nExecStart=/opt/coracle server '--tls-san' 'a b' --selinux\n");
    }

    #[test]
    fn a_setting_leaves_as_a_flag_and_as_a_variable() {
        let unit = "ExecStart=/opt/coracle server --default-runtime crun --selinux\n".to_owned();
        let installed =
            Installed(ServiceManager::Systemd, unit, "CORACLE_DEFAULT_RUNTIME=crun\nCORACLE_URL=u\n".to_owned());
        let rest = installed.definition().without("default-runtime");
        assert_eq!([rest.flags.join(" "), rest.environment_text()], ["--selinux", "CORACLE_URL=u\n"]);
    }

    #[test]
    fn a_flag_cannot_add_a_line_to_the_unit() {
        assert!(GivenSettings::new(&["--a=b\nExecStop=c".to_owned()], &BTreeMap::new()).is_err());
    }
}
