//! Numbers that can be given as a percentage, such as `maxUnavailable: 25%`.

use apimachinery::intstr::IntOrString;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString as WireIntOrString;

/// The number itself, or the percentage of `total`, rounded up or down. Validation allows no other text.
pub fn scaled(value: &WireIntOrString, total: i32, round_up: bool) -> i32 {
    match value {
        WireIntOrString::Int(number) => *number,
        WireIntOrString::String(text) => {
            let scaled = IntOrString::String(text.clone()).scaled(total.into(), round_up);
            scaled.ok().and_then(|number| i32::try_from(number).ok()).unwrap_or(0)
        }
    }
}
