//! The loops that save snapshots and send them and the changes to the bucket.

use backup::schedule::{self, SnapshotSchedule};
use client::recorder::EventType;
use client::{Client, Recorder};
use component_base::Shutdown;
use config::ServerOptions;
use offsite::archiver::LogArchiver;
use offsite::uploader::Uploader;
use volume_api::keys;

use crate::snapshots::SnapshotApi;

/// Runs the archiver until `archive_stop`, and the others until `shutdown`. `client` writes Events about failures on the Node.
pub fn start(
    api: &SnapshotApi,
    options: &ServerOptions,
    client: Client,
    shutdown: &Shutdown,
    archive_stop: &Shutdown,
) -> anyhow::Result<()> {
    let offsite = api.follow(options, Some(client.clone()))?;
    let keeper = api.0.clone();
    // The loops that have reported these may not run again.
    let failed_parts: Vec<_> = keeper.health().problems().borrow().keys().copied().collect();
    for part in failed_parts.into_iter().filter(|part| *part != "snapshot" || options.snapshots.disable_snapshots) {
        keeper.health().set(part, None);
    }

    let recorder = Recorder::new(client, "coracle", keeper.node(), shutdown);
    let node = node_conditions::reference(keeper.node());
    let report = move |reason: &str, message: &str| recorder.event(&node, EventType::Warning, reason, message);
    let flags = &options.snapshots;
    let sending = &options.offsite;
    let cron = flags.snapshot_schedule_cron.clone();
    let schedule = SnapshotSchedule {
        next_time: move |now| cron.next(now),
        name: flags.snapshot_name.clone(),
        retention: flags.snapshot_retention,
    };
    if let Some(offsite) = offsite.clone().filter(|_| sending.log_archive) {
        let interval = sending.log_archive_interval;
        let report = report.clone();
        let archiver = LogArchiver { offsite, keeper: keeper.clone(), interval, report };
        let stop = archive_stop.clone();
        archive_stop.spawn(async move { archiver.run(&stop).await });
    }
    if let Some(offsite) = offsite {
        let uploader = Uploader {
            offsite,
            keeper: keeper.clone(),
            schedule: schedule.clone(),
            is_scheduled: !flags.disable_snapshots,
            retention: sending.etcd_s3_retention.unwrap_or(flags.snapshot_retention),
            log_retention: sending.log_archive.then_some(sending.log_archive_retention),
            check_interval: sending.check_interval(),
            report: report.clone(),
        };
        shutdown.spawn_until_triggered(async move { uploader.run().await });
    }
    let storage = keeper.storage().clone();
    shutdown.spawn_until_triggered(async move { backup::timeline::share(&storage).await });
    let mut problems = keeper.health().problems();
    let storage = keeper.storage().clone();
    problems.mark_changed();
    shutdown.spawn_until_triggered(async move {
        while problems.changed().await.is_ok() {
            storage.set_warnings(problems.borrow_and_update().values().cloned().collect());
        }
    });
    if options.volumes.volume_backups {
        let key = format!("{}{}/{}", registry::SECRET_KEYS, keys::NAMESPACE, keys::SECRET);
        let keeper = keeper.clone();
        let schedule = schedule.clone();
        let report = report.clone();
        shutdown.spawn_until_triggered(async move { schedule::keep_saved(&keeper, &key, schedule, report).await });
    }
    if !flags.disable_snapshots {
        shutdown.spawn_until_triggered(async move { schedule::follow(&keeper, schedule, report).await });
    }
    Ok(())
}
