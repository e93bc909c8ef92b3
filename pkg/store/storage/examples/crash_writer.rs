//! Creates objects and prints each key and revision once acknowledged, until it is killed. Used by the kill test.
#![allow(clippy::disallowed_methods)]

use std::io::Write;

use serde_json::json;
use storage::{Config, NewObject, SelectorAttributes, Storage};

#[tokio::main]
async fn main() {
    let mut arguments = std::env::args().skip(1);
    let directory = arguments.next().expect("a data directory");
    let life = arguments.next().expect("a name for this run");
    let mut config = Config::new(directory);
    // Small, so that even a short run writes checkpoints.
    config.checkpoint_bytes = 256 << 10;
    let store = Storage::open(config).await.expect("a store");
    println!("open {}", store.revision());
    let callers: Vec<_> = (0..16)
        .map(|caller| {
            let store = store.clone();
            let life = life.clone();
            tokio::spawn(async move {
                for number in 0..u64::MAX {
                    let name = format!("{life}-{caller}-{number}");
                    let tree = json!({"metadata": {"name": name}, "data": "x".repeat(300)});
                    let key = format!("/registry/core/pods/default/{name}");
                    let object = NewObject::encode(&tree, SelectorAttributes::default());
                    let created = store.create(&key, object).await.expect("a create");
                    // A single write, so that a line is either complete or missing.
                    let line = format!("{key} {}\n", created.revision());
                    let _ = std::io::stdout().lock().write_all(line.as_bytes());
                }
            })
        })
        .collect();
    futures::future::join_all(callers).await;
}
