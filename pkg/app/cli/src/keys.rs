//! `coracle certificate` and `coracle secrets-encrypt`.

use std::time::{Duration, Instant};

use admin_api::paths::KEYS_PATH;
use anyhow::{anyhow, bail, ensure};
use client::raw;
use config::joining::AdminOptions;
use config::keys::{CertificateCommand, SecretsCommand};
use futures::future::LocalBoxFuture;
use jiff::Timestamp;
use rotation::{ClusterFinding, Operation, Report, Request, ServerReport};

use crate::admin;

/// A running server renews its certificates 90 days before they expire, so less than this is a fault.
const DAYS_MIN: i64 = 30;
/// Progress is not streamed, because the operation may close this program's connection.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
/// How long the server may be silent, or the kubeconfig refused, before the command gives up.
const PATIENCE: Duration = Duration::from_secs(10);

pub fn certificate(command: CertificateCommand) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let (admin, operation) = match command {
            CertificateCommand::Check(admin) => return check(report(&admin).await?),
            CertificateCommand::Rotate(admin) => (admin, Operation::RotateCertificates),
            CertificateCommand::RotateCa { admin, force } => {
                perform(&admin, Operation::RotateAuthorities { force }).await?;
                println!(
                    "Old kubeconfigs no longer work: copy the new one and server/token to wherever you keep them."
                );
                match crate::snapshot::save_through(&admin, "rotate-ca").await {
                    Ok(path) => println!("The snapshot {} has the new CAs.", path.display()),
                    Err(error) => eprintln!(
                        "warning: older snapshots bring the old CAs back, and `coracle snapshot save` has failed: {error:#}"
                    ),
                }
                return Ok(());
            }
            CertificateCommand::RevokeAdmin(admin) => (admin, Operation::RevokeAdmin),
            CertificateCommand::RotateServiceAccountKey(admin) => (admin, Operation::RotateServiceAccountKey),
            CertificateCommand::RetireServiceAccountKeys(admin) => (admin, Operation::RetireServiceAccountKeys),
        };
        perform(&admin, operation).await
    })
}

pub fn secrets(command: SecretsCommand) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        match command {
            SecretsCommand::Status(admin) => status(report(&admin).await?),
            SecretsCommand::Enable(admin) => perform(&admin, Operation::EnableEncryption).await,
            SecretsCommand::RotateKeys(admin) => perform(&admin, Operation::RotateEncryptionKeys).await,
        }
    })
}

async fn report(admin: &AdminOptions) -> anyhow::Result<Report> {
    admin::get(admin, KEYS_PATH).await
}

/// Prints the steps of an operation. Each request reads the kubeconfig again, which the server may have replaced.
async fn perform(admin: &AdminOptions, operation: Operation) -> anyhow::Result<()> {
    const AGAIN: &str = "the cluster works as it is; the same command goes on from here";
    report(admin).await?;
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
    let mut table = vec![["SERVER", head[0], head[1], head[2]].map(str::to_owned)];
    for (name, server) in report.servers.iter().filter_map(|(name, server)| Some((name, server.as_ref().ok()?))) {
        table.extend(rows(server).into_iter().map(|[a, b, c]| [name.clone(), a, b, c]));
    }
    let width = |column: usize| table.iter().map(|row| row[column].len()).max().unwrap_or(0) + 3;
    let first = width(0);
    let second = width(1);
    let third = width(2);
    table.iter().for_each(|[a, b, c, d]| println!("{a:first$}{b:second$}{c:third$}{d}"));
}

fn check(report: Report) -> anyhow::Result<()> {
    let days = |not_after: i64| (not_after - Timestamp::now().as_second()) / (24 * 3600);
    print_servers(&report, ["CERTIFICATE", "EXPIRES", "DAYS LEFT"], |server| {
        let date = |at: i64| Timestamp::from_second(at).unwrap_or_default().strftime("%Y-%m-%d").to_string();
        server
            .certificates
            .iter()
            .map(|one| [one.name.clone(), date(one.not_after), days(one.not_after).to_string()])
            .collect()
    });
    let servers: Vec<ServerReport> =
        report.servers.into_iter().map(|(_, server)| server.map_err(anyhow::Error::msg)).collect::<Result<_, _>>()?;
    if servers.iter().any(|server| server.has_previous_service_keys) {
        println!(
            "Tokens of earlier ServiceAccount keys are valid until `coracle certificate retire-service-account-keys`."
        );
    }
    ensure!(
        !servers.iter().any(|server| server.is_replacing_authorities),
        "the CAs are only partly replaced; `coracle certificate rotate-ca` goes on"
    );
    ensure!(
        servers.windows(2).all(|pair| pair[0].generation == pair[1].generation),
        "the servers have different keys; repeat the last command that replaced some"
    );
    let mut all = servers.iter().flat_map(|server| &server.certificates);
    match all.find(|one| days(one.not_after) < DAYS_MIN) {
        Some(one) => {
            bail!("{} expires soon; run `coracle certificate rotate-ca` for a CA, or else `rotate`", one.name)
        }
        None => Ok(()),
    }
}

fn status(report: Report) -> anyhow::Result<()> {
    let current = |server: &ServerReport| {
        server.secrets_key.as_ref().and_then(|key| server.secrets.get(key)).copied().unwrap_or(0)
    };
    let all = |server: &ServerReport| server.secrets.values().sum::<usize>();
    print_servers(&report, ["KEY", "KEPT IN", "SECRETS WITH THIS KEY"], |server| {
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
    conclude(report.encryption())
}

fn conclude(ClusterFinding { notes, problems }: ClusterFinding) -> anyhow::Result<()> {
    notes.iter().for_each(|note| println!("{note}"));
    ensure!(problems.is_empty(), problems.join("\n"));
    Ok(())
}
