//! A process dies while it writes the checkpoint, but the machine keeps running. The next process builds on what it
//! reads, which may exist only in the page cache. Then the power is lost.

use std::sync::Arc;
use std::time::Instant;

use mvcc::Store;

use super::create;
use super::damage::{meta, start};
use super::sim_disk::{Random, SimDisk};
use crate::checkpoint::{Changes, CheckpointError, LoadedCheckpoint};
use crate::disk::Disk;

/// Adds records to the existing ones, like a process that has just started. Tries twice for each.
fn add(disk: &Arc<SimDisk>, name: &str) -> Result<Arc<Store>, CheckpointError> {
    let checkpoint = LoadedCheckpoint::open(disk.clone())?;
    let found = checkpoint.load()?;
    let store = Store::new(mvcc::HistoryLimits::default());
    store.restore(found.meta.revision, found.records);
    for place in [90, 10, 150, 50] {
        let key = format!("/k/{place:05}/{name}");
        store.apply(&create(&key, 300), Instant::now());
        let changes = Changes::from([(key.clone().into(), store.get(key.as_bytes()))]);
        let write = || checkpoint.write(&meta(&store), &changes, &store.snapshot());
        write().or_else(|_| write())?;
    }
    Ok(store)
}

#[test]
fn nothing_is_built_on_what_a_failed_sync_left() {
    let mut random = Random(0x0c0a_c1e5);
    eprintln!("seed {:#x}", random.0);
    // Fails each operation of the first process in turn, until there are no more.
    for point in 1.. {
        let disk = SimDisk::new();
        disk.fail_at(point);
        disk.crash_at(point + 1 + random.below(20));
        // The result does not matter.
        let _ = add(&disk, "first");
        if disk.operations() < point {
            assert!(point > 20, "{point}");
            return;
        }
        for _ in 0..3 {
            let disk = disk.after_kill();
            // A start does this before it reads anything.
            disk.sync().unwrap();
            disk.crash_at(1 + random.below(60));
            let added = add(&disk, "second").map(|store| store.snapshot().digest());
            let found = start(&disk.after_crash(&mut random));
            let found = found.unwrap_or_else(|error| panic!("after operation {point}: {error}"));
            assert!(added.is_err() || added.ok() == Some(found.0), "after operation {point}");
        }
    }
}
