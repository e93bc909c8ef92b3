//! Translates the settings of k3s and of Kubernetes' components into Coracle's flags, by the rules of one [`table`].

mod kubelet_file;
pub mod manual;
pub mod table;

use std::path::Path;

use component_base::manual::ManualPage;

use self::table::{GateState, K3S, K3sFlagRow, K3sFlagRule, KUBELET};

pub(crate) const PAGE: ManualPage = ManualPage("docs/reference/k3s-settings.md");

/// Shown below the help of servers and agents.
pub fn help() -> String {
    format!(
        "Settings of k3s work too, among them --kubelet-arg, --kube-apiserver-arg, --kube-controller-manager-arg, \
         --kube-scheduler-arg and --kube-proxy-arg. --kubelet-config FILE reads a KubeletConfiguration. See {PAGE}."
    )
}

/// The suites that rustls offers with TLS 1.2, without `TLS_ECDHE_`. Go has two names for those with ChaCha20.
const CIPHERS: [&str; 6] = [
    "ECDSA_WITH_AES_128_GCM_SHA256",
    "ECDSA_WITH_AES_256_GCM_SHA384",
    "ECDSA_WITH_CHACHA20_POLY1305",
    "RSA_WITH_AES_128_GCM_SHA256",
    "RSA_WITH_AES_256_GCM_SHA384",
    "RSA_WITH_CHACHA20_POLY1305",
];

/// A flag of Coracle that a setting stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FlagAssignment {
    pub flag: &'static str,
    pub values: Vec<String>,
    /// The setting as the user wrote it, for messages.
    pub source: String,
    /// Every flag overrides a KubeletConfiguration.
    pub is_of_file: bool,
}

/// The result of translating settings. No message has a value that may be secret.
#[derive(Debug, Default)]
pub struct K3sTranslation {
    pub assignments: Vec<FlagAssignment>,
    /// The settings that have no meaning here, with the reasons.
    pub notes: Vec<(String, &'static str)>,
    pub problems: Vec<String>,
    /// The files that the settings name are on another machine, so they only get a note.
    pub skips_files: bool,
}

/// A boolean of YAML 1.1 or of Go's flags.
pub fn boolean(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "1" | "t" | "true" | "y" | "yes" | "on" => Some(true),
        "0" | "f" | "false" | "n" | "no" | "off" => Some(false),
        _ => None,
    }
}

pub fn runs_on_agents(component: &str) -> bool {
    [KUBELET, "kube-proxy"].contains(&component)
}

impl K3sTranslation {
    /// Adds a setting of k3s. An agent skips the arguments of components that only servers have.
    pub fn add(&mut self, row: &K3sFlagRow, values: &[String], is_agent: bool) {
        let is_elsewhere =
            matches!(row.rule, K3sFlagRule::Arguments(component) if is_agent && !runs_on_agents(component));
        if row.component == K3S && !is_elsewhere {
            self.apply(row, values, row.name);
        }
    }

    fn apply(&mut self, row: &K3sFlagRow, values: &[String], source: &str) {
        let Some(last) = values.last() else { return };
        let refusal = || format!("{source} is not supported. {}", row.text);
        let items = || values.iter().flat_map(|value| value.split(',')).map(str::trim).filter(|item| !item.is_empty());
        match row.rule {
            K3sFlagRule::Flag(flag) => self.assign(flag, values, source),
            K3sFlagRule::Part(_) | K3sFlagRule::Debug if boolean(last).is_none() => {
                self.problems.push(format!("{source}: expected true or false"))
            }
            K3sFlagRule::Part(_) | K3sFlagRule::Debug if boolean(last) == Some(false) => {}
            K3sFlagRule::Part(part) => self.disable_everywhere(part, source),
            K3sFlagRule::Debug => self.assign("log-level", &["debug"], source),
            K3sFlagRule::Verbosity => match last.parse::<u8>() {
                Ok(4..) => self.assign("log-level", &["debug"], source),
                Ok(_) => {}
                Err(_) => self.problems.push(format!("{source}: expected a number")),
            },
            K3sFlagRule::Only(accepted) => {
                let is_equal =
                    |one: &str| one == last || ["true", "false"].contains(&one) && boolean(one) == boolean(last);
                if !accepted.split('|').any(is_equal) {
                    self.problems.push(format!("{source}={last} is not supported. {}", row.text));
                }
            }
            K3sFlagRule::NoMeaning => self.notes.push((source.to_owned(), row.text)),
            K3sFlagRule::Refuse if last.is_empty() => {}
            K3sFlagRule::Ciphers
                if CIPHERS.iter().all(|suite| items().any(|item| item.starts_with(&format!("TLS_ECDHE_{suite}")))) => {}
            K3sFlagRule::Backend if crate::node::BACKENDS.contains(&last.as_str()) => {
                self.assign("flannel-backend", &[last], source)
            }
            K3sFlagRule::Backend => self.problems.push(format!("{source}={last} is not supported. {}", row.text)),
            K3sFlagRule::Refuse | K3sFlagRule::Ciphers => self.problems.push(refusal()),
            K3sFlagRule::Arguments(component) => {
                values.iter().for_each(|argument| self.argument(component, argument, source))
            }
            K3sFlagRule::Gates => {
                for gate in items() {
                    self.check_gate(gate, source);
                }
            }
            K3sFlagRule::File | K3sFlagRule::Directory if self.skips_files => {
                self.notes.push((source.to_owned(), "The new machines need its files, unless you have copied them"));
            }
            K3sFlagRule::File => self.kubelet_file(Path::new(last)),
            K3sFlagRule::Directory => self.kubelet_directory(Path::new(last)),
            K3sFlagRule::Disable => items().for_each(|part| self.disable(part, source)),
        }
    }

    /// Accepts `NAME=true` and `NAME=false` if that is so already.
    fn check_gate(&mut self, gate: &str, source: &str) {
        let (name, value) = gate.split_once('=').unwrap_or((gate, ""));
        let why = match (GateState::of(name.trim()), boolean(value.trim())) {
            (_, None) => "Write NAME=true or NAME=false",
            (Some(GateState::On), Some(true)) | (Some(GateState::Off), Some(false)) => return,
            (Some(GateState::Internal), _) => {
                return self.notes.push((format!("{source} {gate}"), "It concerns only Kubernetes' own programs"));
            }
            (Some(GateState::On), _) => "This feature is always on",
            (Some(GateState::Off), _) => "Coracle does not have this feature",
            (None, _) => &format!("Coracle cannot switch features; {PAGE} lists the gates that it knows"),
        };
        self.problems.push(format!("{source} {gate} is not supported. {why}"));
    }

    fn assign(&mut self, flag: &'static str, values: &[impl ToString], source: &str) {
        let values = values.iter().map(ToString::to_string).collect();
        self.assignments.push(FlagAssignment { flag, values, source: source.to_owned(), is_of_file: false });
    }

    fn disable(&mut self, part: &str, source: &str) {
        match part {
            "traefik" => self.assign("disable", &["ingress"], source),
            "coredns" => self.disable_everywhere("dns", source),
            "metrics-server" => {
                let why = "The built-in Metrics API gives way to an installed metrics-server";
                self.notes.push((format!("{source} metrics-server"), why));
            }
            own => self.assign("disable", &[own], source),
        }
    }

    fn disable_everywhere(&mut self, part: &str, source: &str) {
        ["disable", "disable-on-agents"].into_iter().for_each(|flag| self.assign(flag, &[part], source));
    }

    /// `name=value`, with or without dashes before it.
    fn argument(&mut self, component: &str, argument: &str, list: &str) {
        let argument = argument.trim().trim_start_matches('-');
        let (name, value) = argument.split_once(['=', ' ']).unwrap_or((argument, "true"));
        let source = format!("{list} {name}");
        match table::find(component, name) {
            Some(row) => self.apply(row, &[value.to_owned()], &source),
            None => self.problems.push(format!("{source} is not supported; {PAGE} lists the arguments that are")),
        }
    }
}

/// The replacement for a command of k3s that Coracle does not have.
pub fn replaced_command(command: &str, action: &str) -> Option<&'static str> {
    match (command, action) {
        ("secrets-encrypt", "prepare" | "rotate" | "reencrypt") => {
            Some("`coracle secrets-encrypt rotate-keys` does all three steps")
        }
        ("secrets-encrypt", "disable") => {
            Some("Secrets stay encrypted; to change the key, use `coracle secrets-encrypt rotate-keys`")
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests;
