//! Gives a node a setting, after the checks that its start would make. [`config::k3s`] translates foreign settings.

use std::sync::LazyLock;

use apimachinery::validation::{is_qualified_name, is_valid_label_value};
use clap::{Arg, ArgAction, Command, CommandFactory as _};
use config::config_keys;
use config::k3s::{self, K3sTranslation};

use crate::description::NodeDescription;
use crate::field::FileField;

static COMMAND_LINE: LazyLock<Command> = LazyLock::new(|| {
    let mut cli = config::Cli::command();
    cli.build();
    cli
});

/// The forwarder and the other nodes rely on the values that `coracle dev` gives these.
const MANAGED: [&str; 8] =
    ["node-name", "node-ip", "server", "token", "token-file", "https-listen-port", "bind-address", "data-dir"];
/// A setting whose name has one of these may protect something.
const SIGNS_OF_PROTECTION: &str = "admission anonymous apparmor audit auth ca-file cert encrypt key oidc \
    nodeport-addresses nodeportaddresses privileged protect rootless seccomp security selinux signing tls";

/// Such arguments lift a protection, or name the key that kubeadm uses anyway.
const HARMLESS_ENDINGS: [&str; 3] = ["=AlwaysAllow", "=/etc/kubernetes/pki/sa.key", "=/etc/kubernetes/pki/sa.pub"];

/// What happens to a setting that Coracle cannot honour.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SettingOrigin {
    /// It was written for Coracle, and is refused.
    Own,
    /// It was written for kind or k3d, and gets a note unless it is a protection.
    Foreign,
}

impl SettingOrigin {
    pub fn decline(self, name: &str, why: &str, source: &FileField<'_>) {
        let name = name.to_lowercase();
        let why = why.trim_end_matches('.');
        if self == Self::Own {
            source.refuse(why);
        } else if SIGNS_OF_PROTECTION.split_whitespace().any(|sign| name.contains(sign)) {
            source.refuse(format!("{why}. It may be a protection, so it is not left out"));
        } else {
            source.note(format!("left out: {why}"));
        }
    }
}

fn flag_named(name: &str) -> Option<&'static Arg> {
    let roles = ["server", "agent"].into_iter().filter_map(|role| COMMAND_LINE.find_subcommand(role));
    roles.flat_map(Command::get_arguments).find(|flag| flag.get_long() == Some(name))
}

/// Whether this is a key of a server's or an agent's configuration file.
pub(crate) fn is_setting(key: &str) -> bool {
    config_keys::unknown(&COMMAND_LINE, key).is_none()
}

/// A node, and the key or the flag that changes it.
pub(crate) struct NodeEditor<'a> {
    pub node: &'a mut NodeDescription,
    pub source: &'a FileField<'a>,
    pub origin: SettingOrigin,
}

impl<'a> NodeEditor<'a> {
    pub fn own(node: &'a mut NodeDescription, source: &'a FileField<'a>) -> Self {
        Self { node, source, origin: SettingOrigin::Own }
    }

    pub fn foreign(node: &'a mut NodeDescription, source: &'a FileField<'a>) -> Self {
        Self { node, source, origin: SettingOrigin::Foreign }
    }

    pub fn set_all(&mut self, key: &str, values: &[String]) {
        if key.ends_with("-arg") || key == "kubelet-config" {
            for value in values {
                self.set(key, value);
            }
        } else if !values.is_empty() {
            self.set_values(key, values);
        }
    }

    pub fn set(&mut self, key: &str, value: &str) {
        let (argument, content) = value.trim_start_matches('-').split_once('=').unwrap_or_default();
        match (key, argument) {
            // These name files of the node, so only its start can check them.
            ("kubelet-config", _) | ("kubelet-arg", "config" | "config-dir") => self.append(key, value),
            _ if self.origin == SettingOrigin::Foreign
                && HARMLESS_ENDINGS.iter().any(|ending| value.ends_with(ending)) =>
            {
                self.source.note(format!("{argument} is left out, because Coracle keeps its own keys and checks"));
            }
            // Each item is judged by its own name.
            (_, "feature-gates") if key.ends_with("-arg") => {
                for gate in content.split(',') {
                    self.set_values(key, &[format!("{argument}={gate}")]);
                }
            }
            _ => self.set_values(key, &[value.to_owned()]),
        }
    }

    fn set_values(&mut self, key: &str, values: &[String]) {
        if let Some(problem) = config_keys::unknown(&COMMAND_LINE, key) {
            return self.origin.decline(key, &problem, self.source);
        }
        let Some(row) = k3s::table::foreign(key) else { return self.assign(key, values) };

        let mut translation = K3sTranslation::default();
        translation.add(row, values, false);
        let argument = values.concat();
        let name = argument.rsplit_once('=').map_or(argument.as_str(), |(name, _)| name);
        self.take(if key.ends_with("-arg") { name } else { key }, translation);
    }

    /// The source is a field of a KubeletConfiguration.
    pub fn set_kubelet_field(&mut self, name: &str) {
        let mut translation = K3sTranslation::default();
        translation.field(name, self.source.value, "KubeletConfiguration");
        self.take(name, translation);
    }

    fn take(&mut self, name: &str, translation: K3sTranslation) {
        for problem in translation.problems {
            self.origin.decline(name, &problem, self.source);
        }
        for (setting, why) in translation.notes {
            self.source.note(format!("{setting} has no meaning here. {why}"));
        }
        for assignment in translation.assignments {
            self.assign(assignment.flag, &assignment.values);
        }
    }

    fn assign(&mut self, key: &str, values: &[String]) {
        let Some(flag) = flag_named(key) else {
            return self.origin.decline(key, &format!("nodes have no setting {key}"), self.source);
        };
        if MANAGED.contains(&key) {
            return self.origin.decline(key, &format!("`coracle dev` chooses {key} itself"), self.source);
        }

        // Some parsers open the file, which only the node has.
        let names_file = flag.get_value_names().is_some_and(|names| names == ["FILE"]);
        let repeats = matches!(flag.get_action(), ArgAction::Append);
        let items: Vec<String> = match (repeats, flag.get_value_delimiter()) {
            (true, Some(comma)) => {
                values.iter().flat_map(|value| value.split(comma)).map(|it| it.trim().to_owned()).collect()
            }
            (true, None) => values.to_vec(),
            (false, _) => vec![values.join(",")],
        };
        for item in items.into_iter().filter(|item| !repeats || !item.is_empty()) {
            let is_switched = !flag.get_action().takes_values() && k3s::boolean(&item).is_some();
            let objection =
                if is_switched || names_file { None } else { config_keys::objection(flag, &format!("--{key}={item}")) };
            match (key, objection) {
                (_, Some(objection)) => self.origin.decline(key, &objection, self.source),
                ("node-label", _) => {
                    let (label, value) = item.split_once('=').unwrap_or((&item, ""));
                    self.label(label, value);
                }
                ("node-taint", _) => self.taint(&item),
                _ if repeats => self.append(key, &item),
                _ => drop(self.node.settings.insert(key.to_owned(), vec![item])),
            }
        }
    }

    fn append(&mut self, key: &str, value: &str) {
        let values = self.node.settings.entry(key.to_owned()).or_default();
        if !values.iter().any(|known| known == value) {
            values.push(value.to_owned());
        }
    }

    /// The source is a map of labels.
    pub fn add_labels(&mut self) {
        for (key, value) in self.source.entries() {
            self.label(key, value.text().unwrap_or_default());
        }
    }

    fn label(&mut self, key: &str, value: &str) {
        self.check_pair(key, value);
        self.node.labels.insert(key.to_owned(), value.to_owned());
    }

    pub fn taint(&mut self, text: &str) {
        let Some((pair, effect @ ("NoSchedule" | "PreferNoSchedule" | "NoExecute"))) = text.rsplit_once(':') else {
            return self.source.refuse("expected a taint such as dedicated=db:NoSchedule");
        };
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        self.check_pair(key, value);
        self.node.taints.insert(format!("{key}={value}:{effect}"));
    }

    fn check_pair(&self, key: &str, value: &str) {
        if let Some(problem) = is_qualified_name(key).into_iter().chain(is_valid_label_value(value)).next() {
            self.source.refuse(format!("{key}={value}: {problem}"));
        }
    }
}
