//! Informers that start from their copy on disk.

use std::path::Path;
use std::time::Duration;

use client::{Informer, Informers, WatchScope};
use component_base::Shutdown;
use k8s_openapi::api::core::v1::ConfigMap;

use crate::fake::{Script, Step, describe, event, list, map};

fn start(directory: &Path, steps: Vec<Step>, shutdown: &Shutdown) -> Informer<ConfigMap> {
    Informers::new(Script::new(steps).client(), shutdown.clone()).saved_in(directory).get(WatchScope::all())
}

/// Runs an informer for a minute and returns the changes that it saw.
async fn changes(directory: &Path, steps: Vec<Step>) -> Vec<String> {
    let shutdown = Shutdown::new();
    let (sender, seen) = std::sync::mpsc::channel();
    let _handler = start(directory, steps, &shutdown).handle(move |change| sender.send(describe(change)).unwrap());
    tokio::time::sleep(Duration::from_secs(60)).await;
    shutdown.trigger();
    seen.try_iter().collect()
}

#[tokio::test(start_paused = true)]
async fn the_copy_stands_in_until_a_server_answers() {
    let directory = tempfile::tempdir().unwrap();
    let events = vec![event("DELETED", map("a", 6)), event("MODIFIED", map("b", 7))];
    changes(directory.path(), vec![list(5, &[map("a", 3), map("b", 4)]), Step::Open(events)]).await;
    assert_eq!(changes(directory.path(), Vec::new()).await, ["+b@7"], "the server hangs");
    let late = std::iter::repeat_with(|| Step::Refused).take(8).chain([list(9, &[map("c", 9)])]).collect();
    assert_eq!(changes(directory.path(), late).await, ["+b@7", "+c@9", "-b@7"]);
    assert_eq!(changes(directory.path(), vec![list(10, &[map("d", 10)])]).await, ["+d@10"], "the server is prompt");
}

#[tokio::test(start_paused = true)]
async fn a_missing_copy_is_not_an_empty_list() {
    let directory = tempfile::tempdir().unwrap();
    let informer = start(directory.path(), Vec::new(), &Shutdown::new());
    assert!(tokio::time::timeout(Duration::from_secs(60), informer.synced()).await.is_err());
}
