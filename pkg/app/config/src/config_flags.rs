//! Turns settings into flags, and decides which counts if several name the same.

use std::fmt;
use std::path::Path;

use apimachinery::text::naming_invisible;
use clap::ArgAction::Append;
use clap::{Arg, Command};

use crate::config_keys;
use crate::config_sources::Settings;
use crate::config_values::ConfigValue;
use crate::k3s::{self, K3sTranslation};
use crate::parsers::trim_items;

/// The keys that commands for administrators use, each with its flag there.
const PLACES: [(&str, &str); 9] = [
    ("secrets-encryption-key-file", "secrets-encryption-key-file"),
    ("container-runtime-endpoint", "container-runtime-endpoint"),
    ("data-dir", "data-dir"),
    ("snapshot-dir", "snapshot-dir"),
    ("etcd-snapshot-dir", "snapshot-dir"),
    ("node-name", "node-name"),
    ("run-dir", "run-dir"),
    ("kubeconfig", "kubeconfig"),
    ("write-kubeconfig", "kubeconfig"),
];

/// Their parsers trim the items. The cluster has recorded their texts with the spaces, and would take another text for an edit.
const KEEP_SPACES: [&str; 5] =
    ["api-audiences", "load-balancer-addresses", "proxy-protocol-from", "tls-san", "trusted-proxies"];

/// Everything that is wrong with the settings.
#[derive(Debug)]
pub struct ConfigProblems {
    pub(crate) all: Vec<String>,
    /// Only flags or values are wrong, and no key.
    pub is_usage: bool,
}

impl fmt::Display for ConfigProblems {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.all[..] {
            [one] => out.write_str(one),
            all => write!(out, "{} problems in the settings:\n  {}", all.len(), all.join("\n  ")),
        }
    }
}

impl std::error::Error for ConfigProblems {}

/// The flags that the settings add to a command line.
pub struct FlagsFromConfig<'a> {
    command: &'a Command,
    /// The flags on the command line.
    taken: Vec<String>,
    /// (precedence, flag, values, their place for messages)
    assigned: Vec<(u8, &'a Arg, Vec<String>, String)>,
    notes: Vec<(String, &'static str)>,
    problems: ConfigProblems,
}

impl<'a> FlagsFromConfig<'a> {
    pub fn new(command: &'a Command, taken: Vec<String>) -> Self {
        Self {
            command,
            taken,
            assigned: Vec::new(),
            notes: Vec::new(),
            problems: ConfigProblems { all: Vec::new(), is_usage: true },
        }
    }

    pub fn refuse(&mut self, problem: String, is_usage: bool) {
        self.problems.all.push(problem);
        self.problems.is_usage &= is_usage;
    }

    /// Keys of servers and agents are both valid, so that one file can describe every machine of a cluster.
    fn assign(&mut self, precedence: u8, flag: &str, values: &[String], place: String) {
        let own = self.command.get_arguments().find(|own| own.get_long() == Some(flag));
        self.assigned.extend(own.filter(|_| !values.is_empty()).map(|own| (precedence, own, values.to_vec(), place)));
    }

    pub fn add_places(&mut self, settings: &Settings) {
        let of_bucket = settings.keys().map(String::as_str).filter(|key| key.starts_with("etcd-s3"));
        for (key, flag) in PLACES.into_iter().rev().chain(of_bucket.map(|key| (key, key))) {
            if let Some((ConfigValue::Texts(values), file)) = settings.get(key) {
                self.assign(1, flag, values, file.display().to_string());
            }
        }
    }

    /// From weakest to strongest: a KubeletConfiguration, Coracle's keys, other keys, other flags, Coracle's flags.
    pub fn add_all(&mut self, settings: &Settings, foreign: &[(&k3s::table::K3sFlagRow, Vec<String>)]) {
        for (key, (setting, file)) in settings {
            let ConfigValue::Texts(values) = setting else { continue };
            match k3s::table::foreign(key) {
                _ if self.taken.contains(key) && !key.ends_with("-arg") => {}
                Some(row) => self.translate(2, row, values, Some(file)),
                None => self.assign(1, key, values, file.display().to_string()),
            }
        }
        foreign.iter().for_each(|(row, values)| self.translate(3, row, values, None));
        self.taken.retain(|flag| k3s::table::foreign(flag).is_none());
    }

    fn translate(&mut self, precedence: u8, row: &k3s::table::K3sFlagRow, values: &[String], file: Option<&Path>) {
        let mut translation = K3sTranslation::default();
        translation.add(row, values, self.command.get_name() == "agent");
        let place = |text: &str| file.map_or_else(|| text.to_owned(), |file| format!("{}: {text}", file.display()));
        for one in translation.assignments {
            self.assign(if one.is_of_file { 0 } else { precedence }, one.flag, &one.values, place(&one.source));
        }
        for problem in &translation.problems {
            self.refuse(place(&naming_invisible(problem, &values.concat())), file.is_none());
        }
        self.notes.extend(translation.notes);
    }

    /// The values of a list add up; of any other flag, the strongest counts.
    /// Values with a problem are left out.
    pub fn arguments(&mut self) -> (Vec<String>, ConfigProblems) {
        let mut assigned = std::mem::take(&mut self.assigned);
        assigned.sort_by_key(|(precedence, flag, ..)| (flag.get_long(), *precedence));
        let mut all = Vec::new();
        for (at, (_, flag, values, place)) in assigned.iter().enumerate() {
            let name = flag.get_long().unwrap_or_default();
            let repeats = matches!(flag.get_action(), Append);
            let is_overridden =
                assigned.get(at + 1).is_some_and(|next| next.1 == *flag) || self.taken.iter().any(|one| one == name);
            if is_overridden && !repeats {
                continue;
            }
            // Some flags take several values in one text.
            for value in if repeats { values.clone() } else { vec![values.join(",")] } {
                // An invisible space stays, so that the message names it.
                let is_trimmed =
                    flag.get_value_delimiter().is_some() && value.is_ascii() && !KEEP_SPACES.contains(&name);
                let argument = format!("--{name}={}", if is_trimmed { trim_items(&value) } else { value.clone() });
                let is_switch = !flag.get_action().takes_values();
                match config_keys::objection(flag, &argument).filter(|_| !is_switch || k3s::boolean(&value).is_none()) {
                    Some(objection) => self.refuse(format!("{place}: {}", naming_invisible(&objection, &value)), true),
                    None => all.push(argument),
                }
            }
        }
        let problems = ConfigProblems { all: std::mem::take(&mut self.problems.all), ..self.problems };
        (all, problems)
    }

    pub fn notes(mut self) -> Vec<String> {
        self.notes.sort();
        self.notes.dedup();
        self.notes.iter().map(|(setting, why)| format!("the setting {setting} has no meaning here. {why}")).collect()
    }
}
