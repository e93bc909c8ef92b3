//! Each controller reaches its goal although any one of its writes fails: it is refused, loses its response, meets an
//! object that somebody has deleted or replaced, or the process ends in the middle.
//!
//! A script is played once to count the writes of its controller, and then again with a random [`Fault`] at each write.
//! The seed is printed. Cases run side by side, each in its own namespace.
//!
//! Normally a sample of the cases is played. `FAULTS_ALL=1` tries every fault at each write, `SEED` repeats a
//! choice, `SCRIPT=job` plays only the scripts of controllers whose names contain `job`, and `FAULTS_LOG=debug` shows what
//! the controllers log.
//!
//! [`Fault`]: crate::running::faults::Fault

mod game;
mod script;
mod scripts;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use component_base::clock::{Clock, SystemClock};
use controller::{LoadBalancerSettings, LocalStorage};
use serde_json::json;

use crate::running::{Options, prepare};

/// Everything that can be switched on.
fn options() -> Options {
    let pool = vec!["10.99.0.1".parse().unwrap()..="10.99.255.254".parse().unwrap()];
    Options {
        local_storage: LocalStorage::Enabled { path: "/data".to_owned() },
        load_balancer: Some(LoadBalancerSettings { pool, ..LoadBalancerSettings::default() }),
        cluster_cidr: Some("10.0.0.0/8".parse().unwrap()),
        ..Options::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn controllers_reach_their_goal_whatever_fails() {
    game::play(scripts::all(), options()).await;
}

/// A clock that is years ahead.
struct Ahead;

impl Clock for Ahead {
    fn now(&self) -> Instant {
        SystemClock.now()
    }

    fn wall(&self) -> Duration {
        SystemClock.wall() + Duration::from_hours(3 * 365 * 24)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn old_objects_go_whatever_fails() {
    let since = json!({
        "metadata": { "name": "kube-apiserver-legacy-service-account-token-tracking" }, "data": { "since": "2020-01-01" },
    });
    let before = vec![("/api/v1/namespaces/kube-system/configmaps", since)];
    game::play(scripts::old::all(), Options { clock: Some(Arc::new(Ahead)), before, ..options() }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_controller_has_a_script() {
    let (_api, config) = prepare(options()).await;
    let scripts: BTreeSet<_> =
        scripts::all().iter().chain(&scripts::old::all()).map(|script| script.controller).collect();
    let names: BTreeSet<_> = controller::names(&config).into_iter().map(|(name, _)| name).collect();
    assert_eq!(scripts, names, "each controller has a script in faults/scripts");
}
