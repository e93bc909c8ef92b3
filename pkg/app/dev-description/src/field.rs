//! Walks a file, and collects its problems under the paths of their keys. A reader takes all keys of a map at once, so
//! the compiler reports a key that nothing uses.

use std::cell::RefCell;
use std::fmt::Display;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use apimachinery::text::{SettingsError, yaml_as_text};
use serde_json::Value;

use crate::DescriptionError;

/// All scalars of the result are texts.
pub(crate) fn parse_yaml(text: &str) -> Result<Value, SettingsError> {
    let text = without_empty_last_document(text);
    if text.trim().is_empty() {
        return Ok(Value::Null);
    }
    yaml_as_text(text)
}

fn without_empty_last_document(text: &str) -> &str {
    let is_blank = |line: &str| line.trim().is_empty() || line.trim_start().starts_with('#');
    match text.rsplit_once("\n---") {
        Some((first, last)) if last.lines().all(is_blank) => &text[..=first.len()],
        _ => text,
    }
}

#[derive(Default)]
pub(crate) struct Findings {
    notes: RefCell<Vec<String>>,
    refusals: RefCell<Vec<String>>,
}

impl Findings {
    /// Fails with the refusals, if there are any.
    pub fn into_notes(self) -> Result<Vec<String>, DescriptionError> {
        let refusals = self.refusals.into_inner();
        if refusals.is_empty() { Ok(self.notes.into_inner()) } else { Err(DescriptionError::Refused(refusals)) }
    }

    /// A source of findings outside a file's tree, such as a flag.
    pub fn about(&self, name: &str) -> FileField<'_> {
        FileField { value: &Value::Null, path: name.to_owned(), findings: self }
    }
}

#[derive(Clone)]
pub(crate) struct FileField<'a> {
    pub value: &'a Value,
    path: String,
    findings: &'a Findings,
}

impl<'a> FileField<'a> {
    pub fn top(value: &'a Value, findings: &'a Findings) -> Self {
        Self { value, path: String::new(), findings }
    }

    /// The same place, with the document that its text holds.
    pub fn holding<'b>(&'b self, value: &'b Value) -> FileField<'b> {
        FileField { value, path: self.path.clone(), findings: self.findings }
    }

    fn child(&self, key: &str, value: &'a Value) -> Self {
        let path = if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) };
        Self { value, path, findings: self.findings }
    }

    fn report(&self, list: &RefCell<Vec<String>>, why: &dyn Display) {
        let line = if self.path.is_empty() { why.to_string() } else { format!("{}: {why}", self.path) };
        // A key is read once for each node that it concerns.
        if !list.borrow().contains(&line) {
            list.borrow_mut().push(line);
        }
    }

    pub fn refuse(&self, why: impl Display) {
        self.report(&self.findings.refusals, &why);
    }

    pub fn note(&self, why: impl Display) {
        self.report(&self.findings.notes, &why);
    }

    /// Names a key that is not honoured, unless it is empty or false.
    pub fn leave_out(&self, why: &str) {
        if self.is_set() && self.value != "false" {
            self.note(format!("left out, because {why}"));
        }
    }

    /// Turns an error into a refusal of this key.
    pub fn accept<T>(&self, outcome: Result<T, impl Display>) -> Option<T> {
        outcome.map_err(|error| self.refuse(error)).ok()
    }

    pub fn is_set(&self) -> bool {
        match self.value {
            Value::Array(items) => !items.is_empty(),
            Value::Object(entries) => !entries.is_empty(),
            other => !other.is_null() && other != "",
        }
    }

    pub fn required(&self) -> &Self {
        if !self.is_set() {
            self.refuse("this key is missing");
        }
        self
    }

    /// Like k3d, it ignores the case of the key.
    pub fn get(&self, key: &str) -> Self {
        let mut found = self.entries().into_iter().filter(|(name, _)| name.eq_ignore_ascii_case(key));
        let first = found.next().map_or_else(|| self.child(key, &Value::Null), |(_, field)| field);
        if found.next().is_some() {
            first.refuse("this key appears twice");
        }
        first
    }

    /// The fields of these keys, and all others.
    pub fn split<const N: usize>(&self, keys: [&str; N]) -> ([Self; N], Vec<(&'a str, Self)>) {
        let mut others = self.entries();
        others.retain(|(name, _)| !keys.iter().any(|key| key.eq_ignore_ascii_case(name)));
        (keys.map(|key| self.get(key)), others)
    }

    /// Refuses all other keys.
    pub fn keys<const N: usize>(&self, keys: [&str; N]) -> [Self; N] {
        let (known, others) = self.split(keys);
        for (name, field) in others {
            match keys.iter().find(|key| strsim::levenshtein(key, name) <= 2) {
                Some(similar) => field.refuse(format!("unknown key; did you mean {similar}?")),
                None => field.refuse(format!("unknown key; the keys here are {}", keys.join(", "))),
            }
        }
        known
    }

    pub fn entries(&self) -> Vec<(&'a str, Self)> {
        if self.is_set() && !self.value.is_object() {
            self.refuse("expected keys with values");
        }
        let entries = self.value.as_object().into_iter().flatten();
        entries.map(|(key, value)| (key.as_str(), self.child(key, value))).collect()
    }

    /// A single value counts as a list of one.
    pub fn items(&self) -> Vec<Self> {
        let item = |(at, value)| Self { value, path: format!("{}[{at}]", self.path), findings: self.findings };
        match self.value {
            Value::Array(items) => items.iter().enumerate().map(item).collect(),
            _ if self.is_set() => vec![self.clone()],
            _ => Vec::new(),
        }
    }

    /// `None` for an empty text too.
    pub fn text(&self) -> Option<&'a str> {
        if self.is_set() && !self.value.is_string() {
            self.refuse("expected a single value");
        }
        self.value.as_str().filter(|text| !text.is_empty())
    }

    pub fn texts(&self) -> Vec<String> {
        self.items().iter().filter_map(Self::text).map(str::to_owned).collect()
    }

    pub fn toml(&self) -> Option<toml::Table> {
        let parsed = self.text()?.parse::<toml::Table>();
        self.accept(parsed.map_err(|error| format!("not TOML: {}", error.message())))
    }

    pub fn expect(&self, text: &str) {
        if self.text().is_some_and(|found| !found.eq_ignore_ascii_case(text)) {
            self.refuse(format!("expected {text}"));
        }
    }

    pub fn boolean(&self) -> Option<bool> {
        self.accept(config::k3s::boolean(self.text()?).ok_or("expected true or false"))
    }

    pub fn is_true(&self) -> bool {
        self.boolean() == Some(true)
    }

    pub fn count(&self, range: RangeInclusive<u8>) -> Option<u8> {
        let count = self.text()?.parse().ok().filter(|count| range.contains(count));
        self.accept(count.ok_or_else(|| format!("expected a number from {} to {}", range.start(), range.end())))
    }

    /// `None` also for the values by which kind and k3d ask for any free port.
    pub fn port(&self) -> Option<u16> {
        let text = self.text().filter(|text| !["0", "-1", "random"].contains(text))?;
        self.accept(text.parse().map_err(|_| "expected a port from 1 to 65535"))
    }

    pub fn address(&self) -> Option<IpAddr> {
        self.accept(self.text()?.parse().map_err(|_| "expected an IP address"))
    }

    pub fn host_name(&self, name: &str) -> Option<String> {
        let name = name.trim_end_matches('.').to_lowercase();
        let is_valid = apimachinery::validation::is_dns1123_subdomain(&name.replace('_', "-")).is_empty();
        self.accept(is_valid.then_some(name).ok_or("expected a host name"))
    }

    pub fn host_names(&self) -> Vec<String> {
        self.items().iter().filter_map(|item| item.host_name(item.text()?)).collect()
    }
}
