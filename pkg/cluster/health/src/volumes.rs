//! The problems of local volumes and their copies.

use admin_api::problem::{Problem, area};
use volume_plan::{ClusterFacts, survey};

use crate::request::CheckError;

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
        let remedy = "Run one of these commands on a server. See docs/reference/volumes.md.";
        problems.push(Problem::new(area::VOLUMES, "VolumeAtRisk", node, message, remedy).failing_status());
    }
    for volume in observed.iter().filter(|volume| !survey::has_gone_back(volume)) {
        let claim = &volume.claim;
        let remedy = format!(
            "`coracle kubectl describe pvc -n {} {}` has the details. See docs/reference/volumes.md.",
            claim.namespace, claim.name
        );
        for message in survey::problems(&facts, volume) {
            let problem = Problem::new(area::VOLUMES, "VolumeAtRisk", &claim.to_string(), message, &remedy);
            problems.push(problem.failing_status());
        }
    }
    (facts, problems)
}
