//! Runs the tests concurrently and prints a line for each.

use std::panic::AssertUnwindSafe;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use futures::{FutureExt as _, StreamExt as _};
use kube::Client;
use testkit::{TestLabel, TestNotes, TestReport, TestSelection};

use crate::kubectl::Kubectl;
use crate::{Cluster, Test, beyond, tests};

/// Number of concurrent tests. Tests mostly wait.
const AT_ONCE: usize = 12;
/// Time limit for a test.
const LIMIT: Duration = Duration::from_secs(600);
/// Tests that would disturb others, for example by removing all history, run last.
const ALONE: &[&str] = &[
    "chunking::an_expired_token_continues_inconsistently",
    "taints::eviction_after_the_tolerated_time",
    "taints::eviction_cancelled",
];

/// Returns the tests to run for the arguments of [`TestSelection`].
pub fn choose(arguments: &[impl AsRef<str>]) -> anyhow::Result<Option<Vec<Test>>> {
    TestSelection::parse(arguments)?.choose(tests::all().chain(beyond::all()), |test| test.name)
}

/// Runs the tests, and fails if one of them does.
pub async fn run(
    client: &Client,
    kubectl: &Kubectl,
    tests: Vec<Test>,
    label: impl Fn(&str) -> TestLabel,
) -> anyhow::Result<()> {
    let report = TestReport::new(tests.len());
    let reported = async |test: Test| {
        let started = Instant::now();
        let one = AssertUnwindSafe(one(client, kubectl, test)).catch_unwind();
        let outcome = match tokio::time::timeout(LIMIT, one).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(panic)) => Err(testkit::panic_error(&*panic)),
            Err(_) => Err(anyhow::anyhow!("not done within {LIMIT:?}")),
        };
        report.add(label(test.name), started, outcome);
    };
    let (alone, together): (Vec<Test>, Vec<Test>) = tests.into_iter().partition(|test| ALONE.contains(&test.name));
    futures::stream::iter(together).for_each_concurrent(AT_ONCE, &reported).await;
    futures::stream::iter(alone).for_each(&reported).await;
    report.finish()
}

async fn one(client: &Client, kubectl: &Kubectl, test: Test) -> anyhow::Result<TestNotes> {
    let cluster = Cluster::prepare(client.clone(), kubectl.clone(), test.name).await.context("a namespace")?;
    let outcome = (test.run)(&cluster).await;
    outcome.and(cluster.clean().await.context("cleaning up"))?;
    Ok(cluster.notes.into_inner())
}
