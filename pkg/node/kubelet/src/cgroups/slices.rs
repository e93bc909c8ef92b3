//! Cgroups created by systemd: a slice for all pods, one for each QoS class and one for each pod. Only systemd may
//! write to them, so limits are passed as unit properties.

use std::path::Path;

use serde::Serialize;
use tokio::sync::{Mutex, MutexGuard};
use zbus::{Connection, DynamicType, Variant};

use super::files::cpu_weight;
use super::{CgroupLimits, CgroupVersion};
use crate::bus::{self, SYSTEMD};

/// systemd stores quotas in whole percents of a CPU.
const PERCENT_MICROS: u64 = 10_000;

type Properties<'a> = Vec<(&'static str, Variant<'a>)>;

#[derive(Debug)]
pub struct SystemdSlices {
    version: CgroupVersion,
    bus: Mutex<Option<Connection>>,
}

/// The right to change slices. Changes take turns, so the last one decides.
pub struct SliceUpdateGuard<'a> {
    version: CgroupVersion,
    bus: MutexGuard<'a, Option<Connection>>,
}

impl SystemdSlices {
    pub fn new(version: CgroupVersion) -> Self {
        Self { version, bus: Mutex::new(None) }
    }

    pub async fn turn(&self) -> SliceUpdateGuard<'_> {
        SliceUpdateGuard { version: self.version, bus: self.bus.lock().await }
    }
}

impl SliceUpdateGuard<'_> {
    /// Creates or updates a slice with these limits.
    pub async fn set(mut self, slice: &str, limits: &CgroupLimits) -> zbus::Result<()> {
        let description = format!("Coracle pods: {}", slice.trim_end_matches(".slice"));
        // With the default dependencies systemd would stop the slice at shutdown before Coracle has stopped the pods.
        let mut all = vec![("Description", Variant::from(description)), ("DefaultDependencies", Variant::Bool(false))];
        all.extend(properties(self.version, limits));
        let other_units: Vec<(&str, Properties<'_>)> = Vec::new();
        match self.ask("StartTransientUnit", &(slice, "replace", all, other_units)).await {
            Err(error) if bus::is_named(&error, "org.freedesktop.systemd1.UnitExists") => {
                self.ask("SetUnitProperties", &(slice, true, properties(self.version, limits))).await
            }
            outcome => outcome,
        }
    }

    /// Removes a slice with everything that still runs in it, if it exists.
    pub async fn remove(mut self, slice: &str) -> zbus::Result<()> {
        match self.ask("StopUnit", &(slice, "replace")).await {
            Err(error) if bus::is_named(&error, "org.freedesktop.systemd1.NoSuchUnit") => Ok(()),
            outcome => outcome,
        }
    }

    /// Sends a call over the open connection, or over a new one if that is broken.
    async fn ask(&mut self, method: &str, arguments: &(impl Serialize + DynamicType)) -> zbus::Result<()> {
        if let Some(bus) = self.bus.as_ref() {
            let outcome = SYSTEMD.call(bus, method, arguments).await;
            if matches!(outcome, Ok(_) | Err(zbus::Error::MethodError(..))) {
                return outcome.map(drop);
            }
        }
        let bus = bus::connect(Path::new(bus::SYSTEM)).await?;
        SYSTEMD.call(self.bus.insert(bus), method, arguments).await.map(drop)
    }
}

/// The limits as properties of a systemd unit.
fn properties(version: CgroupVersion, limits: &CgroupLimits) -> Properties<'static> {
    let number = |value: i64| Variant::U64(u64::try_from(value).unwrap_or(0));
    let (cpu, memory) = match version {
        CgroupVersion::V1 => (limits.cpu_shares.map(|v| ("CPUShares", number(v))), "MemoryLimit"),
        CgroupVersion::V2 => (limits.cpu_shares.map(|v| ("CPUWeight", number(cpu_weight(v)))), "MemoryMax"),
    };
    let mut all = vec![
        ("CPUAccounting", Variant::Bool(true)),
        ("MemoryAccounting", Variant::Bool(true)),
        ("TasksAccounting", Variant::Bool(true)),
    ];
    all.extend(cpu);
    if let Some((quota, period)) = limits.cpu_quota {
        let micros = u64::try_from(quota.saturating_mul(1_000_000) / period.max(1)).unwrap_or(0);
        all.push(("CPUQuotaPerSecUSec", Variant::U64(micros.next_multiple_of(PERCENT_MICROS))));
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
        let limits = CgroupLimits {
            cpu_shares: Some(1024),
            cpu_quota: Some((12_345, 100_000)),
            memory: Some(1 << 20),
            pids: Some(9),
        };
        let of = |version| properties(version, &limits).split_off(3);
        let common = [
            // 12.3 % of a CPU
            ("CPUQuotaPerSecUSec", Variant::U64(130_000)),
            ("CPUQuotaPeriodUSec", Variant::U64(100_000)),
        ];
        let v2 = of(CgroupVersion::V2);
        assert_eq!(v2[0], ("CPUWeight", Variant::U64(39)));
        assert_eq!(v2[1..3], common);
        assert_eq!(v2[3..], [("MemoryMax", Variant::U64(1 << 20)), ("TasksMax", Variant::U64(9))]);
        let v1 = of(CgroupVersion::V1);
        assert_eq!(v1[0], ("CPUShares", Variant::U64(1024)));
        assert_eq!(v1[3], ("MemoryLimit", Variant::U64(1 << 20)));
        assert_eq!(
            properties(CgroupVersion::V2, &CgroupLimits::default()).len(),
            3,
            "what is not limited stays as it is"
        );
    }
}
