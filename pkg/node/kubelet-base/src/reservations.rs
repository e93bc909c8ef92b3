//! Resources that a node keeps from its pods: for Coracle with its runtime, and for the rest of the system.
//! Follows the node allocatable of `k8s.io/kubernetes/pkg/kubelet/cm`.

use std::str::FromStr;

use apimachinery::quantity::Quantity;

use crate::cpu_set::CpuSet;
use crate::machine::{MachineInfo, NodeResources};
use crate::thresholds::{EvictionSignal, EvictionThresholds};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReservedError {
    #[error("{0:?}: expected RESOURCE=AMOUNT such as memory=1Gi")]
    Form(String),
    #[error("cannot reserve {0:?}; use cpu, memory, ephemeral-storage or pid")]
    Resource(String),
    #[error("{0:?}: the amount must be a quantity that is not negative")]
    Amount(String),
}

/// One reservation, written as `cpu=500m,memory=1Gi,ephemeral-storage=1Gi,pid=1000`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReservedResources {
    pub resources: NodeResources,
    pub pids: i64,
}

impl FromStr for ReservedResources {
    type Err = ReservedError;

    fn from_str(text: &str) -> Result<Self, ReservedError> {
        let mut reserved = Self::default();
        for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
            let (name, amount) = part.split_once('=').ok_or_else(|| ReservedError::Form(part.to_owned()))?;
            let amount = Quantity::parse(amount.trim()).ok().filter(|amount| amount.milli_value() >= 0);
            let amount = amount.ok_or_else(|| ReservedError::Amount(part.to_owned()))?;
            match name.trim() {
                "cpu" => reserved.resources.cpu_milli = amount.milli_value(),
                "memory" => reserved.resources.memory = amount.value(),
                "ephemeral-storage" => reserved.resources.ephemeral_storage = amount.value(),
                "pid" => reserved.pids = amount.value(),
                other => return Err(ReservedError::Resource(other.to_owned())),
            }
        }
        Ok(reserved)
    }
}

#[derive(Clone, Debug)]
pub struct Reservations {
    pub kube: ReservedResources,
    pub system: ReservedResources,
    /// Existing cgroups that get those amounts as their limits.
    pub kube_cgroup: Option<String>,
    pub system_cgroup: Option<String>,
    /// CPUs that no container gets for itself. If there are any, they replace the `cpu` of both reservations.
    pub cpus: CpuSet,
    /// Whether the cgroup of all pods is limited to the rest.
    pub limits_pods: bool,
}

impl Default for Reservations {
    fn default() -> Self {
        let none = ReservedResources::default();
        Self {
            kube: none,
            system: none,
            kube_cgroup: None,
            system_cgroup: None,
            cpus: CpuSet::default(),
            limits_pods: true,
        }
    }
}

impl Reservations {
    /// Both reservations together.
    pub fn total(&self) -> NodeResources {
        let kube = self.kube.resources;
        let system = self.system.resources;
        let cpu_milli = match i64::try_from(self.cpus.len()) {
            Ok(count @ 1..) => count * 1000,
            _ => kube.cpu_milli.saturating_add(system.cpu_milli),
        };
        NodeResources {
            cpu_milli,
            memory: kube.memory.saturating_add(system.memory),
            ephemeral_storage: kube.ephemeral_storage.saturating_add(system.ephemeral_storage),
        }
    }

    /// The resources that pods may request: the capacity without the reservations and the `hard` eviction thresholds.
    pub fn allocatable(&self, machine: &MachineInfo, hard: &EvictionThresholds) -> NodeResources {
        let threshold =
            |signal, capacity: i64| i64::try_from(hard.of(signal, capacity.unsigned_abs())).unwrap_or(i64::MAX);
        machine.allocatable(self.total()).without(NodeResources {
            cpu_milli: 0,
            memory: threshold(EvictionSignal::MemoryAvailable, machine.memory),
            ephemeral_storage: threshold(EvictionSignal::NodefsAvailable, machine.ephemeral_storage),
        })
    }

    /// The memory limit of all pods. It includes the eviction threshold, so that the node can act before the kernel does.
    pub fn memory_limit(&self, machine: &MachineInfo) -> Option<i64> {
        self.limits_pods.then(|| machine.capacity().without(self.total()).memory)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allocatable_is_the_capacity_without_reservations_and_thresholds() {
        let machine =
            MachineInfo { cpus: 32, memory: 64 << 30, ephemeral_storage: 100 << 30, ..MachineInfo::default() };
        let reservations = Reservations {
            kube: "cpu=1,memory=2Gi,ephemeral-storage=1Gi".parse().expect("amounts"),
            system: "cpu=1,memory=1Gi,ephemeral-storage=1Gi".parse().expect("amounts"),
            ..Reservations::default()
        };
        let hard = "memory.available<500Mi,nodefs.available<10%".parse().expect("thresholds");
        // A tenth in 32 bits is 160 bytes more here.
        let expected =
            NodeResources { cpu_milli: 30_000, memory: (61 << 30) - (500 << 20), ephemeral_storage: (88 << 30) - 160 };
        assert_eq!(reservations.allocatable(&machine, &hard), expected);
        assert_eq!(reservations.memory_limit(&machine), Some(61 << 30));
        let listed = Reservations { cpus: "0-3".parse().expect("a set"), ..reservations };
        assert_eq!(listed.allocatable(&machine, &hard).cpu_milli, 28_000);
    }

    #[test]
    fn wrong_amounts_are_named() {
        for (text, cause) in [("cpu", "RESOURCE=AMOUNT"), ("gpu=1", "cannot reserve"), ("memory=-1", "not negative")] {
            assert!(text.parse::<ReservedResources>().expect_err("refused").to_string().contains(cause), "{text}");
        }
    }
}
