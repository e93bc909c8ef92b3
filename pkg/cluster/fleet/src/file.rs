//! `cluster.yaml`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use apimachinery::validation::{is_qualified_name, is_valid_label_value};
use serde_json::{Map, Value};

use crate::carried::{self, CarriedFiles};
use crate::ssh::SshLogin;
use crate::{BinaryInfo, Error};

pub const TEMPLATE: &str = include_str!("template.yaml");

/// Settings with which `apply` joins machines, or which would undo its work.
const RESERVED: [&str; 6] =
    ["server", "token", "token-file", "cluster-init", "cluster-reset", "cluster-reset-restore-path"];

pub struct ClusterFile {
    /// One for each architecture.
    pub(crate) archives: Vec<PathBuf>,
    /// `HOST[:PORT]` for the kubeconfig.
    pub(crate) api_address: Option<String>,
    pub(crate) machines: Vec<Machine>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Machine {
    pub login: SshLogin,
    pub is_server: bool,
    pub labels: BTreeMap<String, String>,
    /// As written, and as a Node has them.
    pub taints: Vec<(String, Value)>,
    /// Texts and lists of texts.
    pub settings: Map<String, Value>,
    /// The keys among its own settings that its role has no flag for.
    pub unused_keys: Vec<String>,
    pub files: CarriedFiles,
}

impl Machine {
    pub fn address(&self) -> &str {
        &self.login.address
    }

    pub fn role(&self) -> &'static str {
        if self.is_server { "server" } else { "agent" }
    }

    pub fn setting(&self, key: &str) -> Option<&str> {
        self.settings.get(key)?.as_str()
    }

    fn is_on(&self, key: &str) -> bool {
        self.setting(key).is_some_and(|value| ["true", "yes", "on", "y"].contains(&value.to_lowercase().as_str()))
    }

    pub fn serves_api(&self) -> bool {
        self.is_server && !self.is_on("disable-apiserver")
    }

    /// Whether a cluster can begin with it.
    pub fn can_found(&self) -> bool {
        self.serves_api() && !self.is_on("non-voting") && !self.is_on("disable-etcd")
    }

    pub fn runs_node(&self) -> bool {
        !self.is_server || (self.serves_api() && !self.is_on("disable-agent"))
    }

    pub fn settings_text(&self) -> String {
        config_text(&self.settings)
    }
}

/// A configuration file. JSON is YAML, and keeps every text as it is.
pub(crate) fn config_text(settings: &Map<String, Value>) -> String {
    let sorted: BTreeMap<_, _> = settings.iter().collect();
    sorted.into_iter().map(|(key, value)| format!("{key}: {value}\n")).collect()
}

impl ClusterFile {
    pub fn read(path: &Path, program: BinaryInfo) -> Result<Self, Error> {
        let file = std::fs::File::open(path).map_err(Error::file(path))?;
        let text = apimachinery::text::read_settings(file).map_err(Error::file(path))?;
        Self::parse(&text, path, program)
    }

    fn parse(text: &str, path: &Path, program: BinaryInfo) -> Result<Self, Error> {
        let top = apimachinery::text::yaml_as_text(text).map_err(Error::file(path))?;
        let mut reader =
            ClusterFileReader { directory: path.parent().unwrap_or(Path::new("")), program, problems: Vec::new() };
        let file = reader.file(&top);
        Error::unless_empty(reader.problems.iter().map(|problem| format!("{}: {problem}", path.display())).collect())?;
        Ok(file)
    }
}

/// Collects all problems. `at` is the place of a value, for messages.
struct ClusterFileReader<'a> {
    directory: &'a Path,
    program: BinaryInfo,
    problems: Vec<String>,
}

impl ClusterFileReader<'_> {
    fn refuse(&mut self, at: &str, problem: impl std::fmt::Display) {
        self.problems.push(if at.is_empty() { problem.to_string() } else { format!("{at}: {problem}") });
    }

    fn map(&mut self, at: &str, value: &Value) -> Map<String, Value> {
        if !value.is_object() && !value.is_null() {
            self.refuse(at, "expected a map");
        }
        value.as_object().cloned().unwrap_or_default()
    }

    fn list<'v>(&mut self, at: &str, value: &'v Value) -> &'v [Value] {
        if !value.is_array() && !value.is_null() {
            self.refuse(at, "expected a list");
        }
        value.as_array().map_or(&[], Vec::as_slice)
    }

    fn text(&mut self, at: &str, value: &Value) -> Option<String> {
        if value.is_object() || value.is_array() {
            self.refuse(at, "expected a single value");
        }
        value.as_str().map(str::to_owned)
    }

    fn only(&mut self, at: &str, value: &Value, keys: &[&str]) {
        for key in self.map(at, value).keys().filter(|key| !keys.contains(&key.as_str())) {
            self.refuse(at, format!("unknown key {key:?}; the keys are {}", keys.join(", ")));
        }
    }

    fn file(&mut self, top: &Value) -> ClusterFile {
        self.only("", top, &["archive", "api-address", "ssh", "settings", "files", "machines"]);
        let archives = self.archives(&top["archive"]);
        let api_address = self.text("api-address", &top["api-address"]);
        if api_address.as_ref().is_some_and(|address| !is_word(address, "-._:[]")) {
            self.refuse("api-address", "expected HOST or HOST:PORT");
        }
        let login = self.login("ssh", &top["ssh"], SshLogin::default());
        let files = self.files("files", &top["files"]);
        let shared =
            Machine { login, files, settings: self.settings("settings", &top["settings"]), ..Machine::default() };
        let mut machines: Vec<Machine> = Vec::new();
        for (index, value) in self.list("machines", &top["machines"]).iter().enumerate() {
            let at = format!("machines[{index}]");
            let machine = self.machine(&at, value, &shared);
            let is_same = |other: &Machine| other.login.place() == machine.login.place();
            if let Some(first) = machines.iter().position(is_same).filter(|_| !machine.address().is_empty()) {
                self.refuse(&at, format!("the address {} is that of machines[{first}] too", machine.address()));
            }
            machines.push(machine);
        }
        withhold_files(&mut machines, &shared.files);
        if !machines.iter().any(Machine::can_found) {
            self.refuse("machines", "at least one must be a server with the API and a vote");
        }
        if let Some(address) = &api_address {
            machines.iter_mut().filter(|machine| machine.is_server).for_each(|server| add_name(server, address));
        }
        ClusterFile { archives, api_address, machines }
    }

    fn archives(&mut self, value: &Value) -> Vec<PathBuf> {
        let values = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        let names: Vec<&str> = values.iter().map(|name| name.as_str().unwrap_or_default()).collect();
        if names.is_empty() || names.contains(&"") {
            self.refuse("", "the key archive must name a release archive, or list one for each architecture");
        }
        names.into_iter().map(|name| self.directory.join(name)).collect()
    }

    fn machine(&mut self, at: &str, value: &Value, shared: &Machine) -> Machine {
        self.only(at, value, &["address", "role", "ssh", "labels", "taints", "settings", "files"]);
        let mut machine = shared.clone();
        machine.login = self.login(&format!("{at}.ssh"), &value["ssh"], machine.login);
        machine.login.address = self.text(at, &value["address"]).unwrap_or_default();
        if !is_word(machine.address(), "-._:%") {
            self.refuse(at, "address must be a host name, an IP address or a Host of your SSH configuration");
        }
        machine.is_server = value["role"] == "server";
        if !machine.is_server && value["role"] != "agent" {
            self.refuse(at, "role must be server or agent");
        }
        let own = self.settings(&format!("{at}.settings"), &value["settings"]);
        let role = machine.role();
        let role_reads = self.program.role_reads;
        let unused = own.iter().filter(|(key, value)| !value.is_null() && !role_reads(role, key));
        machine.unused_keys = unused.map(|(key, _)| key.clone()).collect();
        if !machine.is_server {
            // A running agent follows the servers in these, unless it has values of its own.
            machine.settings.retain(|key, _| !["flannel-backend", "pod-mtu"].contains(&key.as_str()));
        }
        machine.settings.extend(own);
        // The settings of servers have secrets that an agent must not get.
        machine.settings.retain(|key, value| !value.is_null() && role_reads(role, key));
        machine.files.extend(self.files(&format!("{at}.files"), &value["files"]));
        let labels = format!("{at}.labels");
        for (key, value) in self.map(&labels, &value["labels"]) {
            let value = self.text(&labels, &value).unwrap_or_default();
            if let Some(problem) = is_qualified_name(&key).into_iter().chain(is_valid_label_value(&value)).next() {
                self.refuse(&labels, format!("{key}: {problem}"));
            }
            machine.labels.insert(key, value);
        }
        let taints = format!("{at}.taints");
        for taint in self.list(&taints, &value["taints"]) {
            let text = self.text(&taints, taint).unwrap_or_default();
            match (self.program.parse_taint)(&text) {
                Ok(taint) => machine.taints.push((text, taint)),
                Err(problem) => self.refuse(&taints, problem),
            }
        }
        if !machine.runs_node() && (!machine.labels.is_empty() || !machine.taints.is_empty()) {
            self.refuse(at, "this server runs no node, so it can have no labels or taints");
        }
        machine
    }

    fn files(&mut self, at: &str, value: &Value) -> CarriedFiles {
        let mut files = CarriedFiles::new();
        for (target, source) in self.map(at, value) {
            let source = self.directory.join(self.text(at, &source).unwrap_or_default());
            match (carried::objection(&target), carried::read(&source)) {
                (Some(problem), _) => self.refuse(at, format!("{target:?}: {problem}")),
                (None, Err(error)) => self.refuse(at, format!("{target}: cannot read {}: {error}", source.display())),
                (None, Ok(contents)) => drop(files.insert(target, contents)),
            }
        }
        files
    }

    fn login(&mut self, at: &str, value: &Value, shared: SshLogin) -> SshLogin {
        self.only(at, value, &["user", "port", "config"]);
        let user = self.text(at, &value["user"]);
        let port = self.text(at, &value["port"]).map(|port| port.parse());
        if user.as_ref().is_some_and(|user| !is_word(user, "-._@")) {
            self.refuse(at, "user is no name of a user");
        }
        if matches!(port, Some(Err(_))) {
            self.refuse(at, "port is no number of a port");
        }
        SshLogin {
            user: user.or(shared.user),
            port: port.and_then(Result::ok).or(shared.port),
            config: self.text(at, &value["config"]).map(|file| self.directory.join(file)).or(shared.config),
            ..SshLogin::default()
        }
    }

    fn settings(&mut self, at: &str, value: &Value) -> Map<String, Value> {
        let settings = self.map(at, value);
        for (key, value) in &settings {
            let is_flat = value.as_array().map_or(!value.is_object(), |items| items.iter().all(Value::is_string));
            if RESERVED.contains(&key.as_str()) {
                self.refuse(at, format!("{key} cannot be set here: `coracle cluster apply` joins the machines"));
            } else if let Some(problem) = (self.program.check_key)(key) {
                self.refuse(at, problem);
            } else if !is_flat {
                self.refuse(at, format!("{key}: expected a value or a list of values"));
            }
        }
        settings
    }
}

/// An agent gets no shared file of the servers' directory, and none that only the settings of servers name.
fn withhold_files(machines: &mut [Machine], shared: &CarriedFiles) {
    for (target, contents) in shared {
        let is_of_servers = target.contains("/server/")
            || machines.iter().any(|machine| machine.is_server && carried::is_named(&machine.settings, target));
        for agent in machines.iter_mut().filter(|machine| is_of_servers && !machine.is_server) {
            if !carried::is_named(&agent.settings, target) && agent.files.get(target) == Some(contents) {
                agent.files.remove(target);
            }
        }
    }
}

/// Letters, digits and `others`, and no option for a program.
fn is_word(text: &str, others: &str) -> bool {
    !text.is_empty() && !text.starts_with('-') && text.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c))
}

/// Splits `HOST[:PORT]`. An IPv6 address loses its brackets.
pub fn host_and_port(address: &str) -> (&str, Option<&str>) {
    let split = address.rsplit_once(':').filter(|(host, _)| !host.contains(':') || host.ends_with(']'));
    let (host, port) = split.map_or((address, None), |(host, port)| (host, Some(port)));
    (host.trim_matches(['[', ']']), port)
}

/// The reverse of [`host_and_port`].
pub fn with_port(host: &str, port: &str) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Puts the host of `address` into a server's certificate.
fn add_name(server: &mut Machine, address: &str) {
    let mut names = match server.settings.remove("tls-san") {
        Some(Value::Array(names)) => names,
        other => other.into_iter().collect(),
    };
    names.push(host_and_port(address).0.into());
    server.settings.insert("tls-san".to_owned(), names.into());
}

#[cfg(test)]
#[allow(clippy::unwrap_used)] // A failed expectation is what a test is for.
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<ClusterFile, Error> {
        let program = BinaryInfo {
            check_key: |key| (key == "tls-sam").then(|| "unknown key".to_owned()),
            role_reads: |role, key| role == "server" || !key.starts_with("etcd-"),
            settings: |_, _| Err(String::new()),
            store_ids: |_| None,
            parse_taint: |text| Ok(text.into()),
        };
        ClusterFile::parse(text, Path::new("in/cluster.yaml"), program)
    }

    #[test]
    fn files_as_people_save_them() {
        let text = "archive: a.tgz\nssh:\n  user: admin\nmachines:\n  - {address: a.test, role: server}\n";
        let read = |bytes: &[u8]| {
            let text = apimachinery::text::read_settings(bytes).map_err(|error| error.to_string())?;
            let Machine { login, is_server, .. } = &parse(&text).map_err(|error| error.to_string())?.machines[0];
            Ok::<_, String>((login.address.clone(), login.user.clone(), *is_server))
        };
        testkit::assert_saved_forms(text, &("a.test".to_owned(), Some("admin".to_owned()), true), read);
        assert!(read(text.replace("ssh", "SSH").as_bytes()).unwrap_err().contains("unknown key \"SSH\""));
    }

    #[test]
    fn a_machine_gets_the_shared_settings_and_its_own_as_they_were_written() {
        let file = parse(
            "archive: a.tgz\napi-address: api.test:443\nssh: {user: admin, port: 22}\n\
             settings: {write-kubeconfig-mode: 0644, vip: 1.2.3.4, tls-san: x, node-label: [a=1.10]}\n\
             machines:\n- {address: a, role: server, ssh: {port: 2}, labels: {on: no}, settings: {vip: null}}",
        );
        let file = file.unwrap();
        let Machine { login, labels, .. } = &file.machines[0];
        assert_eq!((login.user.as_deref(), login.port, labels["on"].as_str()), (Some("admin"), Some(2), "no"));
        let expected = "node-label: [\"a=1.10\"]\ntls-san: [\"x\",\"api.test\"]\nwrite-kubeconfig-mode: \"0644\"\n";
        assert_eq!(file.machines[0].settings_text(), expected);
        assert_eq!(parse(TEMPLATE).unwrap().machines.len(), 4);
    }

    #[test]
    fn the_archive_is_one_file_or_a_list() {
        let archives = |value| parse(&format!("archive: {value}\nmachines: [{{address: a, role: server}}]"));
        assert_eq!(archives("a.tgz").unwrap().archives, [Path::new("in/a.tgz")]);
        assert_eq!(archives("[a.tgz, /b.tgz]").unwrap().archives, ["in/a.tgz", "/b.tgz"].map(Path::new));
        for value in ["", "[]", "[a, '']", "[[a]]", "{arm64: a}"] {
            assert!(archives(value).err().unwrap().to_string().contains("list one for each architecture"), "{value}");
        }
    }

    #[test]
    fn an_agent_gets_no_setting_of_servers() {
        let text = "archive: a\nsettings: {etcd-s3-secret-key: SECRET, max-pods: 9}\nmachines:\n\
                    - {address: a, role: server}\n- {address: b, role: agent, settings: {etcd-s3: true}}";
        let machines = parse(text).unwrap().machines;
        assert_eq!(machines[0].settings_text(), "etcd-s3-secret-key: \"SECRET\"\nmax-pods: \"9\"\n");
        assert_eq!(machines[1].settings_text(), "max-pods: \"9\"\n");
        assert_eq!(machines[1].unused_keys, ["etcd-s3"]);
        assert!(!std::sync::Arc::ptr_eq(&machines[0].login.connection, &machines[1].login.connection));
    }

    #[test]
    fn an_agent_gets_no_file_of_servers() {
        let text = "archive: a\nsettings: {etcd-s3-endpoint-ca: /ca}\nfiles: {/ca: /dev/null, /b: /dev/null}\n\
                    machines: [{address: a, role: server}, {address: b, role: agent}]";
        let machines = parse(text).unwrap().machines;
        assert!(machines[0].files.keys().eq(["/b", "/ca"]) && machines[1].files.keys().eq(["/b"]));
    }

    #[test]
    fn all_problems_are_reported_together() {
        let text = "archiv: a\nsettings: {tls-sam: a, token: t, vip: {a: b}}\nmachines:\n- {address: a, role: agent}\n\
                    - {address: A, role: worker, labels: {'a b': c}}\n- {address: -oProxyCommand=x, role: agent}";
        let message = parse(text).err().unwrap().to_string();
        for part in [
            "10 problems",
            "in/cluster.yaml: unknown key \"archiv\"",
            "settings: token cannot be set here",
            "machines[1]: the address A is that of machines[0] too",
            "machines[1]: role must be",
            "machines[2]: address must be",
            "at least one must be a server",
        ] {
            assert!(message.contains(part), "{part}: {message}");
        }
        for text in ["", "- a", "a: [", "machines: [a, [b]]"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn addresses_are_split() {
        let all = ["a", "a:1", "fd::1", "[fd::1]", "[fd::1]:2"].map(host_and_port);
        assert_eq!(all, [("a", None), ("a", Some("1")), ("fd::1", None), ("fd::1", None), ("fd::1", Some("2"))]);
    }
}
