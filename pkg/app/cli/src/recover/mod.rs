//! `coracle recover`: turns the flags into a request for the crate `recovery`, prints its plan, and asks.

mod cluster;
mod give_up;
mod lost_servers;
mod report;
mod request;
mod running;
mod service;

use anyhow::{Context as _, bail, ensure};
use backup::rehearsal;
use client::ObjectKey;
use config::recover::RecoverOptions;
use futures::future::LocalBoxFuture;
use recovery::effects::journal::RecoveryJournal;
use recovery::plan::objects::{NAMESPACE, ObjectName};
use recovery::{GiveUp, RunningCluster};
use volume_api::volume_operation::VolumeOperation;

pub(crate) use self::lost_servers::PVCS_WAIT;
use self::request::RecoveryRequest;

/// `names_a_store` is that of [`config::config_file::ExpandedCommandLine`].
pub fn run(options: RecoverOptions, names_a_store: bool) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let (request, running) = RecoveryRequest::open(options).await?;
        let options = &request.options;
        if running.as_ref().is_err_and(is_permission_denied) {
            bail!("permission denied: run this command as root, for example with sudo");
        }
        if let Some(name) = request.applications.first() {
            let running = running.with_context(|| format!("{name} needs a running cluster"))?;
            return running::in_namespace(&request, &running, request.applications.clone()).await;
        }
        if let Some(name) = &options.namespace {
            let running = running.context("--namespace needs a running cluster")?;
            if request.gives_up() {
                return give_up::in_namespace(&request, &running, name).await;
            }
            return running::in_namespace(&request, &running, vec![ObjectName::new("", NAMESPACE, name)]).await;
        }
        if request.gives_up() {
            return give_up::of_cluster(&request);
        }
        in_cluster(&request, running, names_a_store).await
    })
}

/// Takes operations that another command has put together through the same plan, checks and ending.
pub(crate) async fn run_operations(options: RecoverOptions, wanted: Vec<VolumeOperation>) -> anyhow::Result<()> {
    let (request, running) = RecoveryRequest::open(options).await?;
    running::operations(&request, &running?, &wanted).await
}

/// Rolls back the running operations of one PVC, as `--version current` does for a namespace.
pub(crate) async fn cancel_operations(options: RecoverOptions, claim: &ObjectKey) -> anyhow::Result<()> {
    let (request, running) = RecoveryRequest::open(options).await?;
    let running = running?;
    let plan = GiveUp::of(&request.context, &running, &claim.namespace).await?.for_claim(&claim.name);
    ensure!(plan.has_work(), "no move, restore or promotion of {claim} is under way");
    Ok(plan.run(&request.context, &running).await?)
}

/// Replaces the store of a stopped server after the checks of a recovery, and leaves the rest to the user.
pub(crate) async fn restore_stopped(options: RecoverOptions) -> anyhow::Result<()> {
    cluster::restore_stopped(&RecoveryRequest::of(options, Vec::new(), None)?).await
}

/// Gives the PVCs of the `lost` servers their data, after a reset.
pub(crate) async fn recover_lost_servers(options: RecoverOptions, lost: &[String]) -> anyhow::Result<()> {
    let (request, running) = RecoveryRequest::open(options).await?;
    lost_servers::recover_claims(&request, running?, lost).await
}

/// The store is replaced only if the argument names its successor.
async fn in_cluster(
    request: &RecoveryRequest,
    running: anyhow::Result<RunningCluster>,
    names_a_store: bool,
) -> anyhow::Result<()> {
    let options = &request.options;
    if options.rehearsal {
        ensure!(
            running.as_ref().map_or(true, |running| running.servers.rehearsal)
                && service::is_spare(request.data_dir())?,
            "--rehearsal needs a spare machine, but this one belongs to a cluster"
        );
    }
    if let Some(journal) = RecoveryJournal::unfinished(request.data_dir(), &request.goal())? {
        return cluster::resume(request, running.ok(), journal).await;
    }

    let names_a_state = request.time().is_some() || options.source.file.is_some() || options.source.line.is_some();
    let is_blank = service::is_blank(request.data_dir());
    match running {
        Ok(running) if !names_a_state => running::fill(request, &running).await,
        Ok(running) if request.chooses(running.id) => running::keep(request, &running).await,
        Ok(_) if !names_a_store && options.source.file.is_none() => bail!(
            "this would take all objects of the cluster back. For that, give the recovery file or the directory of the \
             backups as the argument: `{}`. For one namespace, give -n",
            request.whole_cluster_command()
        ),
        Err(error) if !is_blank && request.servers().await.is_ok() && !names_a_state && options.source.to.is_none() => {
            bail!(
                "{error:#}; `coracle status` says why. If most servers are lost for good, run `coracle server --cluster-reset`"
            )
        }
        Err(error) if !is_blank && !names_a_state && options.source.to.is_none() => bail!(
            "{error:#}. Start the server, or replace its data with the newest backup: `{} --to latest`",
            request.whole_cluster_command()
        ),
        Err(error) if !names_a_store && options.source.file.is_none() => bail!(
            "{error:#}. To restore a whole cluster on this machine, give the recovery file or the directory of the \
             backups as the argument: `{}`",
            request.whole_cluster_command()
        ),
        _ if !options.rehearsal && rehearsal::is_marked(request.data_dir()) => {
            bail!("this machine has the data of a rehearsal; give --rehearsal, or recover on a blank machine")
        }
        running => cluster::restore(request, running.ok()).await,
    }
}

/// Such a user cannot tell whether the server runs, and must not be advised to replace its data.
fn is_permission_denied(error: &anyhow::Error) -> bool {
    let is_denied = |cause: &std::io::Error| cause.kind() == std::io::ErrorKind::PermissionDenied;
    error
        .chain()
        .any(|cause| cause.downcast_ref().is_some_and(is_denied) || cause.to_string().contains("Permission denied"))
}
