//! The problems of local volumes and their copies.

use admin_api::problem::{Problem, area};
use client::ObjectKey;
use component_base::manual::ManualPage;
use volume_plan::{ClusterFacts, survey};

use crate::outage::first_command;
use crate::request::CheckError;

const PAGE: ManualPage = ManualPage("docs/reference/volumes.md");

/// Takes the result of a [`survey`].
pub fn judge(found: kube::Result<(ClusterFacts, Vec<String>)>) -> (ClusterFacts, Vec<Problem>) {
    let (facts, unreadable) = match found {
        Ok(found) => found,
        Err(error) => {
            let fails_status = !matches!(&error, kube::Error::Api(status) if status.code == 403);
            let problem = Problem { fails_status, ..CheckError::Api(error).problem(area::VOLUMES, "the volumes") };
            return (ClusterFacts::default(), vec![problem]);
        }
    };

    let mut problems = Vec::new();
    for message in unreadable {
        let remedy = "Use the servers' version of this command, or undo the edit of that PersistentVolume.";
        problems.push(Problem::new(area::VOLUMES, "RecordUnreadable", "", message, remedy).failing_status());
    }
    let observed: Vec<_> = facts.volumes.iter().map(|volume| survey::observed(&facts, volume)).collect();
    for (node, message) in survey::nodes_that_went_back(&observed) {
        let remedy = format!(
            "Run `coracle recover` on a server; it shows which writes each PVC would lose, and asks first. Keeping \
            the older data loses the writes since then. See {PAGE}."
        );
        problems.push(Problem::new(area::VOLUMES, "VolumeAtRisk", node, message, &remedy).failing_status());
    }
    for volume in observed.iter().filter(|volume| !survey::has_gone_back(volume)) {
        let claim = &volume.claim;
        for message in survey::problems(&facts, volume) {
            let remedy = remedy_for(claim, &message);
            let problem = Problem::new(area::VOLUMES, "VolumeAtRisk", &claim.to_string(), message, &remedy);
            problems.push(problem.failing_status());
        }
    }
    (facts, problems)
}

/// The messages also stand in the conditions of a PVC, so they name their commands themselves.
fn remedy_for(claim: &ObjectKey, message: &str) -> String {
    let step = match first_command(message) {
        Some("coracle recover") => {
            "If its disk is only not mounted, or its machine can return, bring that back, which loses nothing. Otherwise run \
             `coracle recover`; it shows which writes each PVC would lose, and asks first."
        }
        Some(_) => "Choose among the commands of this message.",
        None if message.contains(" backup") => "Remove the cause, then run `coracle backup now`.",
        None => "Repair the node or the disk at fault; the next copy follows by itself.",
    };
    format!("{step} `coracle kubectl describe pvc -n {} {}` has the details. See {PAGE}.", claim.namespace, claim.name)
}
