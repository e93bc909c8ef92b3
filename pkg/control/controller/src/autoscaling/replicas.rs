//! The number of replicas that a metric asks for. All quantities are in thousandths.
//! See <https://kubernetes.io/docs/tasks/run-application/horizontal-pod-autoscale/>.
//!
//! Pods without a metric, and pods that are not ready yet, never cause a change by themselves: they count as idle when
//! the load grows, and as busy when it falls.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use apimachinery::stored_time::credible;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;

use super::error::AutoscalerError;

/// After its start, a pod may use much CPU time for this long without being a sign of load.
const CPU_INITIALIZATION: Duration = Duration::from_secs(300);
/// A pod that was not ready this long after its start has never been ready.
const FIRST_READINESS: Duration = Duration::from_secs(30);

/// How far the usage may be from the target without a change.
#[derive(Clone, Copy, Debug)]
pub struct ScalingTolerance {
    pub up: f64,
    pub down: f64,
}

impl ScalingTolerance {
    fn covers(self, ratio: f64) -> bool {
        (1.0 - self.down..=1.0 + self.up).contains(&ratio)
    }
}

/// A metric of one pod.
#[derive(Clone, Copy, Debug)]
pub struct PodSample {
    pub value: i64,
    pub at: Timestamp,
    pub window: Duration,
}

/// By the name of the pod.
pub type Samples = HashMap<String, PodSample>;

/// What a pod should use.
#[derive(Debug)]
pub enum UsageTarget {
    /// Percent of its request. The requests are by the name of the pod.
    Utilization(i32, HashMap<String, i64>),
    Average(i64),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ReplicaProposal {
    pub replicas: i32,
    /// Percent of the requests.
    pub utilization: Option<i32>,
    pub average: i64,
}

/// The usage in relation to the target, with the values for the status.
fn usage(samples: &HashMap<&str, i64>, target: &UsageTarget) -> Result<(f64, Option<i32>, i64), AutoscalerError> {
    let total: i64 = samples.values().sum();
    let average = |total: i64, count: usize| total / i64::try_from(count.max(1)).unwrap_or(i64::MAX);
    match target {
        UsageTarget::Average(target) => {
            let average = average(total, samples.len());
            Ok((average as f64 / *target as f64, None, average))
        }
        UsageTarget::Utilization(target, requests) => {
            let known: Vec<(i64, i64)> =
                samples.iter().filter_map(|(pod, value)| Some((*value, *requests.get(*pod)?))).collect();
            let (used, requested) = known.iter().fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1));
            if requested == 0 {
                return Err(AutoscalerError::NoKnownPods);
            }
            let percent = i32::try_from(used * 100 / requested).unwrap_or(i32::MAX);
            Ok((f64::from(percent) / f64::from(*target), Some(percent), average(used, known.len())))
        }
    }
}

/// The pods by how their metric counts.
#[derive(Default)]
struct PodsByMetricState<'a> {
    ready: usize,
    unready: HashSet<&'a str>,
    missing: HashSet<&'a str>,
}

fn group<'a>(pods: &'a [Pod], samples: &Samples, is_cpu: bool, now: Timestamp) -> PodsByMetricState<'a> {
    let mut groups = PodsByMetricState::default();
    for pod in pods {
        let name = pod.metadata.name.as_deref().unwrap_or_default();
        match phase(pod) {
            _ if pod.metadata.deletion_timestamp.is_some() => {}
            "Failed" => {}
            "Pending" => drop(groups.unready.insert(name)),
            _ => match samples.get(name) {
                None => drop(groups.missing.insert(name)),
                Some(sample) if is_cpu && is_warming_up(pod, sample, now) => drop(groups.unready.insert(name)),
                Some(_) => groups.ready += 1,
            },
        }
    }
    groups
}

fn phase(pod: &Pod) -> &str {
    pod.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default()
}

/// The time and the value of the condition `Ready`.
fn readiness(pod: &Pod) -> Option<(bool, Timestamp)> {
    let conditions = pod.status.as_ref()?.conditions.as_ref()?;
    let ready = conditions.iter().find(|condition| condition.type_ == "Ready")?;
    Some((ready.status == "True", ready.last_transition_time.as_ref()?.0))
}

/// Whether the pod's CPU usage may still be that of its start.
fn is_warming_up(pod: &Pod, sample: &PodSample, now: Timestamp) -> bool {
    let started = pod.status.as_ref().and_then(|status| status.start_time.as_ref()).map(|time| time.0);
    let (Some(started), Some((is_ready, since))) = (started, readiness(pod)) else { return true };
    let (started, since) = (credible(started, now), credible(since, now));
    if started + CPU_INITIALIZATION > now {
        !is_ready || sample.at < since + sample.window
    } else {
        !is_ready && started + FIRST_READINESS > since
    }
}

/// Computes the replicas for a metric of each pod.
///
/// # Errors
///
/// No pod has a usable metric.
pub fn by_pods(
    current: i32,
    pods: &[Pod],
    samples: &Samples,
    target: &UsageTarget,
    is_cpu: bool,
    tolerance: ScalingTolerance,
    now: Timestamp,
) -> Result<ReplicaProposal, AutoscalerError> {
    if pods.is_empty() {
        return Err(AutoscalerError::NoPods);
    }
    let groups = group(pods, samples, is_cpu, now);
    let counts = |pod: &&Pod| pod.metadata.deletion_timestamp.is_none() && phase(pod) != "Failed";
    let names = pods.iter().filter(counts).filter_map(|pod| pod.metadata.name.as_deref());
    let usable = names.filter(|name| !groups.unready.contains(name));
    let mut values: HashMap<&str, i64> = usable.filter_map(|name| Some((name, samples.get(name)?.value))).collect();
    if values.is_empty() {
        return Err(AutoscalerError::NoReadyPods);
    }
    let (ratio, utilization, average) = usage(&values, target)?;
    let proposal = |replicas| ReplicaProposal { replicas, utilization, average };
    let grows = ratio > 1.0;
    if groups.missing.is_empty() && (groups.unready.is_empty() || !grows) {
        let ready = i32::try_from(groups.ready).unwrap_or(i32::MAX);
        return Ok(proposal(if tolerance.covers(ratio) { current } else { ceil(ratio * f64::from(ready)) }));
    }
    for name in &groups.missing {
        values.insert(name, if grows { 0 } else { busy(name, target) });
    }
    if grows {
        values.extend(groups.unready.iter().map(|name| (*name, 0)));
    }
    let (adjusted, ..) = usage(&values, target)?;
    let replicas = ceil(adjusted * values.len() as f64);
    let turns = (!grows && adjusted > 1.0) || (ratio > 1.0 && adjusted < 1.0);
    let contradicts = (adjusted < 1.0 && replicas > current) || (adjusted > 1.0 && replicas < current);
    Ok(proposal(if tolerance.covers(adjusted) || turns || contradicts { current } else { replicas }))
}

/// The assumed usage of a pod without a metric while the load falls.
fn busy(pod: &str, target: &UsageTarget) -> i64 {
    match target {
        UsageTarget::Average(target) => *target,
        UsageTarget::Utilization(target, requests) => {
            requests.get(pod).copied().unwrap_or(0) * i64::from((*target).max(100)) / 100
        }
    }
}

/// Computes the replicas for a value that all pods share.
pub fn by_value(current: i32, pods: &[Pod], value: i64, target: i64, tolerance: ScalingTolerance) -> i32 {
    let ratio = value as f64 / target as f64;
    if current == 0 {
        return ceil(ratio);
    }
    if tolerance.covers(ratio) {
        return current;
    }
    let is_ready = |pod: &&Pod| phase(pod) == "Running" && readiness(pod).is_some_and(|(ready, _)| ready);
    ceil(ratio * pods.iter().filter(is_ready).count() as f64)
}

/// Computes the replicas for a value that is divided among the pods, and the part of each.
pub fn by_share(current: i32, value: i64, target: i64, tolerance: ScalingTolerance) -> ReplicaProposal {
    let ratio = value as f64 / (target as f64 * f64::from(current));
    let replicas = if current > 0 && tolerance.covers(ratio) { current } else { ceil(value as f64 / target as f64) };
    let share = if current > 0 { (value as f64 / f64::from(current)).ceil() as i64 } else { value };
    ReplicaProposal { replicas, utilization: None, average: share }
}

fn ceil(replicas: f64) -> i32 {
    // The conversion saturates.
    replicas.ceil() as i32
}
