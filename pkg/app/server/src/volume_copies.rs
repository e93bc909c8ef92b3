//! Connects the controller of local volumes' copies with the nodes and with the place of the backups.

use std::sync::Arc;

use anyhow::ensure;
use backup::keeper::snapshot_directory;
use config::ServerOptions;
use controller::{BackupSchedule, VolumeCopySettings};
use volume_relay::{BackupPlace, VolumeRelay};

use crate::context::ServerContext;

pub fn check(options: &ServerOptions) -> anyhow::Result<()> {
    ensure!(
        !options.volumes.volume_backups || !options.disable_controller_manager || options.disable_apiserver,
        "--volume-backups needs the controllers of the servers; remove --disable-controller-manager"
    );
    Ok(())
}

pub fn settings(context: &ServerContext) -> anyhow::Result<VolumeCopySettings> {
    let options = &context.options;
    let roots = context.pki.roots(pki::CaRole::Server);
    let tls = pki::tls::client_config(roots, Some(context.certificates.kubelet_client()))?;
    let bucket = options.offsite.open()?;
    let snapshots = &options.snapshots;
    let retention =
        options.offsite.etcd_s3_retention.filter(|_| bucket.is_some()).unwrap_or(snapshots.snapshot_retention);
    let cron = Some(snapshots.snapshot_schedule_cron.clone()).filter(|_| !snapshots.disable_snapshots);
    let schedule = BackupSchedule { next_time: Arc::new(move |time| cron.as_ref()?.next(time)), retention };
    let directory = snapshot_directory(&options.common.data_dir, snapshots.snapshot_dir.as_deref());
    let relay = VolumeRelay::new(tls, BackupPlace::new(bucket.map(Into::into), directory), options.volumes.limits());
    Ok(VolumeCopySettings { transport: Arc::new(relay), backups: options.volumes.volume_backups.then_some(schedule) })
}
