//! `coracle volume`: writes requests into the records of local volumes, and follows them. The controller does the work, and
//! goes on if the command is interrupted.

mod backups;
mod cluster;
mod follow;
pub(crate) mod list;
mod new_claim;
mod requests;
mod restore;

use config::joining::AdminOptions;
use config::volumes::{VolumeArguments, VolumeCommand};
use futures::future::LocalBoxFuture;

use self::backups::BackupCatalogue;
use self::cluster::VolumeCluster;
use crate::admin;

pub fn run(arguments: VolumeArguments) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let VolumeArguments { config, kubeconfig, namespace, command } = arguments;
        let client = admin::connect(&AdminOptions { config, kubeconfig }).await?;
        let cluster = VolumeCluster::read(client, namespace).await?;
        match command {
            VolumeCommand::Ls { output } => list::print(&cluster, output),
            VolumeCommand::Backup(selection) => requests::back_up(&cluster, &selection).await,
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
            VolumeCommand::Acknowledge { claim } => requests::acknowledge(&cluster, &claim).await,
            VolumeCommand::Unlock { recovery_key, place } => {
                BackupCatalogue::open(&cluster, &place).await?.unlock(&cluster, &recovery_key).await
            }
            VolumeCommand::Password { volume, place } => {
                BackupCatalogue::open(&cluster, &place).await?.print_password(&volume)
            }
            VolumeCommand::DeleteBackups { volume, place } => {
                BackupCatalogue::open(&cluster, &place).await?.delete(&cluster, &volume).await
            }
        }
    })
}
