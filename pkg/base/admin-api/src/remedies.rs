//! The remedies for servers and their stores. Each begins with the step that loses least.

use std::net::SocketAddr;

use component_base::manual::ManualPage;

use crate::servers::ServerList;
use crate::store::{StoreReport, StoreStatistics};

pub const NEW_ADDRESSES: &str =
    "If servers have new addresses, run `coracle reconnect ADDRESS...` with them on this server.";
/// These commands write to the cluster, so they need a leader.
pub const LOST_MACHINE: &str = "If it is gone for good, run `coracle machine remove NAME`, which deletes no data. Once it is \
    off, `coracle recover --machine-is-off` starts the pods of its local volumes elsewhere, from their copies or backups; it \
    first shows which writes they would lose.";
pub const BROKEN_DISK: &str = "`dmesg` on NAME shows the errors of the disk. Repair it and mount it again, as a reboot does. \
    Then run `systemctl restart coracle` there. The data stays as it is.";
pub const REJOIN_LOSS: &str = "That loses nothing: it copies the store and the keys from the other servers, sets the old ones aside, and leaves the PVCs alone.";
pub(crate) const START: &str =
    "Start that machine, or run `systemctl restart coracle` on it; `coracle status` there says why it has stopped.";
pub(crate) const READ_LOG: &str = "If this lasts, read the log on NAME: `journalctl --unit=coracle --lines=50`.";

/// It names no command, because a reset beside a working quorum would split the cluster.
pub fn of_lost_quorum() -> String {
    let page = ManualPage("docs/recovery.md");
    format!("Only if you have seen that they are lost for good, follow \"Recover from a lost quorum\" in {page}.")
}

pub(crate) fn of_failed_backup() -> String {
    format!("Remove the cause, then run `coracle backup now`. See {}.", ManualPage("docs/backup.md"))
}

pub(crate) fn of_store_warning() -> String {
    let page = ManualPage("docs/reference/backup.md");
    format!("`coracle store status` has the details. See \"Health of the store\" in {page}.")
}

/// `may_reset` says that no quorum can exist beyond this server's reach, and that its own store is sound.
pub(crate) fn without_leader(may_reset: bool) -> String {
    if may_reset {
        "Start the other servers. If they are off for good, run `coracle server --cluster-reset` here. That loses the \
         changes that only they have received, and it first names the loss of each PVC."
            .to_owned()
    } else {
        format!(
            "Start or repair the servers that are not ready; `coracle status` on each says what it needs. {}",
            of_lost_quorum()
        )
    }
}

/// For the store of a server that reports a problem. The text has NAME for that server.
pub(crate) fn of_store(name: &str, own: &StoreStatistics, group: &ServerList, store: &StoreReport) -> String {
    if let Some(cause) = &own.disk_problem {
        return if cause.contains("No space left") || cause.contains("uota exceeded") {
            "Free space on NAME: `df -h` shows its disks, and `coracle image prune` removes images that it can pull again. \
             The server goes on by itself, and loses nothing."
                .to_owned()
        } else {
            BROKEN_DISK.to_owned()
        };
    }

    if own.problem.as_ref().is_some_and(|problem| problem.starts_with("memory corruption")) {
        "Test the memory of NAME, then run `systemctl restart coracle` there. It reads its store from the disk again."
            .to_owned()
    } else if store.unclear {
        "No majority decides. Run `coracle server remove` with the name of the server whose machine is in doubt, and then \
         `coracle machine rejoin` on it. What differs in its store is lost."
            .to_owned()
    } else if own.problem.is_some() || store.differing.iter().any(|other| other == name) {
        format!("Run `{}` on NAME. {REJOIN_LOSS}", rejoin_command(name, group))
    } else if own.full {
        of_full_store(own.quota_bytes, own.limited_by_memory)
    } else {
        READ_LOG.to_owned()
    }
}

pub fn of_full_store(quota_bytes: u64, is_limited_by_memory: bool) -> String {
    if is_limited_by_memory {
        return "Delete objects that you no longer need, such as old revisions of Helm's releases. Or give the smallest server \
            more memory, and run `systemctl restart coracle` there; pods keep running."
            .to_owned();
    }
    format!(
        "Run `coracle settings set store-quota={}Mi`, if the servers have that much free memory; they restart in turn, and \
         pods keep running. Or delete objects that you no longer need.",
        (quota_bytes * 2).div_ceil(1 << 20)
    )
}

/// The first server of a cluster has no other one in its settings, so the command names one.
fn rejoin_command(name: &str, group: &ServerList) -> String {
    let others = group.members.iter().filter(|member| member.name != name && member.voter && member.reachable);
    let address =
        others.max_by_key(|member| member.leader).and_then(|member| member.address.parse::<SocketAddr>().ok());
    match address {
        Some(address) => {
            format!("coracle machine rejoin --server https://{}", SocketAddr::new(address.ip(), group.api_port))
        }
        None => "coracle machine rejoin".to_owned(),
    }
}
