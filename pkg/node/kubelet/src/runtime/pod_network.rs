//! What the network of a new sandbox needs. containerd cannot remove a sandbox that has failed for one of these reasons
//! while the reason lasts, so the kubelet checks first.

use apimachinery::quantity::Quantity;
use cri::v1;
use k8s_openapi::api::core::v1::Pod;
use kubelet_base::pod::PodExt as _;

/// The annotations that limit a pod's traffic.
pub const BANDWIDTH: [&str; 2] = ["kubernetes.io/ingress-bandwidth", "kubernetes.io/egress-bandwidth"];
/// The rates that runtimes accept, in bits per second.
const RATES: std::ops::RangeInclusive<i64> = 1_000..=1_000_000_000_000_000;

#[derive(Debug, thiserror::Error)]
pub enum PodNetworkError {
    #[error("network is not ready: {0}")]
    NotReady(String),
    #[error("the annotation {key} is \"{value:.40}\"; write bits per second between 1k and 1P, such as 10M")]
    Bandwidth { key: &'static str, value: String },
}

pub fn check(pod: &Pod, runtime: &v1::StatusResponse) -> Result<(), PodNetworkError> {
    for key in BANDWIDTH {
        if let Some(value) = pod.annotations().get(key)
            && !Quantity::parse(value).is_ok_and(|rate| RATES.contains(&rate.value()))
        {
            return Err(PodNetworkError::Bandwidth { key, value: value.clone() });
        }
    }

    let mut conditions = runtime.status.iter().flat_map(|status| &status.conditions);
    match conditions.find(|condition| condition.r#type == "NetworkReady" && !condition.status) {
        Some(condition) => Err(PodNetworkError::NotReady(condition.message.clone())),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sandbox_needs_a_ready_network_and_a_valid_rate() {
        for (rate, is_ready, passes) in
            [("10M", true, true), ("10M", false, false), ("10Mbit", true, false), ("10m", true, false)]
        {
            let mut pod = Pod::default();
            pod.metadata.annotations.get_or_insert_default().insert(BANDWIDTH[1].to_owned(), rate.to_owned());
            let network =
                v1::RuntimeCondition { r#type: "NetworkReady".into(), status: is_ready, ..Default::default() };
            let runtime = v1::StatusResponse {
                status: Some(v1::RuntimeStatus { conditions: vec![network] }),
                ..Default::default()
            };
            assert_eq!(check(&pod, &runtime).is_ok(), passes, "{rate} {is_ready}");
        }
    }
}
