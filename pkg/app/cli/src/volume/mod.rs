//! `coracle volume`: creates VolumeOperations and follows them, and compares the volumes with the nodes' disks. The controller
//! does the work, and goes on if the command is interrupted.

pub(crate) mod backups;
pub(crate) mod cluster;
#[cfg(test)]
pub(crate) mod example;
mod follow;
pub(crate) mod list;
pub(crate) mod operations;
mod progress;
pub(crate) mod prune;
pub(crate) mod records;
pub(crate) mod requests;
mod restore;
mod row;
pub(crate) mod versions;

use config::joining::AdminOptions;
use config::volumes::{VolumeArguments, VolumeCommand};
use futures::future::LocalBoxFuture;
use volume_api::backup_request::BackupLifetime;

use self::backups::BackupCatalogue;
use self::cluster::VolumeCluster;
use crate::admin;

pub fn run(arguments: VolumeArguments) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let VolumeArguments { config, kubeconfig, namespace, command } = arguments;
        let client = admin::connect(&AdminOptions { config, kubeconfig }).await?;
        let cluster = VolumeCluster::read(client, namespace).await?;
        match command {
            VolumeCommand::Ls { output } => list::print(&cluster, output).await,
            VolumeCommand::Backup { selection, verify, expire } => {
                let lifetime = if expire { BackupLifetime::ByRetention } else { BackupLifetime::UntilDeleted };
                records::back_up(&cluster, &selection, verify, lifetime).await
            }
            VolumeCommand::Backups { claim, output, place } => {
                BackupCatalogue::open(&cluster, &place).await?.print(&cluster, claim.as_deref(), output).await
            }
            VolumeCommand::Restore(options) => restore::run(&cluster, &options).await,
            VolumeCommand::Move { claims, from, to } => {
                requests::move_to(&cluster, &claims, from.as_deref(), &to).await
            }
            VolumeCommand::Promote { claims, machine_is_off } => {
                requests::promote(&cluster, &claims, machine_is_off).await
            }
            VolumeCommand::Cancel { claim } => requests::cancel(&cluster, &claim).await,
            VolumeCommand::Acknowledge { claim } => records::acknowledge(&cluster, &claim).await,
            VolumeCommand::Choose { claim, node } => requests::choose(&cluster, &claim, &node).await,
            VolumeCommand::Standby(options) => records::standby(&cluster, &options).await,
            VolumeCommand::Prune { claims, yes } => prune::run(&cluster, &claims, yes).await,
            VolumeCommand::Unlock { recovery_key, place } => {
                BackupCatalogue::open(&cluster, &place).await?.unlock(&cluster, &recovery_key).await
            }
            VolumeCommand::Password { volume, place } => {
                BackupCatalogue::open(&cluster, &place).await?.print_password(&volume)
            }
            VolumeCommand::DeleteBackups { volume, id, place } => {
                BackupCatalogue::open(&cluster, &place).await?.delete(&cluster, &volume, id.as_deref()).await
            }
        }
    })
}
