//! `metadata.managedFields`: who set which fields, how and when.

use serde_json::{Map, Value};

use super::error::EntryError;
use super::fields_v1::write_text;
use super::set::FieldSet;

/// How a manager acquired its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ManagerOperation {
    Apply,
    Update,
}

impl ManagerOperation {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Apply => "Apply",
            Self::Update => "Update",
        }
    }
}

/// One entry of the list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManagerEntry {
    pub manager: String,
    pub operation: ManagerOperation,
    /// The version in which `fields` is written.
    pub api_version: String,
    /// Empty for the main endpoint.
    pub subresource: String,
    /// RFC 3339 in seconds; `None` if unknown.
    pub time: Option<String>,
    pub fields: FieldSet,
}

impl ManagerEntry {
    /// Whether both entries have the same manager. An applier stays the same in every version.
    pub fn is_same_manager(&self, other: &Self) -> bool {
        self.operation == other.operation
            && self.manager == other.manager
            && self.subresource == other.subresource
            && (self.operation == ManagerOperation::Apply || self.api_version == other.api_version)
    }

    pub fn is_applier(&self) -> bool {
        self.operation == ManagerOperation::Apply
    }

    /// Unix seconds; 0 if there is no time.
    pub(super) fn seconds(&self) -> i64 {
        let time = self.time.as_deref().and_then(|text| text.parse::<jiff::Timestamp>().ok());
        time.map_or(0, jiff::Timestamp::as_second)
    }

    /// The manager as named in messages: `"kubectl" with subresource "scale" using apps/v1`.
    pub(super) fn shown(&self) -> String {
        let mut text = format!("{:?}", self.manager);
        if !self.subresource.is_empty() {
            text.push_str(&format!(" with subresource {:?}", self.subresource));
        }
        if self.operation == ManagerOperation::Update {
            text.push_str(&format!(" using {}", self.api_version));
        }
        text
    }

    fn decode(index: usize, value: &Value) -> Result<Self, EntryError> {
        let text = |name: &str| value.get(name).and_then(Value::as_str).unwrap_or_default();
        let operation = match value.get("operation").and_then(Value::as_str) {
            Some("Apply") => ManagerOperation::Apply,
            Some("Update") => ManagerOperation::Update,
            _ => return Err(EntryError::Operation),
        };
        if text("apiVersion").is_empty() {
            return Err(EntryError::ApiVersion);
        }
        match text("fieldsType") {
            "FieldsV1" => {}
            "" => return Err(EntryError::MissingFieldsType(index)),
            other => return Err(EntryError::FieldsType(other.to_owned(), index)),
        }
        let fields = FieldSet::from_value(value.get("fieldsV1").unwrap_or(&Value::Null)).map_err(EntryError::Fields)?;
        Ok(Self {
            manager: text("manager").to_owned(),
            operation,
            api_version: text("apiVersion").to_owned(),
            subresource: text("subresource").to_owned(),
            time: value.get("time").and_then(Value::as_str).map(str::to_owned),
            fields,
        })
    }

    fn encode(&self) -> Value {
        let mut map = Map::new();
        let mut put = |name: &str, value: Value| map.insert(name.to_owned(), value);
        put("apiVersion", self.api_version.as_str().into());
        put("fieldsType", "FieldsV1".into());
        put("fieldsV1", self.fields.to_value());
        put("operation", self.operation.as_str().into());
        if !self.manager.is_empty() {
            put("manager", self.manager.as_str().into());
        }
        if !self.subresource.is_empty() {
            put("subresource", self.subresource.as_str().into());
        }
        if let Some(time) = &self.time {
            put("time", time.as_str().into());
        }
        Value::Object(map)
    }

    /// Writes the result of [`Self::encode`] as text.
    fn write_json(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(b"{\"apiVersion\":");
        write_text(out, &self.api_version);
        out.extend_from_slice(b",\"fieldsType\":\"FieldsV1\",\"fieldsV1\":");
        self.fields.write_json(out);
        let rest = [
            ("manager", Some(self.manager.as_str()).filter(|name| !name.is_empty())),
            ("operation", Some(self.operation.as_str())),
            ("subresource", Some(self.subresource.as_str()).filter(|name| !name.is_empty())),
            ("time", self.time.as_deref()),
        ];
        for (name, value) in rest {
            let Some(value) = value else { continue };
            out.push(b',');
            write_text(out, name);
            out.push(b':');
            write_text(out, value);
        }
        out.push(b'}');
    }
}

/// All entries of an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FieldManagers(pub Vec<ManagerEntry>);

impl FieldManagers {
    /// Reads `metadata.managedFields`. If a manager has two entries, the later one counts.
    pub fn decode(list: Option<&Value>) -> Result<Self, EntryError> {
        let mut managers = Self::default();
        let mut places = std::collections::BTreeMap::new();
        for (i, value) in list.and_then(Value::as_array).into_iter().flatten().enumerate() {
            let entry = ManagerEntry::decode(i, value)?;
            let text = |name| value.get(name).and_then(Value::as_str).unwrap_or_default();
            let version = if entry.is_applier() { "" } else { text("apiVersion") };
            let place = *places
                .entry((entry.operation, text("manager"), text("subresource"), version))
                .or_insert(managers.0.len());
            match managers.0.get_mut(place) {
                Some(earlier) => *earlier = entry,
                None => managers.0.push(entry),
            }
        }
        Ok(managers)
    }

    /// The list to store: appliers first, and older entries before newer ones. `None` if it would be empty.
    pub fn encode(mut self) -> Option<Value> {
        self.sort();
        (!self.0.is_empty()).then(|| self.0.iter().map(ManagerEntry::encode).collect())
    }

    /// The same as text, in the notation of [`OrderedTree`](super::OrderedTree).
    pub fn to_json(mut self) -> Option<String> {
        self.sort();
        if self.0.is_empty() {
            return None;
        }
        let mut out = Vec::with_capacity(1024);
        for entry in &self.0 {
            out.push(if out.is_empty() { b'[' } else { b',' });
            entry.write_json(&mut out);
        }
        out.push(b']');
        // Only JSON was written.
        String::from_utf8(out).ok()
    }

    fn sort(&mut self) {
        self.0.sort_by(|a, b| {
            a.operation
                .cmp(&b.operation)
                .then_with(|| a.seconds().cmp(&b.seconds()))
                .then_with(|| a.manager.cmp(&b.manager))
                .then_with(|| a.api_version.cmp(&b.api_version))
                .then_with(|| a.subresource.cmp(&b.subresource))
        });
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn find(&self, like: &ManagerEntry) -> Option<&ManagerEntry> {
        self.0.iter().find(|entry| entry.is_same_manager(like))
    }

    /// Adds an entry. Returns the one of the same manager, which it replaces.
    pub fn put(&mut self, entry: ManagerEntry) -> Option<ManagerEntry> {
        if let Some(slot) = self.0.iter_mut().find(|other| other.is_same_manager(&entry)) {
            return Some(std::mem::replace(slot, entry));
        }
        self.0.push(entry);
        None
    }

    /// Whether the client's list means that all ownership should be reset: `[]` or `[{}]`.
    pub fn is_reset(list: Option<&Value>) -> bool {
        match list.and_then(Value::as_array).map(Vec::as_slice) {
            Some([]) => true,
            Some([only]) => only.as_object().is_some_and(Map::is_empty),
            _ => false,
        }
    }
}
