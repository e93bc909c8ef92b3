//! A client that sends no more than so many requests a second.

use std::sync::Arc;
use std::time::Duration;

use client::Client;
use component_base::rate_limit::TokenBucket;
use http::Request;
use kube::client::Body;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::configuration::RateLimit;

/// Returns a client that delays requests as `limit` demands.
pub fn limited(client: Client, limit: RateLimit) -> Client {
    // An interval of more than a day is a mistake, and must not overflow.
    let interval = Duration::from_secs_f64((1.0 / limit.qps).min(86_400.0));
    let bucket = Arc::new(Mutex::new(TokenBucket::new(interval, limit.burst, Instant::now())));
    let namespace = client.default_namespace().to_owned();
    let service = tower::service_fn(move |request: Request<Body>| {
        let client = client.clone();
        let bucket = bucket.clone();
        async move {
            let delay = bucket.lock().reserve(Instant::now());
            sleep(delay).await;
            client.send(request).await
        }
    });
    Client::new(service, namespace)
}
