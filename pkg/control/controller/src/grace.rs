//! Time for a client that sends one request after the other, as `kubectl apply -f` and `kubectl delete -f` do.
//!
//! Our controllers often act between two such requests, where Kubernetes is slower or waits. So those that would delete
//! something that a client is about to use give it this time.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

/// Kubernetes waits as long before it empties a namespace.
const CLIENT_GRACE: Duration = Duration::from_secs(5);

/// The rest of the time that began with a client's request. Another server's clock cannot make it longer.
pub fn left(request: Option<&Time>, now: Timestamp) -> Duration {
    let passed = request.map_or(CLIENT_GRACE, |time| now.duration_since(time.0).unsigned_abs());
    CLIENT_GRACE.saturating_sub(passed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_ends_whatever_the_clocks_say() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let seconds = [100, 102, 105, 0].map(|now| left(Some(&Time(at(100))), at(now)).as_secs());
        assert_eq!(seconds, [5, 3, 0, 0]);
        assert!(left(None, at(0)).is_zero());
    }
}
