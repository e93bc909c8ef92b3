//! What a plan should leave behind, and whether it has.

use apimachinery::meta::ObjectExt as _;
use export::controller_of;
use import::describe;

use super::goal::UndoGoal;
use super::objects::{ObjectName, ObjectSet, STOPPED, annotation};
use super::version::images_of;
use super::writes::{ObjectAction, WritePlan};
use crate::error::RecoveryError;

impl WritePlan {
    /// The objects of the cluster once the plan is carried out.
    pub fn outcome(&self, live: &ObjectSet) -> ObjectSet {
        let mut objects = live.clone();
        for (action, object) in &self.steps {
            match action {
                ObjectAction::Create | ObjectAction::SetBack => {
                    objects.add(&object.resource.plural, object.original.clone());
                }
                ObjectAction::Delete => objects.set(ObjectName::of(&object.body), None),
                _ => {}
            }
        }
        objects
    }

    /// Fails unless each workload of the goal exists in `live` with the planned images, and is no longer stopped. An
    /// operator is free to change its own workloads.
    pub fn check_outcome(&self, goal: &UndoGoal, live: &ObjectSet) -> Result<(), RecoveryError> {
        let mut failures = Vec::new();
        for (name, planned) in goal.application.workloads().filter(|(_, it)| controller_of(it).is_none()) {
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
