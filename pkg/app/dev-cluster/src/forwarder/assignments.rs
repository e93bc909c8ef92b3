//! Remembers which port of the host Coracle has given to each port of the nodes. So an address keeps its meaning after a
//! restart, in whatever order the Services return.

use std::path::Path;

use component_base::durable;
use config::dev::PortProtocol;
use serde::{Deserialize, Serialize};

use crate::record;

const FILE: &str = "ports.json";
const ASSIGNMENTS_MAX: usize = 4000;
/// A privileged port gives way to this one higher, as 80 to 8080. A taken one gives way to one a step higher.
const ABOVE_PRIVILEGED: u16 = 8000;
const STEP: usize = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PortAssignment {
    pub local: u16,
    pub node_port: u16,
    pub protocol: PortProtocol,
}

/// The oldest come first. A port that had to move has several.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PortAssignments(pub Vec<PortAssignment>);

impl PortAssignments {
    pub fn read(directory: &Path) -> anyhow::Result<Self> {
        record::read_or_default(&directory.join(FILE))
    }

    pub fn save(&self, directory: &Path) -> anyhow::Result<()> {
        Ok(durable::write_private(&directory.join(FILE), &serde_json::to_vec(self)?)?)
    }

    pub fn of(&self, node_port: u16, protocol: PortProtocol) -> impl Iterator<Item = u16> {
        self.0.iter().filter(move |it| it.node_port == node_port && it.protocol == protocol).map(|it| it.local)
    }

    /// The ports to try. Only a port that is new to the cluster takes its own number from one that is closed.
    /// The last one lets the kernel choose.
    pub fn candidates(&self, node_port: u16, protocol: PortProtocol) -> Vec<u16> {
        let mut all: Vec<u16> = self.of(node_port, protocol).collect();
        if all.is_empty() {
            all.push(node_port);
        }
        let unprivileged = if node_port < 1024 { node_port + ABOVE_PRIVILEGED } else { node_port };
        let is_unassigned = |local: &u16| !self.0.iter().any(|it| it.local == *local && it.protocol == protocol);
        all.extend((unprivileged..=u16::MAX).step_by(STEP).filter(is_unassigned).chain([0]));
        all
    }

    pub fn remember(&mut self, new: PortAssignment) {
        if !self.0.contains(&new) {
            self.0.retain(|old| (old.local, old.protocol) != (new.local, new.protocol));
            self.0.push(new);
            self.0.drain(..self.0.len().saturating_sub(ASSIGNMENTS_MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_keeps_its_service_after_a_restart() {
        let protocol = PortProtocol::Tcp;
        let mut assignments = PortAssignments::default();
        assert_eq!(assignments.candidates(80, protocol)[..3], [80, 8080, 18080]);
        assignments.remember(PortAssignment { local: 8080, node_port: 8080, protocol });
        assignments.remember(PortAssignment { local: 18080, node_port: 80, protocol });

        let directory = tempfile::tempdir().unwrap();
        assignments.save(directory.path()).unwrap();
        let assignments = PortAssignments::read(directory.path()).unwrap();
        assert_eq!(assignments.candidates(80, protocol)[..2], [18080, 28080]);
        assert_eq!(assignments.candidates(8080, protocol)[..2], [8080, 28080]);
    }
}
