//! `coracle volume`: leads each subcommand to its code.

mod recovery;

use config::joining::AdminOptions;
use config::recover::RecoverOptions;
use config::volumes::{VolumeArguments, VolumeCommand};
use futures::future::LocalBoxFuture;
use volume_api::backup_request::BackupLifetime;

use crate::volume::backups::BackupCatalogue;
use crate::volume::cluster::VolumeCluster;
use crate::volume::versions::VersionList;
use crate::volume::{list, prune, records, requests};
use crate::{admin, recover};

pub fn run(arguments: VolumeArguments) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let VolumeArguments { config, kubeconfig, namespace, command } = arguments;
        let client = admin::connect(&AdminOptions { config, kubeconfig: kubeconfig.clone() }).await?;
        let cluster = VolumeCluster::read(client, namespace).await?;
        match command {
            VolumeCommand::Ls { output } => list::print(&cluster, output).await,
            VolumeCommand::Backup { selection, verify, expire } => {
                let lifetime = if expire { BackupLifetime::ByRetention } else { BackupLifetime::UntilDeleted };
                records::back_up(&cluster, &selection, verify, lifetime).await
            }
            VolumeCommand::Backups { claim, output, place } => {
                let namespace = cluster.chosen_namespace.as_deref();
                VersionList::read(&cluster.client, &place, namespace, claim.as_deref()).await?.print_backups(output)
            }
            VolumeCommand::Restore(options) => {
                let confirmed = RecoverOptions::confirmed(kubeconfig, options.place.clone());
                recovery::run(&cluster, confirmed, recovery::restore(options)?).await
            }
            VolumeCommand::Move { claims, from, to } => {
                requests::move_to(&cluster, &claims, from.as_deref(), &to).await
            }
            VolumeCommand::Promote { claims, machine_is_off, place } => {
                let spec = recovery::promotion(claims, machine_is_off);
                recovery::run(&cluster, RecoverOptions::confirmed(kubeconfig, place), spec).await
            }
            VolumeCommand::Choose { claim, node, place } => {
                let spec = recovery::choice(&cluster, &claim, &node).await?;
                recovery::run(&cluster, RecoverOptions::confirmed(kubeconfig, place), spec).await
            }
            VolumeCommand::Cancel { claim, place } => {
                recover::cancel_operations(RecoverOptions::confirmed(kubeconfig, place), &cluster.key(&claim)).await
            }
            VolumeCommand::Acknowledge { claim } => records::acknowledge(&cluster, &claim).await,
            VolumeCommand::Standby(options) => records::standby(&cluster, &options).await,
            VolumeCommand::Prune { claims, yes } => prune::run(&cluster, &claims, yes).await,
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
