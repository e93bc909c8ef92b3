//! Kubernetes' conformance tests, written anew for any running cluster.
//!
//! `table.tsv` maps each upstream test in scope to the test here that covers its description; `tests/table.rs` checks
//! that no name in `codenames.txt` is missing. A test is an `async fn(&Cluster)`. It gets a namespace, states its
//! expectations in sentences, and fails with the violated rule and the server's response. Start reading at
//! [`operations`], the common path for the "API operations" of every kind, and at [`case`] for pods with volumes; then
//! at any file of [`tests`].
//!
//! The end-to-end program runs all tests concurrently on two nodes: `e2e conformance`. Its example of the same name runs
//! them against an existing server, such as upstream's, to check the tests themselves.

/// Lists a module's tests by name.
macro_rules! tests {
    ($module:ident: $($name:ident),* $(,)?) => {
        pub const TESTS: &[$crate::Test] = &[$($crate::Test {
            name: concat!(stringify!($module), "::", stringify!($name)),
            run: |cluster| Box::pin($name(cluster)),
        }),*];
    };
}

/// Lists a module's [`Case`](case::Case)s. Each is an expression that may use `cluster` and fail.
macro_rules! cases {
    ($module:ident($cluster:ident): $($name:ident: $case:expr;)*) => {
        pub const TESTS: &[$crate::Test] = &[$($crate::Test {
            name: concat!(stringify!($module), "::", stringify!($name)),
            run: |$cluster| Box::pin(async move { $case.run($cluster).await }),
        }),*];
    };
}

pub mod beyond;
pub mod case;
pub mod cluster;
pub mod container;
pub mod custom;
pub mod extension;
pub mod kinds;
pub mod kubectl;
pub mod logs;
pub mod must;
pub mod operations;
pub mod resource;
pub mod run;
pub mod samples;
pub mod tests;
pub mod visitor;
pub mod wait;
pub mod watch;
pub mod websocket;

use futures::future::LocalBoxFuture;

pub use crate::cluster::Cluster;

/// A test and its name in the table: `module::function`.
#[derive(Clone, Copy)]
pub struct Test {
    pub name: &'static str,
    pub run: fn(&Cluster) -> LocalBoxFuture<'_, anyhow::Result<()>>,
}
