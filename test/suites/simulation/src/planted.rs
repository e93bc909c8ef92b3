//! Bugs that are planted on purpose, to show that the faults reach them and that the rules see them.
//!
//! The product has no switch for them. Its surroundings undo one of its precautions instead, which has the same effect.

use std::time::Duration;

use clap::ValueEnum;
use simulated_kernel::Defect;

use crate::kinds::Fault;
use crate::kinds::{Act, ActKind};
use crate::plan::{Form, Plan, Round};

/// Where a server notes that it is outdated, below its data directory.
pub const VERDICT_FILE: &str = "server/db/OUTDATED";

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub enum PlantedBug {
    /// The log is not synced before a write is acknowledged.
    SkipsLogSync,
    /// No directory is synced after a rename.
    SkipsDirectorySync,
    /// An outdated server forgets that when it ends.
    ForgetsVerdict,
    /// A server with a blank disk is told to create a cluster.
    KeepsClusterInit,
}

impl PlantedBug {
    /// The argument that hands it to the processes of a seed.
    pub fn flag(self) -> String {
        format!("--bug={}", self.to_possible_value().expect("none is skipped").get_name())
    }

    pub fn defect(self) -> Option<Defect> {
        match self {
            Self::SkipsLogSync => Some(Defect::IgnoresDataSyncs),
            Self::SkipsDirectorySync => Some(Defect::IgnoresDirectorySyncs),
            Self::ForgetsVerdict | Self::KeepsClusterInit => None,
        }
    }

    /// The rule that must find it.
    pub fn rule(self) -> &'static str {
        match self {
            // A server finds its files damaged, or is back at its old data.
            Self::SkipsLogSync | Self::SkipsDirectorySync => "settles",
            Self::ForgetsVerdict => "stands_back",
            Self::KeepsClusterInit => "no_empty_cluster",
        }
    }

    /// It has only the kinds of faults that matter, so that a few seeds are enough.
    pub fn plan(self) -> Plan {
        let around = |kind, fault| Round::with(Act { kind, has_kill: false }, vec![fault]);
        let (form, round) = match self {
            Self::SkipsLogSync => (
                Form::ThreeServers,
                Round { faults: vec![Fault::Blackout], act: None, duration: Duration::from_secs(20) },
            ),
            Self::SkipsDirectorySync | Self::ForgetsVerdict => {
                (Form::TwoMachines, around(ActKind::Reset, Fault::PowerCut))
            }
            Self::KeepsClusterInit => (Form::ThreeServersAtVip, around(ActKind::BlankDisk, Fault::PowerCut)),
        };
        Plan { form, rounds: vec![round] }
    }
}
