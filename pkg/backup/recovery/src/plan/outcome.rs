//! Checks what a plan has left behind.

use apimachinery::meta::ObjectExt as _;
use export::controller_of;
use import::describe;
use serde_json::Value;

use super::goal::UndoGoal;
use super::objects::{ObjectSet, STOPPED, annotation};
use super::version::images_of;
use super::writes::{ObjectAction, WritePlan};
use crate::error::RecoveryError;

impl WritePlan {
    /// Fails unless each workload of the goal exists in `live` with the planned images, and is no longer stopped. An
    /// operator is free to change its own workloads.
    pub fn check_outcome(&self, goal: &UndoGoal, live: &ObjectSet) -> Result<(), RecoveryError> {
        let mut failures = Vec::new();
        let is_checked = |it: &Value| it.namespace() == goal.application.namespace() && controller_of(it).is_none();
        for (name, planned) in goal.application.workloads().filter(|(_, it)| is_checked(it)) {
            let failure = match live.get(name).filter(|current| !current.is_deleting()) {
                None => "it does not exist",
                Some(current) if !annotation(current, STOPPED).is_empty() => "it is still stopped",
                Some(current) if images_of(current) != images_of(planned) && !self.does(ObjectAction::Leave, name) => {
                    "something has given it other images"
                }
                Some(_) => continue,
            };
            failures.push(format!("the {}: {failure}", describe(planned)));
        }
        if failures.is_empty() { Ok(()) } else { Err(RecoveryError::Incomplete(failures)) }
    }
}
