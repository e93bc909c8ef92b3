//! [`Wait`], with which all tests wait. Their [`seeds()`]. Lists, filters, skips and reports for the suites that need a cluster.
//!
//! A suite picks its tests with [`TestSelection`], runs each of them once, and gives the results to a [`TestReport`].
//! A [`PoolJob`] runs a whole suite beside others.
//! libtest-mimic does not fit: it wants tests that own their data and can move between threads, and ours share a cluster.

pub mod examples;
mod lanes;
mod notes;
mod pool;
mod records;
mod report;
mod results;
mod saved_forms;
mod seeds;
mod selection;
mod wait;

/// For the checks of a [`Wait`], in crates that do not use anyhow.
pub use anyhow::{bail, ensure};
pub use lanes::{end_with_parent, run_child, run_in_lanes};
pub use notes::{TestNotes, expect_within, skip, slow, summarize, timed};
pub use pool::{PoolJob, end_with_pool};
pub use records::{WORK_DIR, repository, work_dir};
pub use report::{TestReport, exit_code, panic_error};
pub use results::TestLabel;
pub use saved_forms::assert_saved_forms;
pub use seeds::{SEED, chosen_seeds, seed, seeds};
pub use selection::TestSelection;
pub use wait::{HANG_LIMIT, Wait};
