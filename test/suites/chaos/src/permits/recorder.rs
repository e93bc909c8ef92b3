//! The machine outside the cluster to which all protected pods write, and the judge of their records.

use std::collections::BTreeMap;
use std::net::UdpSocket;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::ensure;
use e2e::hosts::GATEWAY;
use parking_lot::Mutex;

const PORT: u16 = 7000;
/// Pods write twenty records a second.
const FRESH: Duration = Duration::from_secs(1);

/// The records that one pod wrote without a record of another between them.
struct Turn {
    uid: String,
    first: Instant,
    last: Instant,
}

/// The turns in each role, which only one pod may have at a time.
#[derive(Default)]
pub struct Records {
    roles: BTreeMap<String, Vec<Turn>>,
}

impl Records {
    fn add(&mut self, role: &str, uid: &str, now: Instant) {
        let turns = self.roles.entry(role.to_owned()).or_default();
        match turns.last_mut() {
            Some(turn) if turn.uid == uid => turn.last = now,
            _ => turns.push(Turn { uid: uid.to_owned(), first: now, last: now }),
        }
    }

    /// Fails if a record of an old pod follows the first of its successor.
    pub fn judge(&self) -> anyhow::Result<()> {
        for (role, turns) in &self.roles {
            for (index, turn) in turns.iter().enumerate() {
                let has_returned = turns[..index].iter().any(|earlier| earlier.uid == turn.uid);
                ensure!(
                    !has_returned,
                    "{role} ran twice: {} wrote after its successor {}",
                    turn.uid,
                    turns[index - 1].uid
                );
            }
        }
        Ok(())
    }

    /// The number of roles in which a pod writes now.
    pub fn active(&self) -> usize {
        self.roles.values().filter_map(|turns| turns.last()).filter(|turn| turn.last.elapsed() < FRESH).count()
    }

    /// The time between the last record of each old pod and the first of its successor.
    pub fn gaps(&self) -> Vec<Duration> {
        self.roles.values().flat_map(|turns| turns.windows(2)).map(|pair| pair[1].first - pair[0].last).collect()
    }
}

pub fn address() -> String {
    format!("{GATEWAY}:{PORT}")
}

/// Collects datagrams of the form `ROLE UID` until the process ends.
pub fn start() -> anyhow::Result<Arc<Mutex<Records>>> {
    let socket = UdpSocket::bind(address())?;
    let records = Arc::new(Mutex::new(Records::default()));
    let shared = records.clone();
    std::thread::spawn(move || {
        let mut buffer = [0; 256];
        while let Ok(length) = socket.recv(&mut buffer) {
            if let Some((role, uid)) = String::from_utf8_lossy(&buffer[..length]).split_once(' ') {
                shared.lock().add(role, uid, Instant::now());
            }
        }
    });
    Ok(records)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_after_the_successors_first_is_a_violation() {
        let mut records = Records::default();
        for (role, uid) in [("db", "old"), ("other", "x"), ("db", "old"), ("db", "new"), ("other", "x")] {
            records.add(role, uid, Instant::now());
        }
        assert!(records.judge().is_ok());
        records.add("db", "old", Instant::now());
        assert_eq!(records.judge().unwrap_err().to_string(), "db ran twice: old wrote after its successor new");
    }
}
