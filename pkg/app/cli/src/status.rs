//! `coracle status`: the servers of the cluster.

use admin_api::paths::{BACKUP_CHECK_PATH, SERVERS_PATH, STORE_PATH};
use admin_api::status::{BackupStatus, ClusterStatus};
use anyhow::bail;
use client::raw;
use config::joining::AdminOptions;
use config::store::{StatusOptions, StoreOutputFormat};
use futures::future::LocalBoxFuture;
use serde::Serialize;
use serde_json::Value;

use crate::volume::list::{VolumeRow, VolumeSummary};
use crate::{admin, shared_settings};

#[derive(Serialize)]
struct StatusWithVolumes<'a> {
    #[serde(flatten)]
    cluster: &'a ClusterStatus,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    volumes: &'a [VolumeRow],
    #[serde(rename = "settingsDifferences", skip_serializing_if = "Vec::is_empty")]
    settings: Vec<String>,
}

/// Prints the servers and their health. Fails if there is any problem.
pub fn run(options: &StatusOptions) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let admin = &options.admin;
        // This comes first: a ready server has every acknowledged write, and the others are then compared with it.
        let ready = raw::get(&admin::connect(admin).await?, "/readyz").await.is_ok();
        let (servers, store) = tokio::try_join!(admin::get(admin, SERVERS_PATH), admin::get(admin, STORE_PATH))?;
        let mut report = ClusterStatus::new(&servers, &store, ready).with_backups(check_backups(admin).await?);
        // Without a quorum, the list would only wait.
        let volumes = if ready { VolumeSummary::read(admin).await? } else { VolumeSummary::default() };
        report.problems.extend_from_slice(&volumes.problems);
        let settings = if ready { shared_settings::report(admin).await? } else { Default::default() };
        report.problems.extend(settings.problems());
        match options.output {
            StoreOutputFormat::Table => {
                print!("{report}{volumes}");
                shared_settings::print_differences(&settings);
            }
            StoreOutputFormat::Json => {
                println!(
                    "{}",
                    serde_json::to_string_pretty(&StatusWithVolumes {
                        cluster: &report,
                        volumes: &volumes.rows,
                        settings: settings.differences()
                    })?
                );
            }
        }
        if let Some(name) = &options.may_stop {
            for problem in &report.problems {
                eprintln!("warning: {problem}");
            }
            report.problems = report.why_writes_would_pause(name.as_deref()).into_iter().collect();
        }
        if !report.problems.is_empty() {
            bail!("{}", report.problems.join("; "));
        }
        Ok(())
    })
}

/// `None` if the server has no bucket, or cannot be asked: it has an earlier version, or the user is no administrator. The
/// leader's last check then stands.
async fn check_backups(admin: &AdminOptions) -> anyhow::Result<Option<BackupStatus>> {
    match raw::send(&admin::connect(admin).await?, "GET", BACKUP_CHECK_PATH, &Value::Null).await {
        Err(kube::Error::Api(status)) if matches!(status.code, 403..=405) => Ok(None),
        Err(error) => Ok(Some(BackupStatus::Unknown {
            problems: vec![format!("the backups cannot be checked: {}", raw::root_cause(&error))],
        })),
        Ok(check) => Ok(apimachinery::json::from_value::<Option<_>>(&check)?.map(BackupStatus::Checked)),
    }
}
