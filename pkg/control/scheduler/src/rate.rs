//! A client that sends no more than so many requests a second.

use std::sync::Arc;
use std::time::Duration;

use client::Client;
use http::Request;
use kube::client::Body;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use crate::configuration::RateLimit;

/// Returns a client that delays requests as `limit` demands.
pub fn limited(client: Client, limit: RateLimit) -> Client {
    let (bucket, namespace) = (Arc::new(Bucket::new(limit)), client.default_namespace().to_owned());
    let service = tower::service_fn(move |request: Request<Body>| {
        let (client, bucket) = (client.clone(), bucket.clone());
        async move {
            sleep_until(bucket.take(Instant::now())).await;
            client.send(request).await
        }
    });
    Client::new(service, namespace)
}

/// Tokens that accrue steadily, up to the burst.
struct Bucket {
    /// The time in which one token accrues.
    interval: Duration,
    /// The time in which a full bucket accrues.
    capacity: Duration,
    /// When the bucket was or will be empty: the later, the fewer tokens are left.
    empty_at: Mutex<Option<Instant>>,
}

impl Bucket {
    fn new(limit: RateLimit) -> Self {
        // An interval of more than a day is a mistake, and must not overflow.
        let interval = Duration::from_secs_f64((1.0 / limit.qps).min(86_400.0));
        Self { interval, capacity: interval.saturating_mul(limit.burst), empty_at: Mutex::new(None) }
    }

    /// Takes a token, and returns when the request may be sent.
    fn take(&self, now: Instant) -> Instant {
        let mut empty_at = self.empty_at.lock();
        let full = now.checked_sub(self.capacity).unwrap_or(now);
        let next = empty_at.map_or(full, |at| at.max(full)) + self.interval;
        *empty_at = Some(next);
        next.max(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_goes_at_once_and_then_the_rate_applies() {
        let now = Instant::now() + Duration::from_secs(3600);
        let bucket = Bucket::new(RateLimit { qps: 10.0, burst: 3 });
        let waits = |now: Instant| (0..5).map(|_| (bucket.take(now) - now).as_millis()).collect::<Vec<_>>();
        assert_eq!(waits(now), [0, 0, 0, 100, 200]);
        assert_eq!(waits(now + Duration::from_secs(60)), [0, 0, 0, 100, 200], "the bucket holds only one burst");
    }
}
