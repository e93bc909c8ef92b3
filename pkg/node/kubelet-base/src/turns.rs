//! Locks by name, for operations that must not run concurrently.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

/// Holds the lock until dropped.
pub type Turn = OwnedMutexGuard<()>;

#[derive(Default)]
pub struct KeyedMutex(Mutex<HashMap<String, Arc<tokio::sync::Mutex<()>>>>);

impl KeyedMutex {
    pub async fn of(&self, what: &str) -> Turn {
        let turn = {
            let mut all = self.0.lock();
            all.retain(|_, turn| Arc::strong_count(turn) > 1);
            all.entry(what.to_owned()).or_default().clone()
        };
        turn.lock_owned().await
    }
}
