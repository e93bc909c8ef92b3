//! Runs the tests concurrently and prints a line for each.

use std::panic::AssertUnwindSafe;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use futures::{FutureExt as _, StreamExt as _};
use kube::Client;

use crate::kubectl::Kubectl;
use crate::{Cluster, Test, beyond, tests};

/// Number of concurrent tests. Tests mostly wait.
const AT_ONCE: usize = 12;
/// Time limit for a test.
const LIMIT: Duration = Duration::from_secs(240);
/// Tests that would disturb others, for example by removing all history, run last.
const ALONE: &[&str] = &[
    "chunking::an_expired_token_continues_inconsistently",
    "taints::eviction_after_the_tolerated_time",
    "taints::eviction_cancelled",
];

/// Runs the tests whose names contain a filter, or all tests, and returns the names of those that failed.
pub async fn run(client: &Client, kubectl: &Kubectl, filters: &[String]) -> anyhow::Result<Vec<&'static str>> {
    let all = tests::all().chain(beyond::all());
    let chosen = all.filter(|t| filters.is_empty() || filters.iter().any(|f| t.name.contains(f.as_str())));
    let (alone, together): (Vec<Test>, Vec<Test>) = chosen.partition(|t| ALONE.contains(&t.name));
    anyhow::ensure!(!alone.is_empty() || !together.is_empty(), "no test is named like {filters:?}");
    let failures = async |tests: Vec<Test>, at_once| {
        let outcomes = futures::stream::iter(tests).map(|t| reported(client, kubectl, t)).buffer_unordered(at_once);
        outcomes.filter_map(async |(test, passed)| (!passed).then_some(test)).collect::<Vec<Test>>().await
    };
    let mut failed = failures(together, AT_ONCE).await;
    failed.extend(failures(alone, 1).await);
    Ok(failed.into_iter().map(|test| test.name).collect())
}

/// Runs a test and prints the result.
async fn reported(client: &Client, kubectl: &Kubectl, test: Test) -> (Test, bool) {
    let begun = Instant::now();
    let one = AssertUnwindSafe(one(client, kubectl, test)).catch_unwind();
    let outcome = match tokio::time::timeout(LIMIT, one).await {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(_)) => Err(anyhow::anyhow!("panicked")),
        Err(_) => Err(anyhow::anyhow!("not done within {LIMIT:?}")),
    };
    let seconds = begun.elapsed().as_secs_f64();
    match &outcome {
        Ok(()) => println!("PASS {} ({seconds:.1} s)", test.name),
        Err(error) => println!("FAIL {} ({seconds:.1} s): {error:#}", test.name),
    }
    (test, outcome.is_ok())
}

async fn one(client: &Client, kubectl: &Kubectl, test: Test) -> anyhow::Result<()> {
    let cluster = Cluster::prepare(client.clone(), kubectl.clone(), test.name).await.context("a namespace")?;
    let outcome = (test.run)(&cluster).await;
    outcome.and(cluster.clean().await.context("cleaning up"))
}
