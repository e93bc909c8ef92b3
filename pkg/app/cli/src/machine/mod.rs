//! `coracle machine`: removes and replaces the machines of a cluster, and lets this one join again.

pub(crate) mod drain;
mod export;
pub(crate) mod local_data;
mod rejoin;
pub(crate) mod removal;
mod sole_data;

use anyhow::ensure;
use component_base::clock::{Clock as _, SystemClock};
use config::joining::AdminOptions;
use config::machine::{MachineCommand, RemovalAnswers, RemovalOptions};
use futures::future::LocalBoxFuture;

use self::removal::MachineRemoval;
use crate::admin;
use crate::local_service::LocalService;

pub fn run(command: MachineCommand) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        match command {
            MachineCommand::Remove { name, removal } => remove(&name, None, &removal).await,
            MachineCommand::Replace { old, new, removal } => remove(&old, Some(&new), &removal).await,
            MachineCommand::Export => export::run(),
            MachineCommand::Rejoin(options) => rejoin::run(&options).await,
            MachineCommand::Data { directory: Some(directory), output } => local_data::print(&directory, output),
            MachineCommand::Data { directory: None, output } => {
                local_data::print(&LocalService::only(None)?.data_dir(), output)
            }
            MachineCommand::SetAside { directory } => {
                if membership::ServerDirectory::of(&directory).has_files() {
                    println!("{}", backup::restore::set_aside(&directory, SystemClock.wall().as_secs())?);
                }
                Ok(())
            }
        }
    })
}

async fn remove(name: &str, successor: Option<&str>, options: &RemovalOptions) -> anyhow::Result<()> {
    let client = admin::connect(&options.admin).await?;
    let removal = MachineRemoval { successor, ..MachineRemoval::new(client, name, options.answers) };
    ensure!(removal.run().await?, "nothing was changed: confirm the removal, or give --yes");
    Ok(())
}

/// `coracle server remove`: takes a server out of the store's members, and leaves its Node.
pub fn remove_server<'a>(admin: &'a AdminOptions, name: &'a str, yes: bool) -> LocalBoxFuture<'a, anyhow::Result<()>> {
    Box::pin(async move {
        let answers = RemovalAnswers { yes: yes || !crate::question::is_at_terminal(), keep_data: false };
        MachineRemoval::new(admin::connect(admin).await?, name, answers).remove_only_server().await?;
        println!("server {name:?} removed; run `coracle kubectl delete node {name}` if its node is gone too");
        Ok(())
    })
}
