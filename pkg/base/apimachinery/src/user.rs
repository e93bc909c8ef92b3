//! The author of a request.

use std::collections::BTreeMap;

use serde_json::{Value, json};

/// An authenticated identity, as in `authentication.k8s.io/v1` `UserInfo`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserInfo {
    pub name: String,
    pub uid: String,
    pub groups: Vec<String>,
    pub extra: BTreeMap<String, Vec<String>>,
}

impl UserInfo {
    /// A user in `groups` and `system:authenticated`.
    pub fn new<'a>(name: impl Into<String>, groups: impl IntoIterator<Item = &'a str>) -> Self {
        let mut groups: Vec<String> = groups.into_iter().map(str::to_owned).collect();
        groups.push("system:authenticated".to_owned());
        Self { name: name.into(), groups, ..Self::default() }
    }

    /// `system:anonymous`, the identity of a request without credentials.
    pub fn anonymous() -> Self {
        Self {
            name: "system:anonymous".to_owned(),
            groups: vec!["system:unauthenticated".to_owned()],
            ..Self::default()
        }
    }

    /// The API's form, without empty fields.
    pub fn to_value(&self) -> Value {
        let mut info = json!({ "username": self.name, "uid": self.uid, "groups": self.groups, "extra": self.extra });
        let is_empty = |value: &Value| *value == "" || *value == json!([]) || *value == json!({});
        crate::meta::object_mut(&mut info).retain(|_, value| !is_empty(value));
        info
    }

    pub fn in_group(&self, group: &str) -> bool {
        self.groups.iter().any(|g| g == group)
    }
}
