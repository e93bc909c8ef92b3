//! What the backups do not cover, and what a recovery has left undone.

use admin_api::problem::{Problem, area};
use backup_coverage::record::AwaitedWorkloads;
use backup_coverage::{ClusterObjects, Outlook, stranded, unfinished};
use client::{Api, Client};
use k8s_openapi::api::core::v1::Namespace;
use kube::api::ListParams;

pub(crate) const UNFINISHED: &str = "RecoveryUnfinished";

/// `way_out` is the command that gives the recovery up.
pub fn unfinished_recovery(subject: &str, command: &str, way_out: &str) -> Problem {
    let message = format!("`{command}` has not finished, so PVCs may lack their data");
    let remedy = format!("Unless it still runs, repeat it with your recovery file. To give it up, run {way_out}.");
    Problem::new(area::BACKUPS, UNFINISHED, subject, message, &remedy).failing_status()
}

pub(crate) async fn unfinished_in_namespaces(client: &Client) -> kube::Result<Vec<Problem>> {
    let mut problems = Vec::new();
    for namespace in Api::<Namespace>::all(client.clone()).list_metadata(&ListParams::default()).await? {
        let name = namespace.metadata.name.unwrap_or_default();
        for (key, value) in namespace.metadata.annotations.unwrap_or_default() {
            if let Some(command) = unfinished::command_of(&key, &value) {
                let way_out = format!("`{}`", unfinished::way_out(Some(&name)));
                problems.push(unfinished_recovery(&format!("namespace/{name}"), &command, &way_out));
            }
        }
    }
    Ok(problems)
}

#[derive(Default)]
pub(crate) struct WorkloadFindings {
    /// Only if they were wanted.
    pub objects: Option<ClusterObjects>,
    pub still_awaited: AwaitedWorkloads,
    pub problems: Vec<Problem>,
}

/// Lists no workloads, unless the caller wants them or a recovery has left some behind.
pub(crate) async fn check_workloads(client: &Client, wants_objects: bool) -> kube::Result<WorkloadFindings> {
    let mut awaited = AwaitedWorkloads::read(client).await?;
    if awaited.workloads.is_empty() && !wants_objects {
        return Ok(WorkloadFindings::default());
    }

    let objects = backup_coverage::read(client).await?;
    let missing = stranded(&awaited.workloads, &objects);
    awaited.keep(&missing);

    let mut problems = Vec::new();
    for it in missing.iter().filter(|it| it.outlook != Outlook::Gone) {
        let subject = format!("{}/{}", it.workload.namespace, it.workload.name);
        problems.push(Problem::new(area::BACKUPS, "WorkloadNotRecovered", &subject, it.to_string(), &it.remedy));
    }
    Ok(WorkloadFindings { objects: wants_objects.then_some(objects), still_awaited: awaited, problems })
}
