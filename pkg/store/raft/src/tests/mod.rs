//! Tests of the crate's guarantees, on a disk that loses unsynced data.

mod cluster;
mod crash;
mod damage;
mod disk_full;
mod disk_stuck;
mod dropped_calls;
mod erase;
mod failover;
mod follower;
mod forwarding;
mod group;
mod install;
mod integrity;
mod late_replies;
mod leadership;
mod left_open;
mod log;
mod members;
mod moves;
mod net;
mod offline;
mod older_disks;
mod packet_loss;
mod promises;
mod reads;
mod releases;
mod sim_disk;
mod snapshots;
mod stopping;
mod suite;
mod verify;

use std::sync::Arc;

use bytes::Bytes;
use mvcc::{Event, Operation, Precondition, Transaction, TransactionOutcome};

use crate::{Config, Node, ProposeError};

/// Shows the log before a failure with RUST_LOG=info.
fn show_logs() {
    let _ = tracing_subscriber::fmt().with_env_filter(tracing_subscriber::EnvFilter::from_default_env()).try_init();
}

/// Small files, so that a short test uses many.
fn small_config() -> Config {
    let mut config = Config::new("sim");
    config.segment_bytes = 8 << 10;
    config.checkpoint_bytes = 6 << 10;
    config.entries_kept = 5;
    config
}

pub(crate) fn create(key: &str, size: usize) -> Transaction {
    let key = Bytes::copy_from_slice(key.as_bytes());
    Transaction { preconditions: vec![Precondition::Absent { key: key.clone() }], operations: vec![put(key, size)] }
}

fn put(key: Bytes, size: usize) -> Operation {
    Operation::Put { key, body: Bytes::from(vec![b'x'; size]), stamp_at: 0, attributes: Bytes::new() }
}

/// Proposes a transaction and expects one change.
async fn change(node: &Node, transaction: &Transaction) -> Result<Arc<Event>, ProposeError> {
    match node.propose(transaction).await? {
        TransactionOutcome::Committed(events) => Ok(events.into_iter().next().expect("one event")),
        other => panic!("{other:?}"),
    }
}
