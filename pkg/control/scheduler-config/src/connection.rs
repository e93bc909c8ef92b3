//! Settings for the connection to the API server, and for the election among several schedulers.

use std::path::PathBuf;
use std::time::Duration;

use apimachinery::field::Error;
use client::election::ElectionTimings;

use super::fields::ConfigFields;

/// The Lease of the process that schedules.
#[derive(Clone, Debug)]
pub struct LeaderElection {
    /// Without an election, this process schedules at once.
    pub elects: bool,
    /// `None` if the file has no timings of its own.
    pub timings: Option<ElectionTimings>,
    pub namespace: String,
    pub name: String,
}

impl Default for LeaderElection {
    fn default() -> Self {
        Self { elects: true, timings: None, namespace: "kube-system".to_owned(), name: "kube-scheduler".to_owned() }
    }
}

impl LeaderElection {
    pub fn read(configuration: &mut ConfigFields<'_>) -> Self {
        let defaults = Self::default();
        let Some(mut fields) = configuration.object("leaderElection") else { return defaults };
        fields.choice("resourceLock", &["leases"]);
        let text =
            |found: Option<&str>, default: String| found.filter(|text| !text.is_empty()).map_or(default, str::to_owned);
        Self {
            elects: fields.flag("leaderElect").unwrap_or(true),
            timings: read_timings(&mut fields),
            namespace: text(fields.text("resourceNamespace"), defaults.namespace),
            name: text(fields.text("resourceName"), defaults.name),
        }
    }
}

fn read_timings(fields: &mut ConfigFields<'_>) -> Option<ElectionTimings> {
    let defaults = ElectionTimings::default();
    let given = [fields.duration("leaseDuration"), fields.duration("renewDeadline"), fields.duration("retryPeriod")];
    if given.iter().all(Option::is_none) {
        return None;
    }
    // 0 stands for the default.
    let [lease, renew, retry] = given.map(|duration| duration.filter(|duration| !duration.is_zero()));
    let timings = ElectionTimings {
        lease_duration: lease.unwrap_or(defaults.lease_duration),
        renew_deadline: renew.unwrap_or(defaults.renew_deadline),
        retry_period: retry.unwrap_or(defaults.retry_period),
    };
    if timings.lease_duration.subsec_nanos() > 0 || timings.lease_duration > Duration::from_secs(i32::MAX as u64) {
        fields.fault(Error::forbidden(&fields.path("leaseDuration"), "must be whole seconds"));
    }
    if timings.lease_duration <= timings.renew_deadline {
        fields.fault(Error::forbidden(&fields.path("leaseDuration"), "must be greater than renewDeadline"));
    }
    // The same margin as upstream's, for the jitter of retries.
    if timings.renew_deadline <= timings.retry_period.mul_f64(1.2) {
        fields.fault(Error::forbidden(&fields.path("renewDeadline"), "must be greater than retryPeriod * 1.2"));
    }
    Some(timings)
}

/// The connection to the API server.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClientConnection {
    pub kubeconfig: Option<PathBuf>,
    /// `None` sends requests as they come.
    pub rate_limit: Option<RateLimit>,
}

/// The number of requests a second, and of those that may be sent at once after a pause.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct RateLimit {
    pub qps: f64,
    pub burst: u32,
}

/// Upstream's defaults.
const QPS: f64 = 50.0;
const BURST: u32 = 100;

impl ClientConnection {
    pub fn read(configuration: &mut ConfigFields<'_>) -> Self {
        let Some(mut fields) = configuration.object("clientConnection") else { return Self::default() };
        // Requests and answers are JSON, which is no visible difference to upstream's default.
        for name in ["contentType", "acceptContentTypes"] {
            fields.choice(name, &["", "application/json", "application/vnd.kubernetes.protobuf"]);
        }
        let qps = fields.number("qps");
        let burst = fields.integer("burst", 0..=i32::MAX.into()).and_then(|burst| u32::try_from(burst).ok());
        let given = (qps, burst) != (None, None);
        // As in client-go, 0 stands for the default and a negative rate for no limit.
        let limit = RateLimit {
            qps: qps.filter(|qps| *qps != 0.0).unwrap_or(QPS),
            burst: burst.filter(|burst| *burst > 0).unwrap_or(BURST),
        };
        Self {
            kubeconfig: fields.text("kubeconfig").filter(|path| !path.is_empty()).map(PathBuf::from),
            rate_limit: Some(limit).filter(|limit| given && limit.qps > 0.0),
        }
    }
}
