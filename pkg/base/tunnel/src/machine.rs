//! Decides which of several machines with the keys of one node is that node.
//!
//! No stored value tells a copy from its original: the copy of a running machine even has the same boot ID. And a reboot
//! or a new address makes no copy. So the only proof is that two machines answer at the same time, with different claims.

use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// The order of the variants is their precedence.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub enum MachineState {
    /// The machine acts as the node.
    Active,
    /// The agent waits for the comparison before it starts the node.
    Starting,
    /// The machine has yielded to another, and runs no pods.
    Refused,
}

/// What an agent says about itself. It gives the same answer on all its tunnels.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct MachineClaim {
    pub state: MachineState,
    /// Since when the agent has been connected from these addresses, in Unix microseconds.
    pub since: u64,
    /// When the agent opened its newest tunnel, and a random number. A copy of a running agent has to open its own.
    pub opening: (u64, u32),
    pub addresses: Vec<IpAddr>,
}

/// A machine that has just answered through a tunnel.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct ConnectedMachine {
    pub node: String,
    /// The address from which the server got the connection.
    pub source: IpAddr,
    /// Its Node was deleted, and a machine with another key has joined under the name.
    pub is_replaced: bool,
    pub claim: MachineClaim,
}

impl ConnectedMachine {
    /// Whether a router or a balancer has replaced the machine's address.
    pub fn is_translated(&self) -> bool {
        !self.claim.addresses.contains(&self.source)
    }
}

impl fmt::Display for ConnectedMachine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.claim.addresses.first() {
            Some(address) if self.is_translated() => write!(f, "{address} (connected from {})", self.source),
            _ => write!(f, "{}", self.source),
        }
    }
}

#[derive(Debug, PartialEq)]
pub(crate) enum MachineVerdict<'a> {
    Proceed,
    /// Another machine is starting, and may not have seen this one.
    Wait,
    YieldTo(&'a ConnectedMachine),
}

/// All machines use one order, so the first of them never yields.
pub(crate) fn judge<'a>(own: &MachineClaim, machines: &'a [ConnectedMachine]) -> MachineVerdict<'a> {
    let is_replaced = machines.iter().any(|it| it.claim.opening == own.opening && it.is_replaced);
    let rank = |is_replaced: bool, claim: &MachineClaim| (is_replaced, claim.state, claim.since, claim.opening);
    let rivals =
        machines.iter().filter(|it| it.claim.opening != own.opening && it.claim.state != MachineState::Refused);

    match rivals.min_by_key(|rival| rank(rival.is_replaced, &rival.claim)) {
        Some(rival) if rank(rival.is_replaced, &rival.claim) < rank(is_replaced, own) => MachineVerdict::YieldTo(rival),
        Some(_) if own.state == MachineState::Starting => MachineVerdict::Wait,
        _ => MachineVerdict::Proceed,
    }
}

#[cfg(test)]
mod tests {
    use super::MachineState::{Active, Refused, Starting};
    use super::*;

    #[test]
    fn the_later_machine_yields() {
        let claim = |(state, since, opened)| MachineClaim { state, since, opening: (opened, 0), addresses: Vec::new() };
        for (case, own, other, expected) in [
            ("its own answer", (Active, 1, 5), (Starting, 1, 5), "Proceed"),
            ("a copy boots with a slow clock", (Starting, 1, 1), (Active, 5, 5), "YieldTo"),
            ("its original", (Active, 5, 5), (Starting, 1, 1), "Proceed"),
            ("a copy of a running machine", (Active, 1, 9), (Active, 1, 2), "YieldTo"),
            ("the original changes its server", (Active, 1, 9), (Active, 5, 5), "Proceed"),
            ("the original restarts", (Starting, 9, 9), (Refused, 1, 1), "Proceed"),
            ("the first of two that boot", (Starting, 1, 1), (Starting, 2, 2), "Wait"),
            ("the second of them", (Starting, 2, 2), (Starting, 1, 1), "YieldTo"),
        ] {
            let others = [ConnectedMachine {
                node: "a".into(),
                source: [192, 0, 2, 1].into(),
                is_replaced: false,
                claim: claim(other),
            }];
            let verdict = format!("{:?}", judge(&claim(own), &others));
            assert!(verdict.starts_with(expected), "{case}: {verdict}");
        }
    }
}
