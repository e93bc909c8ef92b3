//! The kinds of faults, of the administrator's acts, and of the users' stories.

use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fault {
    Crash,
    Restart,
    PowerCut,
    /// Just before one of the first syncs of a start, which write the small files.
    PowerCutAtStart,
    /// All servers, at one instant.
    Blackout,
    Isolation,
    /// Between two machines, in one direction or both.
    Partition,
    Pause,
    SlowDisk,
    FullDisk,
    FailingDisk,
    SlowNetwork,
    ClockStep,
    /// For long enough that its pods move.
    LostNode,
    Settings,
    Rotation,
    /// A server is removed, and joins again with a blank disk.
    Replacement,
}

impl Fault {
    pub const ALL: [Self; 17] = [
        Self::Crash,
        Self::Restart,
        Self::PowerCut,
        Self::PowerCutAtStart,
        Self::Blackout,
        Self::Isolation,
        Self::Partition,
        Self::Pause,
        Self::SlowDisk,
        Self::FullDisk,
        Self::FailingDisk,
        Self::SlowNetwork,
        Self::ClockStep,
        Self::LostNode,
        Self::Settings,
        Self::Rotation,
        Self::Replacement,
    ];

    /// Those that fit into the round of an act.
    pub fn short() -> Vec<Self> {
        Self::ALL.into_iter().filter(|fault| !matches!(fault, Self::LostNode | Self::Replacement)).collect()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Hash)]
pub enum ActKind {
    OlderDisk,
    /// On all servers, from different moments.
    OlderDisks,
    BlankDisk,
    Reset,
    Restore,
    Rejoin,
}

impl ActKind {
    pub const ALL: [Self; 6] =
        [Self::OlderDisk, Self::OlderDisks, Self::BlankDisk, Self::Reset, Self::Restore, Self::Rejoin];

    /// About so many syncs belong to it, with those of the next start.
    pub fn syncs(self) -> u32 {
        match self {
            Self::OlderDisk | Self::OlderDisks | Self::Rejoin => 8,
            Self::Reset => 16,
            Self::BlankDisk | Self::Restore => 64,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Hash)]
pub struct Act {
    pub kind: ActKind,
    /// A kill or a power cut interrupts the command, or the first start after it.
    pub has_kill: bool,
}

impl fmt::Debug for Act {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?}{}", self.kind, if self.has_kill { " with a kill" } else { "" })
    }
}

/// What a user does meanwhile. Each has a file in [`crate::stories`].
#[derive(Clone, Copy, Debug, PartialEq, Hash)]
pub enum Story {
    Workloads,
    Budgets,
    Claims,
    Endpoints,
    Garbage,
    Jobs,
    LostNodes,
    Namespaces,
    Quotas,
    Room,
}

impl Story {
    pub const ALL: [Self; 10] = [
        Self::Workloads,
        Self::Budgets,
        Self::Claims,
        Self::Endpoints,
        Self::Garbage,
        Self::Jobs,
        Self::LostNodes,
        Self::Namespaces,
        Self::Quotas,
        Self::Room,
    ];
}
