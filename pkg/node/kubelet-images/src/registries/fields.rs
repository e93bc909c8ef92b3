//! Reads the fields of `registries.yaml` as Go does for k3s: an empty value means "not set", and any scalar is a text.
//! Problems name their place, and never a value, which may be a password.

use std::cell::RefCell;

use serde_json::Value;

/// A place in the file, in which every scalar is a string or null.
pub struct YamlField<'a> {
    path: String,
    value: &'a Value,
    problems: &'a RefCell<Vec<String>>,
}

impl<'a> YamlField<'a> {
    pub fn top(value: &'a Value, problems: &'a RefCell<Vec<String>>) -> Self {
        Self { path: String::new(), value, problems }
    }

    fn child(&self, step: &str, value: &'a Value) -> Self {
        Self { path: format!("{}{step}", self.path), value, problems: self.problems }
    }

    pub fn refuse(&self, problem: &str) {
        let place = self.path.strip_prefix('.').map(|path| format!("{path}: ")).unwrap_or_default();
        self.problems.borrow_mut().push(format!("{place}{problem}"));
    }

    fn expect(&self, is_right: bool, kind: &str) {
        let is_empty = match self.value {
            Value::String(text) => text.is_empty(),
            Value::Array(items) => items.is_empty(),
            Value::Object(entries) => entries.is_empty(),
            _ => true,
        };
        if !is_right && !is_empty {
            self.refuse(&format!("expected {kind}"));
        }
    }

    pub fn is_map(&self) -> bool {
        self.value.is_object()
    }

    pub fn entries(&self) -> Vec<(&'a str, Self)> {
        self.expect(self.is_map(), "a map");
        let entries = self.value.as_object().into_iter().flatten();
        entries.map(|(key, value)| (key.as_str(), self.child(&format!("[{key}]"), value))).collect()
    }

    /// The fields with these names. Others are refused, except those that begin with `x-`, which hold anchors.
    pub fn fields<const N: usize>(&self, names: [&str; N]) -> [Self; N] {
        for (key, field) in self.entries().iter().filter(|(key, _)| !names.contains(key) && !key.starts_with("x-")) {
            // A missing space or a comma turns a password into a key without a value.
            let may_be_secret = key.contains(':') || field.value.is_null() && names.contains(&"password");
            let name = if may_be_secret { "without a value".to_owned() } else { format!("{key:?}") };
            self.refuse(&format!("unknown field {name}, expected one of {}", names.join(", ")));
        }
        names.map(|name| self.child(&format!(".{name}"), &self.value[name]))
    }

    pub fn text(&self) -> Option<String> {
        self.expect(self.value.is_string(), "a text");
        self.value.as_str().filter(|text| !text.is_empty()).map(str::to_owned)
    }

    /// A list of texts, or a single one.
    pub fn texts(&self) -> Vec<String> {
        let items = self.value.as_array().map_or(std::slice::from_ref(self.value), Vec::as_slice);
        items.iter().filter_map(|item| self.child("", item).text()).collect()
    }

    /// A boolean of YAML 1.1.
    pub fn is_true(&self) -> bool {
        let text = self.value.as_str().unwrap_or_default().to_ascii_lowercase();
        let is_true = ["true", "yes", "y", "on"].contains(&text.as_str());
        self.expect(is_true || ["false", "no", "n", "off"].contains(&text.as_str()), "true or false");
        is_true
    }
}
