//! The health of devices, as their drivers report it.

use std::collections::HashMap;
use std::time::Duration;

use dra::health::v1::{HealthStatus, NodeWatchResourcesResponse};
use tokio::time::Instant;

/// How long a report counts if the driver does not say; upstream's default.
const VALID: Duration = Duration::from_secs(30);
/// Upstream's limit on the length of a message.
const MESSAGE_MAX: usize = 1024;

#[derive(Clone, Debug)]
struct HealthReport {
    health: HealthStatus,
    message: String,
    until: Instant,
}

/// The reports of a driver, by pool and device.
#[derive(Debug, Default)]
pub struct HealthReports(HashMap<(String, String), HealthReport>);

impl HealthReports {
    /// Takes in a report about some devices. Returns whether the health of any has changed.
    pub fn add(&mut self, response: NodeWatchResourcesResponse, now: Instant) -> bool {
        let mut has_changed = false;
        for device in response.devices {
            let valid = u64::try_from(device.health_check_timeout_seconds).ok().filter(|seconds| *seconds > 0);
            let until = now.checked_add(valid.map_or(VALID, Duration::from_secs)).unwrap_or(now + VALID);
            let report = HealthReport { health: device.health(), message: shorten(&device.message), until };
            let id = device.device.unwrap_or_default();
            let text = (report.health, report.message.clone());
            let before = self.0.insert((id.pool_name, id.device_name), report);
            has_changed |= before.map(|before| (before.health, before.message)) != Some(text);
        }
        has_changed
    }

    /// The health of a device in the API's words, and the driver's message. `None` without a current report.
    pub fn of(&self, pool: &str, device: &str, now: Instant) -> Option<(&'static str, Option<String>)> {
        let found = self.0.get(&(pool.to_owned(), device.to_owned()));
        let report = found.filter(|report| report.until > now)?;
        let health = match report.health {
            HealthStatus::Healthy => "Healthy",
            HealthStatus::Unhealthy => "Unhealthy",
            HealthStatus::Unknown => "Unknown",
        };
        Some((health, Some(report.message.clone()).filter(|message| !message.is_empty())))
    }

    /// The time at which the oldest report ends.
    pub fn expiry(&self) -> Option<Instant> {
        self.0.values().map(|report| report.until).min()
    }

    pub fn forget_old(&mut self, now: Instant) {
        self.0.retain(|_, report| report.until > now);
    }

    pub fn forget_all(&mut self) {
        self.0.clear();
    }
}

fn shorten(message: &str) -> String {
    if message.len() <= MESSAGE_MAX {
        return message.to_owned();
    }
    let end = message.floor_char_boundary(MESSAGE_MAX - 3);
    format!("{}...", message.get(..end).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use dra::health::v1::{DeviceHealth, DeviceIdentifier};

    use super::*;

    #[test]
    fn a_report_counts_until_it_is_replaced_or_old() {
        let report = |device: &str, health: HealthStatus, seconds: i64, message: &str| NodeWatchResourcesResponse {
            devices: vec![DeviceHealth {
                device: Some(DeviceIdentifier { pool_name: "p".into(), device_name: device.into() }),
                health: health.into(),
                last_updated_time: 0,
                health_check_timeout_seconds: seconds,
                message: message.into(),
            }],
        };
        let mut reports = HealthReports::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        assert!(reports.add(report("a", HealthStatus::Healthy, 0, ""), start));
        assert!(!reports.add(report("a", HealthStatus::Healthy, -1, ""), start));
        assert!(reports.add(report("b", HealthStatus::Unhealthy, 100, "hot"), start));
        assert_eq!(reports.of("p", "a", at(29)), Some(("Healthy", None)));
        assert_eq!(reports.of("p", "a", at(30)), None);
        assert_eq!(reports.of("p", "b", at(30)), Some(("Unhealthy", Some("hot".into()))));
        assert_eq!(reports.expiry(), Some(at(30)));
        reports.forget_old(at(30));
        assert_eq!(reports.expiry(), Some(at(100)));
        reports.forget_all();
        assert_eq!(reports.expiry(), None);
        assert_eq!(shorten(&"é".repeat(1000)).len(), 1023);
    }
}
