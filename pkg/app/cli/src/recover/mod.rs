//! `coracle recover`: turns the flags into a request for the crate `recovery`, prints its plan, and asks.

mod cluster;
mod give_up;
mod report;
mod request;
mod running;
mod service;

use anyhow::{Context as _, bail, ensure};
use backup::rehearsal;
use config::recover::RecoverOptions;
use futures::future::LocalBoxFuture;
use recovery::effects::journal::RecoveryJournal;

pub use self::report::TerminalObserver;
pub(crate) use self::report::print_promises;
use self::request::RecoveryRequest;

pub fn run(options: RecoverOptions) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let request = RecoveryRequest::open(options)?;
        let options = &request.options;
        let running = request.connect().await;
        if running.as_ref().is_err_and(is_permission_denied) {
            bail!("permission denied: run this command as root, for example with sudo");
        }
        if let Some((name, others)) = request.applications.split_first() {
            let running = running.with_context(|| format!("{name} needs a running cluster"))?;
            return running::application(&request, &running, name, others).await;
        }
        if let Some(name) = &options.namespace {
            let running = running.context("--namespace needs a running cluster")?;
            if request.gives_up() {
                return give_up::in_namespace(&request, &running, name).await;
            }
            return running::namespace(&request, &running, name).await;
        }
        if request.gives_up() {
            return give_up::of_cluster(&request);
        }

        if options.rehearsal {
            ensure!(
                running.as_ref().map_or(true, |running| running.servers.rehearsal)
                    && service::is_spare(request.data_dir())?,
                "--rehearsal needs a spare machine, but this one belongs to a cluster"
            );
        }
        if let Some(journal) = RecoveryJournal::unfinished(request.data_dir(), &request.goal())? {
            return cluster::resume(&request, journal).await;
        }

        let names_a_state = request.time().is_some() || options.source.file.is_some() || options.source.line.is_some();
        match running {
            Ok(running) if !names_a_state => running::fill(&request, &running).await,
            Ok(running) if request.chooses(running.id) => running::keep(&request, &running).await,
            Err(error) if !names_a_state && options.source.to.is_none() && !service::is_blank(request.data_dir()) => {
                ensure!(
                    request.servers().await.is_err(),
                    "{error:#}; `coracle status` says why. If most servers are lost for good, run `coracle server --cluster-reset`"
                );
                bail!("{error:#}. Start the server, or give --to latest to replace its data with the newest backup")
            }
            _ if !options.rehearsal && rehearsal::is_marked(request.data_dir()) => {
                bail!("this machine has the data of a rehearsal; give --rehearsal, or recover on a blank machine")
            }
            running => cluster::restore(&request, running.ok()).await,
        }
    })
}

/// Such a user cannot tell whether the server runs, and must not be advised to replace its data.
fn is_permission_denied(error: &anyhow::Error) -> bool {
    let is_denied = |cause: &std::io::Error| cause.kind() == std::io::ErrorKind::PermissionDenied;
    error
        .chain()
        .any(|cause| cause.downcast_ref().is_some_and(is_denied) || cause.to_string().contains("Permission denied"))
}
