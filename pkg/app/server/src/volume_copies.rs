//! Connects the controller of local volumes' copies with the nodes and with the place of the backups.

use std::sync::Arc;

use anyhow::ensure;
use backup::directory::snapshot_directory;
use client::Client;
use config::ServerOptions;
use controller::{BackupSchedule, VolumeCopySettings};
use futures::FutureExt as _;
use volume_api::job::JobTransport;
use volume_api::retention::Retention;
use volume_relay::{BackupPlace, RelayHost as _, VolumeRelay};

use crate::backup_address::BucketLocator;
use crate::backup_home::BackupHome;
use crate::context::ServerContext;
use crate::first_backups::SnapshotAfterFirstBackup;
use crate::snapshots::SnapshotApi;

pub fn check(options: &ServerOptions) -> anyhow::Result<()> {
    ensure!(
        !options.volumes.volume_backups || !options.disable_controller_manager || options.disable_apiserver,
        "--volume-backups needs the controllers of the servers; remove --disable-controller-manager"
    );
    Ok(())
}

fn retention(options: &ServerOptions, has_bucket: bool) -> Retention {
    let snapshots = &options.snapshots;
    match options.offsite.etcd_s3_retention {
        Some(count) if has_bucket => Retention::of_count(count),
        _ if options.has_snapshot_retention() => Retention::of_count(snapshots.snapshot_retention),
        _ => Retention::Thinned,
    }
}

/// Changes with the bucket and the recovery keys. The servers' directories may differ, and count as one.
fn destination(options: &ServerOptions, place: &BackupPlace) -> String {
    let BackupPlace::Bucket(folder) = place else { return BackupPlace::DIRECTORY.to_owned() };
    let text = format!("{} {} {}", options.offsite.bucket.etcd_s3_endpoint, folder.location(""), folder.fingerprint());
    format!("{:08x}", component_base::hash::fnv32a(text.as_bytes()))
}

pub fn settings(
    context: &ServerContext,
    server: &apiserver::Server,
    api: &SnapshotApi,
    admin: &Client,
) -> anyhow::Result<VolumeCopySettings> {
    let options = &context.current_options();
    // A server that lacks the disk keeps the plain target. It must not fall back to its own directory.
    let bucket = options.offsite.open()?;
    let bucket = bucket.clone().and_then(|it| it.on_server(&context.node_name, &options.common.data_dir)).or(bucket);
    let snapshots = &options.snapshots;
    let cron = (!snapshots.disable_snapshots).then(|| snapshots.snapshot_schedule_cron.clone());
    let next_time = Arc::new(move |time| cron.as_ref()?.next(time));
    let retention = retention(options, bucket.is_some());

    let makes_backups = options.volumes.volume_backups;
    let home =
        BackupHome { server: context.node_name.clone(), keeper: api.0.clone(), admin: admin.clone(), makes_backups };
    let cluster = home.timeline().id;
    let directory = snapshot_directory(&options.common.data_dir, snapshots.snapshot_dir.as_deref());
    let place = BackupPlace::new(bucket.map(Into::into), directory);
    let holds_bucket = BucketLocator::new(context, admin)
        .map(Arc::new)
        .map(|locator| Arc::new(move |volume| locator.clone().is_in(volume).boxed()) as _);
    let schedule = BackupSchedule { next_time, retention, destination: destination(options, &place), holds_bucket };

    let dial = crate::kubelet_routes::dial_by_name(server.config());
    let relay = Arc::new(VolumeRelay::new(dial, place, options.volumes.limits(), Arc::new(home)));
    let mut transport: Arc<dyn JobTransport> = relay.clone();
    if !options.offsite.log_archive {
        transport = Arc::new(SnapshotAfterFirstBackup::new(transport, api.clone()));
    }
    Ok(VolumeCopySettings {
        cluster,
        transport,
        upkeep: relay.clone(),
        reader: relay,
        placement: Arc::new(availability::SchedulerPlacement::new(admin.clone())),
        backups: makes_backups.then_some(schedule),
    })
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, FromArgMatches as _};

    use super::*;

    #[test]
    fn backups_thin_out_unless_the_user_has_set_a_retention() {
        for (flag, has_bucket, expected) in [
            ("--volume-backups", true, Retention::Thinned),
            ("--snapshot-retention=5", true, Retention::Newest(5)),
            ("--etcd-s3-retention=0", true, Retention::All),
            ("--etcd-s3-retention=0", false, Retention::Thinned),
        ] {
            let matches = ServerOptions::augment_args(clap::Command::new("server")).get_matches_from(["server", flag]);
            assert_eq!(retention(&ServerOptions::from_arg_matches(&matches).unwrap(), has_bucket), expected, "{flag}");
        }
    }
}
