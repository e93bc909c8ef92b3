//! The response of `/v1-coracle/store`.

use bytesize::ByteSize;
use serde::{Deserialize, Serialize};

/// The state of the store on all servers.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StoreReport {
    /// The revision at which the servers last compared their states.
    pub revision: u64,
    /// The names of the servers whose state differs.
    pub differing: Vec<String>,
    /// No quorum agrees, so nobody knows which state is right.
    pub unclear: bool,
    pub members: Vec<StoreMember>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StoreMember {
    pub name: String,
    pub leader: bool,
    reachable: bool,
    #[serde(flatten)]
    statistics: Option<StoreStatistics>,
}

/// A server's own report. `storage::StateReport` describes the fields.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StoreStatistics {
    pub applied: u64,
    pub revision: u64,
    pub keys: u64,
    pub bytes: u64,
    pub history_bytes: u64,
    pub log_bytes: u64,
    pub checkpoint_bytes: u64,
    pub fsyncs: u64,
    pub checkpoints: u64,
    pub checkpoint_failures: u64,
    pub quota_bytes: u64,
    /// The store has reached its quota.
    pub full: bool,
    /// The quota comes from the memory of the smallest server, and is below `store-quota`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub limited_by_memory: bool,
    pub digest: Option<String>,
    pub problem: Option<String>,
    pub disk_problem: Option<String>,
    pub unready: Option<String>,
    pub version: String,
    pub warnings: Vec<String>,
}

impl StoreMember {
    pub fn new(name: String, leader: bool, statistics: Option<StoreStatistics>) -> Self {
        Self { name, leader, reachable: statistics.is_some(), statistics }
    }

    /// `None` if the server did not respond.
    pub fn statistics(&self) -> Option<&StoreStatistics> {
        self.statistics.as_ref().filter(|_| self.reachable)
    }
}

impl StoreReport {
    /// What is wrong with the store of the server `name`.
    pub fn problem_of(&self, name: &str, own: &StoreStatistics) -> Option<String> {
        let differs = self.differing.iter().any(|other| other == name);
        let mut wrong = Vec::new();
        match &own.problem {
            Some(problem) => wrong.push(problem.clone()),
            None if differs => wrong.push("its state differs from that of the others".to_owned()),
            // It had some seconds to reach the revision.
            None if own.revision < self.revision => wrong.push("does not catch up".to_owned()),
            None => {}
        }
        if own.full && own.limited_by_memory {
            wrong.push("full for the smallest server's memory; delete unused objects, or add memory".to_owned());
        } else if own.full {
            let quota = ByteSize(own.quota_bytes);
            wrong.push(format!("full: --store-quota is {quota}; delete unused objects, or give a larger one"));
        }
        if let Some(cause) = &own.disk_problem {
            wrong.push(format!("its disk refuses writes: {cause}"));
        }
        (!wrong.is_empty()).then(|| wrong.join(", "))
    }
}
