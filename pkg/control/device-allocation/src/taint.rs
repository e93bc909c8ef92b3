//! Taints of devices, which come from drivers and from DeviceTaintRules.

use k8s_openapi::api::resource::v1::{DeviceTaint, DeviceTaintRule, DeviceToleration};

use crate::DeviceId;

/// Whether a rule taints a device. A rule without a selector taints none, one with an empty selector all.
pub fn applies(rule: &DeviceTaintRule, device: &DeviceId) -> bool {
    let is = |wanted: &Option<String>, actual: &str| wanted.as_deref().is_none_or(|wanted| wanted == actual);
    rule.spec.device_selector.as_ref().is_some_and(|selector| {
        is(&selector.driver, &device.driver) && is(&selector.pool, &device.pool) && is(&selector.device, &device.device)
    })
}

/// Whether a taint keeps a device from requests that do not tolerate it. Some only inform.
pub fn is_hard(taint: &DeviceTaint) -> bool {
    matches!(taint.effect.as_str(), "NoSchedule" | "NoExecute")
}

pub fn is_tolerated(taint: &DeviceTaint, tolerations: &[DeviceToleration]) -> bool {
    let is = |wanted: &Option<String>, actual: &str| wanted.as_deref().is_none_or(|w| w.is_empty() || w == actual);
    tolerations.iter().any(|toleration| {
        let has_value = match toleration.operator.as_deref() {
            None | Some("" | "Equal") => {
                toleration.value.as_deref().unwrap_or("") == taint.value.as_deref().unwrap_or("")
            }
            Some(operator) => operator == "Exists",
        };
        has_value && is(&toleration.key, &taint.key) && is(&toleration.effect, &taint.effect)
    })
}
