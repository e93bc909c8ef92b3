//! `coracle status`: the servers of the cluster, and all of its problems.

use std::time::Duration;

use admin_api::problem::failures;
use admin_api::status::ClusterStatus;
use anyhow::{bail, ensure};
use backup_coverage::Coverage;
use config::joining::AdminOptions;
use config::store::{StatusOptions, StoreOutputFormat};
use futures::future::LocalBoxFuture;
use health::{CheckDepth, ClusterHealth, NodeCount, ServerOutage, Verdict, verdicts};
use serde::Serialize;

use crate::local_server;
use crate::output::{printable, with_causes};
use crate::volume::list::{VolumeRow, VolumeSummary};
use crate::{admin, outage, shared_settings};

/// A server that takes longer to say that it lives is not just busy.
const HANG_LIMIT: Duration = Duration::from_secs(20);

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct StatusJson<'a> {
    #[serde(flatten)]
    cluster: &'a ClusterStatus,
    all_problems: Vec<Verdict>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    checks_off: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    nodes: Option<NodeCount>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    volumes: Vec<VolumeRow>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    settings_differences: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    coverage: Option<&'a Coverage>,
}

pub fn run(options: &StatusOptions) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let health = check(&options.admin).await?;
        match options.output {
            StoreOutputFormat::Table => print(&health),
            StoreOutputFormat::Json => println!("{}", as_json(&health)?),
        }

        let problems = &health.status.problems;
        let failures = failures(problems);
        if let Some(name) = &options.may_stop {
            for failure in failures {
                eprintln!("warning: {}", printable(failure));
            }
            return health.status.why_writes_would_pause(name.as_deref()).map_or(Ok(()), |why| bail!(why));
        }

        ensure!(failures.is_empty(), "{}", printable(&failures.join("; ")));
        ensure!(!options.strict || problems.is_empty(), "the cluster has problems");
        Ok(())
    })
}

pub(crate) async fn check(admin: &AdminOptions) -> anyhow::Result<ClusterHealth> {
    let check_with = async |client: client::Client| {
        let health = health::check(&client, CheckDepth::Fresh).await.map_err(|error| admin::explain(admin, error))?;
        health.still_awaited.try_write(&client).await;
        anyhow::Ok(health)
    };
    let Some(server) = local_server::in_trouble(admin).await else {
        return check_with(admin::connect(admin).await?).await;
    };

    let Some(client) = server.client().await else {
        // A server runs without its socket if it cannot create that, as on a full disk.
        return match local_server::try_port(admin, "/livez", HANG_LIMIT).await {
            Ok(client) => check_with(client).await,
            Err(error) => {
                Ok(outage::of(&server, admin).await.health(&server.name, server.manager, &with_causes(&error)))
            }
        };
    };
    if tokio::time::timeout(HANG_LIMIT, client::raw::get(&client, "/livez")).await.is_err() {
        return Ok(ServerOutage::Hanging.health(&server.name, server.manager, "the server does not answer"));
    }

    let mut health = check_with(client).await?;
    if failures(&health.status.problems).is_empty()
        && let Err(error) = local_server::try_port(admin, "/livez", HANG_LIMIT).await
    {
        health
            .status
            .problems
            .push(ServerOutage::PortUnusable(with_causes(&error)).problem(&server.name, server.manager));
    }
    Ok(health)
}

pub(crate) fn as_json(health: &ClusterHealth) -> serde_json::Result<String> {
    serde_json::to_string_pretty(&StatusJson {
        cluster: &health.status,
        all_problems: verdicts(&health.status.problems).into_iter().map(Verdict::with_full_message).collect(),
        checks_off: &health.checks_off,
        nodes: health.nodes,
        volumes: VolumeSummary::of(&health.volumes).rows,
        settings_differences: health.settings.differences(),
        coverage: health.coverage.as_ref(),
    })
}

fn print(health: &ClusterHealth) {
    print!("{}", health.status);
    match health.nodes {
        Some(NodeCount { total, with_problems: 0 }) => println!("Nodes: {total}."),
        Some(NodeCount { total, with_problems }) => println!("Nodes: {total}, of them {with_problems} with problems."),
        None => {}
    }
    print!("{}", VolumeSummary::of(&health.volumes));
    print_coverage(health);
    shared_settings::print_differences(&health.settings);
    for checks in &health.checks_off {
        println!("Checks that are off on {}.", printable(checks));
    }

    if health.status.problems.is_empty() {
        let is_whole = health.checks_off.is_empty() && health.coverage.iter().all(|it| it.gaps.is_empty());
        println!("{}", if is_whole { "No problem was found." } else { "The other checks found no problem." });
        return;
    }
    println!("\nProblems:");
    for Verdict { cause, evidence } in verdicts(&health.status.problems) {
        println!("- {}", printable(&cause.message));
        for seen in evidence {
            println!("    also: {}", printable(&seen.message));
        }
        println!("  {}", printable(&cause.remedy));
    }
}

fn print_coverage(health: &ClusterHealth) {
    let settings = &health.settings;
    let lacks_bucket = !settings.servers.is_empty() && settings.value_of("etcd-s3") != Some("true");
    if lacks_bucket && health.status.backups.is_none() && !health.status.rehearsal {
        println!("No backup goes to a bucket; `coracle backup setup URL` turns that on.");
    }
    if let Some(coverage) = &health.coverage {
        print!("{coverage}");
    }
}
