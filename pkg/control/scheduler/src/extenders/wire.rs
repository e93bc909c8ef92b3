//! The JSON of requests and answers, as in `k8s.io/kube-scheduler/extender/v1`.
//! Go reads field names in any case, so extenders in other languages differ in it.

use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::error::ExtenderError;

/// Either the nodes or their names.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ExtenderArgs<'a> {
    pub pod: &'a RawValue,
    pub nodes: Option<NodeList>,
    pub node_names: Option<Vec<&'a str>>,
}

#[derive(Serialize)]
pub struct NodeList {
    pub items: Vec<Value>,
}

/// The victims on each node, complete or by their UIDs.
#[derive(Serialize)]
pub struct ExtenderPreemptionArgs<'a> {
    #[serde(rename = "Pod")]
    pub pod: &'a RawValue,
    #[serde(rename = "NodeNameToVictims")]
    pub victims: Option<Map<String, Value>>,
    #[serde(rename = "NodeNameToMetaVictims")]
    pub meta_victims: Option<Map<String, Value>>,
}

/// The value of a field, whatever the case of its name; `null` if there is none.
pub fn field<'a>(object: &'a Value, name: &str) -> &'a Value {
    let fields = object.as_object().into_iter().flatten();
    fields.into_iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map_or(&Value::Null, |(_, value)| value)
}

pub fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

pub fn texts(list: &Value) -> Vec<&str> {
    items(list).iter().filter_map(Value::as_str).collect()
}

/// The texts of a map.
pub fn map(object: &Value) -> impl Iterator<Item = (&str, &str)> {
    object.as_object().into_iter().flatten().filter_map(|(key, value)| Some((key.as_str(), value.as_str()?)))
}

/// Fails if the answer reports an error.
pub fn failure(answer: &Value) -> Result<(), ExtenderError> {
    match field(answer, "Error").as_str() {
        None | Some("") => Ok(()),
        Some(error) => Err(ExtenderError::Reported(error.to_owned())),
    }
}
