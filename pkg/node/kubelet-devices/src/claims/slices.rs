//! Deletes the ResourceSlices of drivers that stay away, so that no pod comes here for their devices.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use client::Api;
use k8s_openapi::api::resource::v1::ResourceSlice;
use kube::api::{DeleteParams, ListParams};
use kubelet_base::warn_once;
use tokio::time::Instant;

use super::ClaimManager;

/// Upstream's delay, which is enough for a restart of the driver.
const DELAY: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_secs(5);

/// The drivers that cannot be reached, and when their slices are deleted; `None` if that is done.
#[derive(Debug, Default)]
struct AbsentDrivers(BTreeMap<String, Option<Instant>>);

impl AbsentDrivers {
    fn update(&mut self, presence: Vec<(String, bool)>, now: Instant) {
        for (driver, is_there) in presence {
            if is_there {
                self.0.remove(&driver);
            } else {
                self.0.entry(driver).or_insert(Some(now + DELAY));
            }
        }
    }

    fn due(&self, now: Instant) -> Vec<String> {
        let due = self.0.iter().filter(|(_, at)| at.is_some_and(|at| at <= now));
        due.map(|(driver, _)| driver.clone()).collect()
    }

    fn next(&self) -> Option<Instant> {
        self.0.values().flatten().min().copied()
    }
}

/// Runs until it is dropped.
pub async fn run(claims: Arc<ClaimManager>, node: String) {
    let Some(client) = &claims.client else { return std::future::pending().await };
    let slices: Api<ResourceSlice> = Api::all(client.clone());
    let of_node = format!("spec.nodeName={node}");
    let mut absent = AbsentDrivers::default();
    // Drivers from before our start may never come back.
    let found = published(&slices, &of_node).await;
    absent.update(found.into_iter().map(|driver| (driver, false)).collect(), Instant::now());
    loop {
        let changed = claims.drivers.changed.notified();
        absent.update(claims.drivers.presence(), Instant::now());
        for driver in absent.due(Instant::now()) {
            let selected = ListParams::default().fields(&format!("{of_node},spec.driver={driver}"));
            let next = match slices.delete_collection(&DeleteParams::default(), &selected).await {
                Ok(_) => {
                    tracing::info!(driver, "DRA driver stays away; deleted its ResourceSlices");
                    None
                }
                Err(error) => {
                    warn_once!(
                        &driver,
                        error,
                        driver,
                        "cannot delete the ResourceSlices of an absent driver, retrying"
                    );
                    Some(Instant::now() + RETRY)
                }
            };
            absent.0.insert(driver, next);
        }
        match absent.next() {
            Some(at) => drop(tokio::time::timeout_at(at, changed).await),
            None => changed.await,
        }
    }
}

/// Returns the drivers that have slices for this node.
async fn published(slices: &Api<ResourceSlice>, of_node: &str) -> Vec<String> {
    loop {
        match slices.list(&ListParams::default().fields(of_node)).await {
            Ok(list) => return list.items.into_iter().map(|slice| slice.spec.driver).collect(),
            Err(error) => tracing::debug!(%error, "cannot list the node's ResourceSlices, retrying"),
        }
        tokio::time::sleep(RETRY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_driver_has_time_to_come_back() {
        let mut absent = AbsentDrivers::default();
        let start = Instant::now();
        let presence = |a, b| vec![("a".to_owned(), a), ("b".to_owned(), b)];
        absent.update(presence(false, true), start);
        let later = start + DELAY;
        absent.update(presence(false, false), later);
        assert_eq!((absent.due(later), absent.next()), (vec!["a".to_owned()], Some(later)));
        absent.0.insert("a".to_owned(), None);
        absent.update(presence(false, true), later);
        assert_eq!((absent.due(later + DELAY), absent.next()), (vec![], None));
        absent.update(presence(true, true), later);
        assert!(absent.0.is_empty());
    }
}
