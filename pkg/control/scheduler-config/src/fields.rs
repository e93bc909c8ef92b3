//! Reads a map of the configuration file field by field, and collects every fault with the path of its field.

use std::cell::RefCell;
use std::ops::RangeInclusive;
use std::time::Duration;

use apimachinery::decode::go_kind;
use apimachinery::duration::parse_go_duration;
use apimachinery::field::{Error, ErrorList, Path};
use apimachinery::validation::is_qualified_name;
use serde_json::{Map, Value};

/// The faults found so far.
#[derive(Default)]
pub struct ConfigFaults(RefCell<ErrorList>);

impl ConfigFaults {
    pub fn add(&self, error: Error) {
        self.0.borrow_mut().push(error);
    }

    pub fn into_list(self) -> ErrorList {
        self.0.into_inner()
    }
}

/// A map of the file. Fields that nobody has asked for when it is dropped are unknown, and thus faults.
pub struct ConfigFields<'a> {
    map: Option<&'a Map<String, Value>>,
    path: Path,
    asked: Vec<&'static str>,
    faults: &'a ConfigFaults,
}

impl Drop for ConfigFields<'_> {
    fn drop(&mut self) {
        for name in self.map.into_iter().flat_map(Map::keys).filter(|name| !self.asked.contains(&name.as_str())) {
            self.faults.add(Error::forbidden(&self.path.child(name), "unknown field"));
        }
    }
}

impl<'a> ConfigFields<'a> {
    /// A value other than a map is a fault, and has no fields.
    pub fn new(value: &'a Value, path: Path, faults: &'a ConfigFaults) -> Self {
        let fields = Self { map: value.as_object(), path, asked: Vec::new(), faults };
        if fields.map.is_none() && !value.is_null() {
            fields.wrong_type(&fields.path, value, "a map");
        }
        fields
    }

    pub fn path(&self, name: &str) -> Path {
        self.path.child(name)
    }

    pub fn fault(&self, error: Error) {
        self.faults.add(error);
    }

    fn wrong_type(&self, path: &Path, value: &Value, wanted: &str) {
        self.fault(Error::invalid(path, value.clone(), format!("must be {wanted}, not a {}", go_kind(value))));
    }

    /// The value of a field; `null` counts as absent.
    pub fn value(&mut self, name: &'static str) -> Option<&'a Value> {
        self.asked.push(name);
        self.map?.get(name).filter(|value| !value.is_null())
    }

    /// A value that `read` accepts, or a fault that names the wanted type.
    fn typed<T>(&mut self, name: &'static str, wanted: &str, read: impl Fn(&'a Value) -> Option<T>) -> Option<T> {
        let value = self.value(name)?;
        let found = read(value);
        if found.is_none() {
            self.wrong_type(&self.path(name), value, wanted);
        }
        found
    }

    pub fn text(&mut self, name: &'static str) -> Option<&'a str> {
        self.typed(name, "a string", Value::as_str)
    }

    /// A text that must not be empty.
    pub fn required(&mut self, name: &'static str) -> &'a str {
        let value = self.value(name);
        match value.and_then(Value::as_str) {
            Some("") | None if value.is_none_or(Value::is_string) => {
                self.fault(Error::required(&self.path(name), ""));
                ""
            }
            Some(text) => text,
            None => {
                self.wrong_type(&self.path(name), value.unwrap_or(&Value::Null), "a string");
                ""
            }
        }
    }

    pub fn flag(&mut self, name: &'static str) -> Option<bool> {
        self.typed(name, "true or false", Value::as_bool)
    }

    pub fn integer(&mut self, name: &'static str, range: RangeInclusive<i64>) -> Option<i64> {
        let number = self.typed(name, "a whole number", Value::as_i64)?;
        if range.contains(&number) {
            return Some(number);
        }
        let allowed = match (*range.start(), *range.end()) {
            (low, i64::MAX) => format!("must be at least {low}"),
            (low, high) => format!("must be from {low} to {high}"),
        };
        self.fault(Error::invalid(&self.path(name), number, allowed));
        None
    }

    pub fn number(&mut self, name: &'static str) -> Option<f64> {
        self.typed(name, "a number", Value::as_f64)
    }

    /// A duration in Go's notation.
    pub fn duration(&mut self, name: &'static str) -> Option<Duration> {
        let text = self.text(name)?;
        let nanos = parse_go_duration(text).and_then(|nanos| u64::try_from(nanos).ok());
        if nanos.is_none() {
            self.fault(Error::invalid(&self.path(name), text, "must be a duration such as 15s"));
        }
        nanos.map(Duration::from_nanos)
    }

    pub fn object(&mut self, name: &'static str) -> Option<ConfigFields<'a>> {
        let value = self.value(name)?;
        Some(ConfigFields::new(value, self.path(name), self.faults))
    }

    /// The elements of a list, with their paths.
    pub fn items(&mut self, name: &'static str) -> Vec<(&'a Value, Path)> {
        let path = self.path(name);
        let items = self.typed(name, "a list", Value::as_array).into_iter().flatten();
        items.enumerate().map(|(index, value)| (value, path.index(index))).collect()
    }

    /// The maps of a list.
    pub fn objects(&mut self, name: &'static str) -> Vec<ConfigFields<'a>> {
        self.items(name).into_iter().map(|(value, path)| ConfigFields::new(value, path, self.faults)).collect()
    }

    /// The strings of a list, with their paths.
    pub fn texts(&mut self, name: &'static str) -> Vec<(&'a str, Path)> {
        let items = self.items(name);
        items
            .into_iter()
            .filter_map(|(value, path)| match value.as_str() {
                Some(text) => Some((text, path)),
                None => {
                    self.wrong_type(&path, value, "a string");
                    None
                }
            })
            .collect()
    }

    /// One of several texts. Another one is a fault.
    pub fn choice(&mut self, name: &'static str, allowed: &[&str]) -> Option<&'a str> {
        let text = self.text(name)?;
        if !allowed.contains(&text) {
            self.fault(Error::not_supported(&self.path(name), text, allowed));
            return None;
        }
        Some(text)
    }
}

/// Reports a name that cannot be a label's.
pub fn label_name(fields: &ConfigFields<'_>, path: &Path, name: &str) {
    let faults = if name.is_empty() { Vec::new() } else { is_qualified_name(name) };
    faults.into_iter().for_each(|fault| fields.fault(Error::invalid(path, name, fault)));
}
