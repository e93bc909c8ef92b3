//! `coracle settings list`, `set` and `unset`: the settings that all servers share.

use std::time::Duration;

use admin_api::paths::SETTINGS_PATH;
use anyhow::{Context as _, anyhow, bail, ensure};
use client::raw;
use cluster_settings::{SettingEffect, SettingsChange, SettingsReport};
use config::cluster_wide::RULES;
use config::joining::AdminOptions;
use config::settings::{self, SettingsAction};
use config::store::StoreOutputFormat;
use futures::future::LocalBoxFuture;
use serde_json::json;

use crate::local_server::{self, LocalServer};
use crate::local_service::until;
use crate::output::{print_table, printable};
use crate::{admin, saved_settings};

/// For the restarts of all servers.
const WAIT_LIMIT: Duration = Duration::from_mins(5);
/// A virtual address may move while a request is open.
const REPORT_LIMIT: Duration = Duration::from_secs(10);

pub fn run(action: SettingsAction) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        match action {
            SettingsAction::List { output, admin } => list(&admin, output).await,
            SettingsAction::Set { pairs, file, admin } => {
                change(&admin, settings::to_values(&pairs, file.as_ref())?).await
            }
            SettingsAction::Unset { keys, admin } => change(&admin, settings::to_unset(&keys)?).await,
        }
    })
}

/// It is empty if the user is no administrator.
pub async fn report(admin: &AdminOptions) -> anyhow::Result<SettingsReport> {
    match raw::get(&local_server::connect(admin).await?, SETTINGS_PATH).await {
        Err(kube::Error::Api(status)) if status.code == 403 => Ok(SettingsReport::default()),
        answer => Ok(apimachinery::json::from_str(&answer.map_err(|error| anyhow!(raw::root_cause(&error)))?)?),
    }
}

pub fn print_differences(report: &SettingsReport) {
    for difference in report.differences() {
        println!("Settings: {}.", printable(&difference));
    }
}

pub(crate) async fn read(admin: &AdminOptions) -> anyhow::Result<SettingsReport> {
    let text = raw::get(&local_server::connect(admin).await?, SETTINGS_PATH).await;
    Ok(apimachinery::json::from_str(&text.map_err(|error| admin::explain(admin, error))?)?)
}

/// The store of a server that has not finished its start may be older than its saved copy.
async fn read_or_saved(admin: &AdminOptions) -> anyhow::Result<SettingsReport> {
    let Some(server) = local_server::in_trouble(admin).await else { return read(admin).await };
    match read(admin).await {
        Ok(report) if report.servers.iter().any(|it| it.name == server.name && it.ready_seconds.is_some()) => {
            Ok(report)
        }
        _ => saved_settings::report(&server),
    }
}

async fn list(admin: &AdminOptions, output: StoreOutputFormat) -> anyhow::Result<()> {
    let report = read_or_saved(admin).await?;
    match output {
        StoreOutputFormat::Json => println!("{}", serde_json::to_string_pretty(&report)?),
        StoreOutputFormat::Table => {
            let rows = report.settings.iter().map(|row| [row.key.clone(), row.value.clone(), row.source.clone()]);
            if report.settings.is_empty() {
                println!("All settings of the cluster have their defaults.");
            } else {
                print_table(["KEY", "VALUE", "SET BY"], rows);
            }
            print_servers(&report);
        }
    }
    check_problems(&report)
}

fn print_servers(report: &SettingsReport) {
    print_differences(report);
    for server in &report.servers {
        if let Some(why) = &server.absence {
            println!("The settings of server {} are unknown: {why}.", server.name);
        }
    }
}

fn check_problems(report: &SettingsReport) -> anyhow::Result<()> {
    let problems = report.problems();
    ensure!(problems.is_empty(), "{}", problems.join("; "));
    Ok(())
}

/// A failure to store a change.
enum StoreFailure {
    Refused(anyhow::Error),
    /// The server does not answer, or has no quorum.
    Unavailable(anyhow::Error),
}

/// Returns the report from before the change, and the new revision.
async fn store(admin: &AdminOptions, change: &SettingsChange) -> Result<(SettingsReport, u64), StoreFailure> {
    use StoreFailure::{Refused, Unavailable};

    let before = report(admin).await.map_err(Unavailable)?;
    let client = local_server::connect(admin).await.map_err(Unavailable)?;
    match raw::send(&client, "POST", SETTINGS_PATH, &json!(change)).await {
        Ok(revision) => {
            Ok((before, revision.as_u64().context("the server's response has no revision").map_err(Refused)?))
        }
        Err(kube::Error::Api(status)) if status.code < 500 => Err(Refused(anyhow!("{}", status.message))),
        Err(kube::Error::Api(status)) => Err(Unavailable(anyhow!("{}", status.message))),
        Err(error) => Err(Unavailable(anyhow!("the server does not answer: {}", raw::root_cause(&error)))),
    }
}

/// A new value needs the cluster's checks, so only `unset` works without it.
fn change_locally(admin: &AdminOptions, change: &SettingsChange, cause: anyhow::Error) -> anyhow::Result<()> {
    let Some(server) = LocalServer::of(admin) else { return Err(cause) };
    if change.values.values().any(Option::is_some) {
        bail!("{cause:#}. Only list and unset work on a stopped server, or without a quorum");
    }

    saved_settings::unset(&server, change)?;
    print_values(change, Some(&saved_settings::report(&server)?));
    println!("The cluster cannot be asked: {}.", printable(&format!("{cause:#}")));
    let remedy =
        "Run `systemctl restart coracle`: this server then uses the change, and shares it when it has a quorum.";
    println!("{}", server.manager.fit(remedy));
    Ok(())
}

/// Only the report from `after` the change tells the value of a key that is unset.
fn print_values(change: &SettingsChange, after: Option<&SettingsReport>) {
    for (key, value) in &change.values {
        let row = after.map(|report| report.settings.iter().find(|row| row.key == *key));
        let shown = match (value, row) {
            (None, None) => "unset".to_owned(),
            (None, Some(Some(row))) => format!("{}, from the files of {}", row.value, row.source),
            _ => RULES.describe(key, value.as_ref()),
        };
        println!("{key}: {}", printable(&shown));
    }
}

pub(crate) async fn change(admin: &AdminOptions, change: SettingsChange) -> anyhow::Result<()> {
    let (before, revision) = match store(admin, &change).await {
        Ok(stored) => stored,
        Err(StoreFailure::Refused(error)) => return Err(error),
        Err(StoreFailure::Unavailable(cause)) => return change_locally(admin, &change, cause),
    };
    let after = match change.values.values().any(Option::is_none) {
        true => until(REPORT_LIMIT, async || tokio::time::timeout(REPORT_LIMIT, read(admin)).await?).await.ok(),
        false => None,
    };
    print_values(&change, after.as_ref());

    if let (Some(old), Some(new)) = (before.value_of("vip"), change.values.get("vip"))
        && new.as_ref().is_none_or(|new| new.joined() != old)
        && after.as_ref().is_none_or(|after| after.value_of("vip") != Some(old))
        && leads_to(admin, old)?
    {
        println!(
            "The settings are stored. This kubeconfig has the old address; `coracle kubeconfig` on a server writes a new one."
        );
        return Ok(());
    }

    let any_key = |property| change.values.keys().any(|key| RULES.has(key, property));
    let are_all_up = before.servers.iter().all(|server| server.absence.is_none());
    if are_all_up && any_key(|rules| rules.effect == SettingEffect::Restart) {
        println!("For a new value, the servers restart one at a time. Containers keep running.");
    }

    let report = wait(admin, revision, are_all_up).await.context("the change is stored, but not in use everywhere")?;
    print_servers(&report);
    check_problems(&report)?;
    println!("{}", if are_all_up { "All servers use the settings." } else { "The settings are stored." });
    if are_all_up {
        crate::pod_network::wait_for_nodes(admin, &before, &report).await?;
    }
    if any_key(|rules| rules.is_for_agents) {
        println!("Agents follow at their next start.");
    }
    Ok(())
}

fn leads_to(admin: &AdminOptions, address: &str) -> anyhow::Result<bool> {
    let mut config = admin::current_context(admin)?;
    let server = config.clusters.pop().and_then(|named| named.cluster?.server).unwrap_or_default();
    Ok(admin::split_url(&server).0 == address)
}

/// While a server is down, no other one restarts.
async fn wait(admin: &AdminOptions, revision: u64, are_all_up: bool) -> anyhow::Result<SettingsReport> {
    until(WAIT_LIMIT, async || {
        let report = tokio::time::timeout(REPORT_LIMIT, read(admin)).await??;
        for server in report.servers.iter().filter(|server| are_all_up || server.absence.is_none()) {
            let is_settled = server.pending.is_empty() || server.problem.is_some() || !are_all_up;
            ensure!(is_settled && server.revision >= revision, "server {} has not followed", server.name);
        }
        Ok(report)
    })
    .await
}
