//! `coracle certificate` and `coracle secrets-encrypt`.

use std::time::{Duration, Instant};

use admin_api::paths::KEYS_PATH;
use anyhow::{anyhow, bail, ensure};
use client::{Api, raw};
use config::joining::AdminOptions;
use config::keys::{CertificateCommand, SecretsCommand};
use config::store::StoreOutputFormat;
use futures::future::LocalBoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kube::api::ListParams;
use rotation::{ClusterFinding, Operation, Report, Request, ServerReport};
use serde_json::{Value, json};

use crate::snapshot::format_time;
use crate::{admin, question};

/// Progress is not streamed, because the operation may close this program's connection.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
/// How long the server may be silent, or the kubeconfig refused, before the command gives up.
const PATIENCE: Duration = Duration::from_secs(10);
/// How long a command waits for servers that are moving the Secrets to their key file.
const ADOPTION_LIMIT: Duration = Duration::from_secs(600);
const HOLDERS_SHOWN: usize = 20;

pub fn certificate(command: CertificateCommand) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let (admin, operation) = match command {
            CertificateCommand::Check { admin, output } => return check(report(&admin).await?, output),
            CertificateCommand::Rotate(admin) => (admin, Operation::RotateCertificates),
            CertificateCommand::RotateCa { admin, force } => {
                perform(&admin, Operation::RotateAuthorities { force }).await?;
                println!(
                    "Old kubeconfigs no longer work: copy the new one and server/token to wherever you keep them."
                );
                match crate::snapshot::save_through(&admin, "rotate-ca").await {
                    Ok(path) => println!("The snapshot {} has the new CAs.", path.display()),
                    Err(error) => eprintln!(
                        "warning: older snapshots bring the old CAs back, so run `coracle backup now`. A new one has failed: {error:#}"
                    ),
                }
                return Ok(());
            }
            CertificateCommand::RevokeAdmin(admin) => return revoke_admin(&admin).await,
            CertificateCommand::RotateServiceAccountKey(admin) => (admin, Operation::RotateServiceAccountKey),
            CertificateCommand::RetireServiceAccountKeys { admin, force } => {
                if !force {
                    confirm_old_tokens(&admin).await?;
                }
                (admin, Operation::RetireServiceAccountKeys)
            }
        };
        perform(&admin, operation).await
    })
}

pub fn secrets(command: SecretsCommand) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        match command {
            SecretsCommand::Status { admin, require_encryption, output } => {
                let report = settled_report(&admin).await?;
                let is_on = answers(&report).any(|server| server.secrets_key.is_some());
                let mut finding = report.encryption();
                match nodes(&admin).await {
                    Ok(nodes) => finding.add(rotation::node_copies::judge(&nodes, is_on)),
                    Err(error) => finding.problems.push(format!("The nodes were not checked: {error:#}.")),
                }
                status(&report, finding, output)?;
                ensure!(is_on || !require_encryption, "--require-encryption: Secrets are not encrypted");
                Ok(())
            }
            SecretsCommand::Enable(admin) => perform(&admin, Operation::EnableEncryption).await,
            SecretsCommand::RotateKeys(admin) => perform(&admin, Operation::RotateEncryptionKeys).await,
        }
    })
}

async fn report(admin: &AdminOptions) -> anyhow::Result<Report> {
    admin::get(admin, KEYS_PATH).await
}

async fn nodes(admin: &AdminOptions) -> anyhow::Result<Vec<Node>> {
    Ok(Api::<Node>::all(admin::connect(admin).await?).list(&ListParams::default()).await?.items)
}

async fn settled_report(admin: &AdminOptions) -> anyhow::Result<Report> {
    let started = Instant::now();
    loop {
        let report = report(admin).await?;
        if !report.is_adopting_key_file() || started.elapsed() > ADOPTION_LIMIT {
            return Ok(report);
        }
        tokio::time::sleep(PROGRESS_INTERVAL).await;
    }
}

fn answers(report: &Report) -> impl Iterator<Item = &ServerReport> {
    report.servers.iter().filter_map(|(_, server)| server.as_ref().ok())
}

/// The snapshot brings the revocation to a restore on another machine.
async fn revoke_admin(admin: &AdminOptions) -> anyhow::Result<()> {
    let generation = async || anyhow::Ok(answers(&report(admin).await?).map(|server| server.generation).max());
    let before = generation().await?;
    let outcome = perform(admin, Operation::RevokeAdmin).await;

    // The operation also fails if only an agent is away.
    if generation().await.is_ok_and(|after| after > before) {
        match crate::snapshot::save_through(admin, "revoke-admin").await {
            Ok(path) => {
                println!("Saved the snapshot {}, in which the old kubeconfigs are revoked.", path.display());
            }
            Err(error) => eprintln!("warning: cannot save a snapshot with the revocation: {error:#}"),
        }
    }
    outcome
}

/// A script goes on, because it may be the answer to a leaked key.
async fn confirm_old_tokens(admin: &AdminOptions) -> anyhow::Result<()> {
    let report = report(admin).await?;
    if !answers(&report).any(|server| server.has_previous_service_keys) {
        return Ok(());
    }
    let now = Timestamp::now();
    let Some(rotated) = answers(&report).filter_map(|server| server.rotated_at(now)).max() else {
        eprintln!("warning: no server knows the age of its key, so pods were not checked for old tokens");
        return Ok(());
    };

    let client = admin::connect(admin).await?;
    let mut holders = rotation::old_tokens::find(&client, rotated, now.as_second()).await?;
    if holders.is_empty() {
        return Ok(());
    }

    holders.sort_by_key(|holder| std::cmp::Reverse(holder.renewed_by.unwrap_or(i64::MAX)));
    let lines = holders.iter().take(HOLDERS_SHOWN).map(|holder| match holder.renewed_by {
        Some(time) => {
            format!("  {}: until {}, or until you replace it\n", holder.name, format_time(time.cast_unsigned()))
        }
        None => format!("  {}: until you create it again\n", holder.name),
    });
    eprint!(
        "warning: pods or Secrets may still hold old tokens, which will get 401 ({} in all):\n{}",
        holders.len(),
        lines.collect::<String>()
    );
    ensure!(!question::is_at_terminal() || question::ask("Retire the keys now?"), "no key was retired");
    Ok(())
}

/// Prints the steps of an operation. Each request reads the kubeconfig again, which the server may have replaced.
async fn perform(admin: &AdminOptions, operation: Operation) -> anyhow::Result<()> {
    const AGAIN: &str = "the cluster works as it is; the same command goes on from here";
    settled_report(admin).await?;
    let request = Request { operation, id: pki::random_secret()? };
    let sent = raw::send(&admin::connect(admin).await?, "POST", KEYS_PATH, &serde_json::to_value(&request)?).await;
    sent.map_err(|error| match error {
        kube::Error::Api(status) => anyhow!(status.message),
        error => anyhow!(raw::root_cause(&error)),
    })?;
    let mut printed = 0;
    let mut answered = Instant::now();
    loop {
        tokio::time::sleep(PROGRESS_INTERVAL).await;
        let progress = match report(admin).await {
            Ok(report) => match report.progress_of(&request.id) {
                Some(progress) => progress.clone(),
                // Behind a load balancer, another server may answer than the one that leads the operation.
                None if answered.elapsed() < PATIENCE && report.servers.iter().any(|(_, server)| server.is_err()) => {
                    continue;
                }
                None => bail!("the server has stopped or restarted; {AGAIN}"),
            },
            Err(_) if answered.elapsed() < PATIENCE => continue,
            Err(error) => bail!(
                "{error:#}. If this is a copy of a server's kubeconfig, copy the new one; `coracle certificate check` shows the result"
            ),
        };
        answered = Instant::now();
        progress.steps.iter().skip(printed).for_each(|step| println!("{step}"));
        printed = progress.steps.len();
        match progress.error {
            Some(error) if printed > 0 => bail!("{error}\n{AGAIN}"),
            Some(error) => bail!(error),
            None if progress.is_running => {}
            None => return Ok(()),
        }
    }
}

/// Prints a table with the rows of each server.
fn print_servers(report: &Report, head: [&str; 3], rows: impl Fn(&ServerReport) -> Vec<[String; 3]>) {
    let mut table = Vec::new();
    for (name, server) in report.servers.iter().filter_map(|(name, server)| Some((name, server.as_ref().ok()?))) {
        table.extend(rows(server).into_iter().map(|[a, b, c]| [name.clone(), a, b, c]));
    }
    crate::output::print_table(["SERVER", head[0], head[1], head[2]], table.into_iter());
}

/// Prints a list with the fields of each server, or with its error.
fn print_servers_as_json(report: &Report, fields: impl Fn(&ServerReport) -> Value) {
    let mut entries = Vec::new();
    for (name, server) in &report.servers {
        let mut entry = server.as_ref().map_or_else(|error| json!({ "error": error.as_str() }), &fields);
        entry["server"] = name.as_str().into();
        entries.push(entry);
    }
    println!("{:#}", Value::from(entries));
}

fn print_certificates(report: &Report) {
    let days = |not_after: i64| (not_after - Timestamp::now().as_second()) / (24 * 3600);
    print_servers(report, ["CERTIFICATE", "EXPIRES", "DAYS LEFT"], |server| {
        let date = |at: i64| Timestamp::from_second(at).unwrap_or_default().strftime("%Y-%m-%d").to_string();
        server
            .certificates
            .iter()
            .map(|one| [one.name.clone(), date(one.not_after), days(one.not_after).to_string()])
            .collect()
    });
}

fn check(report: Report, output: StoreOutputFormat) -> anyhow::Result<()> {
    match output {
        StoreOutputFormat::Table => print_certificates(&report),
        StoreOutputFormat::Json => print_servers_as_json(&report, |server| {
            let entries = server
                .certificates
                .iter()
                .map(|one| json!({ "name": one.name.as_str(), "expires": format_time(one.not_after.cast_unsigned()) }));
            json!({ "certificates": entries.collect::<Value>(), "hasPreviousServiceAccountKeys": server.has_previous_service_keys })
        }),
    }

    let mut servers = Vec::new();
    for (name, server) in &report.servers {
        servers.push((&**name, server.as_ref().map_err(|error| anyhow::Error::msg(error.clone()))?));
    }
    if output == StoreOutputFormat::Table && servers.iter().any(|(_, server)| server.has_previous_service_keys) {
        println!(
            "Tokens of earlier ServiceAccount keys are valid until `coracle certificate retire-service-account-keys`."
        );
    }
    match rotation::certificate_problems::of(&servers, Timestamp::now().as_second()).first() {
        Some(problem) => bail!("{}. {}", problem.message, problem.remedy),
        None => Ok(()),
    }
}

fn status(report: &Report, finding: ClusterFinding, output: StoreOutputFormat) -> anyhow::Result<()> {
    let current = |server: &ServerReport| {
        server.secrets_key.as_ref().and_then(|key| server.secrets.get(key)).copied().unwrap_or(0)
    };
    let all = |server: &ServerReport| server.secrets.values().sum::<usize>();
    if output == StoreOutputFormat::Json {
        print_servers_as_json(report, |server| {
            let key = server.secrets_key.as_deref();
            json!({ "key": key, "isKeyFromFile": server.is_key_from_file, "secrets": all(server), "secretsWithKey": current(server) })
        });
        return conclude(ClusterFinding { notes: Vec::new(), ..finding });
    }

    print_servers(report, ["KEY", "KEPT IN", "SECRETS WITH THIS KEY"], |server| {
        let place = match (&server.secrets_key, server.is_key_from_file) {
            (None, _) => "-",
            (_, true) => "key file",
            (_, false) => "data directory",
        };
        vec![[
            server.secrets_key.as_deref().unwrap_or("none").to_owned(),
            place.to_owned(),
            format!("{} of {}", current(server), all(server)),
        ]]
    });
    conclude(finding)
}

fn conclude(ClusterFinding { notes, problems }: ClusterFinding) -> anyhow::Result<()> {
    notes.iter().for_each(|note| println!("{note}"));
    ensure!(problems.is_empty(), problems.join("\n"));
    Ok(())
}
