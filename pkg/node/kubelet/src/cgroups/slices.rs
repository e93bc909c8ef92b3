//! Cgroups created by systemd: a slice for all pods, one for each QoS class and one for each pod. Only systemd may
//! write to them, so limits are passed as unit properties. Blocking.

use std::path::PathBuf;
use std::time::Duration;

use parking_lot::Mutex;

use super::files::cpu_weight;
use super::{Limits, Version};
use crate::bus::{self, Argument, Bus, BusError, Message, Value};

const NAME: &str = "org.freedesktop.systemd1";
const PATH: &str = "/org/freedesktop/systemd1";
const MANAGER: &str = "org.freedesktop.systemd1.Manager";
/// systemd answers within milliseconds, except while it reloads all units.
const ANSWER_LIMIT: Duration = Duration::from_secs(25);
/// systemd stores quotas in whole percents of a CPU.
const PERCENT_MICROS: u64 = 10_000;

pub struct Slices {
    socket: PathBuf,
    version: Version,
    bus: Mutex<Option<Bus>>,
}

impl std::fmt::Debug for Slices {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Slices").field("socket", &self.socket).finish_non_exhaustive()
    }
}

impl Slices {
    pub fn new(version: Version) -> Self {
        Self { socket: bus::SYSTEM.into(), version, bus: Mutex::new(None) }
    }

    /// Creates or updates a slice with these limits.
    pub fn set(&self, slice: &str, limits: &Limits) -> Result<(), BusError> {
        let limits = properties(self.version, limits);
        let description = format!("Coracle pods: {}", slice.trim_end_matches(".slice"));
        // With the default dependencies systemd would stop the slice at shutdown before Coracle has stopped the pods.
        let mut all = vec![("Description", Value::Text(&description)), ("DefaultDependencies", Value::Bool(false))];
        all.extend(&limits);
        let start = Message::call(NAME, PATH, MANAGER, "StartTransientUnit")
            .with(&Argument::Text(slice))
            .with(&Argument::Text("replace"))
            .with(&Argument::Properties(&all))
            .with(&Argument::NoUnits);
        match self.ask(&start) {
            Err(BusError::Answer { name, .. }) if name == "org.freedesktop.systemd1.UnitExists" => {
                let change = Message::call(NAME, PATH, MANAGER, "SetUnitProperties")
                    .with(&Argument::Text(slice))
                    .with(&Argument::Bool(true))
                    .with(&Argument::Properties(&limits));
                self.ask(&change)
            }
            outcome => outcome,
        }
    }

    /// Removes a slice with everything that still runs in it, if it exists.
    pub fn remove(&self, slice: &str) -> Result<(), BusError> {
        let stop = Message::call(NAME, PATH, MANAGER, "StopUnit")
            .with(&Argument::Text(slice))
            .with(&Argument::Text("replace"));
        match self.ask(&stop) {
            Err(BusError::Answer { name, .. }) if name == "org.freedesktop.systemd1.NoSuchUnit" => Ok(()),
            outcome => outcome,
        }
    }

    /// Sends a call over the open connection, or over a new one if that is broken.
    fn ask(&self, call: &Message) -> Result<(), BusError> {
        let mut kept = self.bus.lock();
        if let Some(bus) = kept.as_mut() {
            match bus.ask(call) {
                Err(BusError::Io(_) | BusError::Malformed) => *kept = None,
                outcome => return outcome.map(drop),
            }
        }
        let mut bus = Bus::connect(&self.socket)?;
        bus.limit(ANSWER_LIMIT)?;
        let outcome = bus.ask(call);
        if !matches!(outcome, Err(BusError::Io(_) | BusError::Malformed)) {
            *kept = Some(bus);
        }
        outcome.map(drop)
    }
}

/// The limits as properties of a systemd unit.
fn properties(version: Version, limits: &Limits) -> Vec<(&'static str, Value<'static>)> {
    let number = |value: i64| Value::Number(u64::try_from(value).unwrap_or(0));
    let (cpu, memory) = match version {
        Version::V1 => (limits.cpu_shares.map(|v| ("CPUShares", number(v))), "MemoryLimit"),
        Version::V2 => (limits.cpu_shares.map(|v| ("CPUWeight", number(cpu_weight(v)))), "MemoryMax"),
    };
    let mut all = vec![
        ("CPUAccounting", Value::Bool(true)),
        ("MemoryAccounting", Value::Bool(true)),
        ("TasksAccounting", Value::Bool(true)),
    ];
    all.extend(cpu);
    if let Some((quota, period)) = limits.cpu_quota {
        let micros = u64::try_from(quota.saturating_mul(1_000_000) / period.max(1)).unwrap_or(0);
        all.push(("CPUQuotaPerSecUSec", Value::Number(micros.next_multiple_of(PERCENT_MICROS))));
        all.push(("CPUQuotaPeriodUSec", number(period)));
    }
    all.extend(limits.memory.map(|v| (memory, number(v))));
    all.extend(limits.pids.map(|v| ("TasksMax", number(v))));
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_in_the_words_of_systemd() {
        let limits =
            Limits { cpu_shares: Some(1024), cpu_quota: Some((12_345, 100_000)), memory: Some(1 << 20), pids: Some(9) };
        let of = |version| properties(version, &limits).split_off(3);
        let common = [
            // 12.3 % of a CPU
            ("CPUQuotaPerSecUSec", Value::Number(130_000)),
            ("CPUQuotaPeriodUSec", Value::Number(100_000)),
        ];
        let v2 = of(Version::V2);
        assert_eq!(v2[0], ("CPUWeight", Value::Number(39)));
        assert_eq!(v2[1..3], common);
        assert_eq!(v2[3..], [("MemoryMax", Value::Number(1 << 20)), ("TasksMax", Value::Number(9))]);
        let v1 = of(Version::V1);
        assert_eq!((v1[0], v1[3]), (("CPUShares", Value::Number(1024)), ("MemoryLimit", Value::Number(1 << 20))));
        assert_eq!(properties(Version::V2, &Limits::default()).len(), 3, "what is not limited stays as it is");
    }
}
