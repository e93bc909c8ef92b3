//! The annotation on a Namespace with which an interrupted recovery goes on. `coracle status` fails while it exists.

use apimachinery::meta::ObjectExt as _;
use backup_coverage::unfinished::command_of;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::plan::choice::Choice;
use crate::plan::objects::ObjectName;

/// It keeps the choice of the first run, so that a second one finishes the same goal.
#[derive(Clone, Serialize, Deserialize)]
pub struct RecoveryMark {
    /// The operations of the recovery have it as a label.
    pub id: String,
    pub command: String,
    pub names: Vec<ObjectName>,
    pub choice: Choice,
}

#[derive(Clone)]
pub struct UnfinishedRecovery {
    /// Of its annotation.
    pub key: String,
    pub command: String,
    /// `None` if it cannot be read. The recovery can then only be given up, or begun again.
    pub mark: Option<RecoveryMark>,
}

/// The recoveries that this Namespace has marks of.
pub fn all_on(namespace: &Value) -> Vec<UnfinishedRecovery> {
    let read = |(key, value): (&String, &Value)| {
        let value = value.as_str()?;
        let mark = serde_json::from_str(value).ok();
        Some(UnfinishedRecovery { key: key.clone(), command: command_of(key, value)?, mark })
    };
    namespace.annotations().into_iter().flatten().filter_map(read).collect()
}
