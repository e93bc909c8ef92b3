//! The dangerous commands. The administrator stops the service first, and repeats a command that was killed.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, bail};
use simulated_kernel::Trap;
use tokio::time::sleep;

use crate::cluster::{Cluster, CommandEnd};
use crate::disks;
use crate::history::Happening;
use crate::host::{Host, TOKEN, VIP, url_of};
use crate::plan::Form;

/// After a power cut, the service runs for so long before the administrator is back.
const ABSENCE: Duration = Duration::from_secs(4);
const SAVE_AGAIN_AFTER: Duration = Duration::from_secs(2);

/// How a server becomes the only one.
#[derive(Clone, Copy)]
pub enum Takeover<'a> {
    Reset,
    Restore { snapshot: &'a str, in_snapshot: &'a BTreeSet<usize> },
}

/// Returns the file, and the entries of the ledger that it must have. After a warning, the administrator saves another.
pub async fn save_snapshot(cluster: &Cluster, server: &Host) -> Result<(String, BTreeSet<usize>)> {
    loop {
        let owed = cluster.ledger.owed();
        let (_, output) = cluster.coracle(server, "snapshot save").await?;
        let saved = output.lines().find_map(|line| line.split_once(" saved: "));
        if let Some((file, _)) = saved.filter(|_| !output.contains("may lack the newest changes")) {
            return Ok((file.to_owned(), owed));
        }
        sleep(SAVE_AGAIN_AFTER).await;
    }
}

/// Switches the other servers off, as the manual demands, and leaves them so.
pub async fn take_over(cluster: &Cluster, server: &Host, how: Takeover<'_>, trap: Option<Trap>) -> Result<()> {
    cluster.history.add("admin", Happening::Forked);
    server.votes.set(true);
    for other in cluster.others(server) {
        cluster.change(other, |hardware| hardware.is_off = true)?;
        other.is_dropped.set(!other.is_blank.get());
        if cluster.form == Form::TwoMachines {
            other.votes.set(false);
            // A reinstalled machine gets the file of the second one. Any other keeps its own until it joins again.
            if other.is_blank.get() {
                configure_as_second(other);
            }
        }
    }

    server.stop_service().await?;
    cluster.set_trap(server, trap)?;
    loop {
        let (words, kept) = match how {
            Takeover::Reset => ("server --cluster-reset".to_owned(), disks::entries_on(&server.disk())?),
            Takeover::Restore { snapshot, in_snapshot } => {
                (format!("snapshot restore {snapshot}"), in_snapshot.clone())
            }
        };
        cluster.ledger.release_all_but(&kept);
        cluster.history.add(&server.name, Happening::DataReplaced);
        match cluster.coracle(server, &words).await? {
            (CommandEnd::Killed, _) => return_after_kill(server, trap).await?,
            (CommandEnd::Failed, output) if !output.contains("the cluster has been reset") => {
                bail!("`{words}` fails: {output}")
            }
            _ => break,
        }
    }
    server.start_service();
    Ok(())
}

/// Returns whether the command has agreed. It must refuse if the others cannot do without this server.
pub async fn rejoin(cluster: &Cluster, server: &Host, through: &Host, trap: Option<Trap>) -> Result<bool> {
    // The command sees the servers of all machines, so it needs the directory.
    let (url, disk) = (url_of(through.id.address()), server.disk());
    let words = format!("machine rejoin --yes --server {url} --token {TOKEN} --data-dir {}", disk.display());
    server.stop_service().await?;
    cluster.set_trap(server, trap)?;
    let end = loop {
        match cluster.coracle(server, &words).await?.0 {
            CommandEnd::Killed => return_after_kill(server, trap).await?,
            end => break end,
        }
    };

    if end == CommandEnd::Succeeded {
        server.is_dropped.set(false);
        cluster.history.add(&server.name, Happening::DataReplaced);
        if !server.votes.get() {
            configure_as_second(server);
        }
    }
    server.start_service();
    Ok(end == CommandEnd::Succeeded)
}

fn configure_as_second(server: &Host) {
    server.joins.set(Some(VIP));
    server.joins_without_vote.set(true);
}

/// A machine that boots starts its service, on whatever the command has left.
async fn return_after_kill(server: &Host, trap: Option<Trap>) -> Result<()> {
    if trap.is_some_and(|trap| trap.cuts_power) {
        server.start_service();
        sleep(ABSENCE).await;
        server.stop_service().await?;
    }
    Ok(())
}
