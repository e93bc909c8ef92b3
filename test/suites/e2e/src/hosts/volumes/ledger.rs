//! A client outside the cluster that notes each write that an application has acknowledged.

use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context as _, ensure};
use k8s_openapi::jiff::Timestamp;

use crate::hosts::GATEWAY;
use crate::kubectl::eventually;

/// Applications send it a line with the number of each write.
pub struct Ledger {
    /// For `nc`.
    pub address: String,
    writes: Arc<Mutex<Vec<(Timestamp, u64)>>>,
}

impl Ledger {
    /// Its threads end with the scenario's process.
    pub fn start() -> anyhow::Result<Self> {
        let listener = TcpListener::bind((GATEWAY, 0))?;
        let ledger = Self { address: format!("{GATEWAY} {}", listener.local_addr()?.port()), writes: Arc::default() };
        let writes = ledger.writes.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let writes = writes.clone();
                std::thread::spawn(move || {
                    for number in BufReader::new(stream).lines().map_while(Result::ok).filter_map(|it| it.parse().ok())
                    {
                        writes.lock().unwrap_or_else(PoisonError::into_inner).push((Timestamp::now(), number));
                    }
                });
            }
        });
        Ok(ledger)
    }

    fn writes(&self) -> MutexGuard<'_, Vec<(Timestamp, u64)>> {
        self.writes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The last write that was acknowledged before a time.
    pub fn before(&self, time: Timestamp) -> u64 {
        self.writes().iter().rfind(|(at, _)| *at < time).map_or(0, |(_, number)| *number)
    }

    pub fn first_after(&self, time: Timestamp) -> anyhow::Result<u64> {
        self.writes().iter().find(|(at, _)| *at >= time).map(|(_, number)| *number).context("no later write")
    }

    /// Waits until the application writes again.
    pub fn until_alive(&self) -> anyhow::Result<()> {
        let count = self.writes().len();
        eventually(|| {
            ensure!(self.writes().len() > count + 3, "the application does not write");
            Ok(())
        })
    }

    /// An application that has lost a write uses its number again.
    pub fn check_nothing_lost(&self) -> anyhow::Result<()> {
        let writes = self.writes();
        let again = writes.windows(2).find(|pair| pair[1].1 <= pair[0].1);
        ensure!(again.is_none(), "acknowledged writes were lost: {again:?}");
        Ok(())
    }
}
