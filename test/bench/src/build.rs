//! The first build from source, as `hack/up` does it.

use std::process::Command;
use std::time::Instant;

use anyhow::ensure;

use crate::node::children_cpu_ticks;
use crate::report::Report;

/// Builds in a directory of its own, with crates that are already downloaded.
pub fn first(report: &mut Report) -> anyhow::Result<()> {
    let repository = e2e::host::repository();
    let target = repository.join("build/first-build");
    if target.exists() {
        std::fs::remove_dir_all(&target)?;
    }
    ensure!(Command::new("cargo").arg("fetch").current_dir(&repository).status()?.success(), "crates are missing");
    let begun = Instant::now();
    let before = children_cpu_ticks(std::process::id())?;
    let built = Command::new("bash")
        .args(["-c", ". hack/lib/common.sh; choose_build fast; build_bins coracle"])
        .current_dir(&repository)
        .env("CARGO_TARGET_DIR", &target)
        .status()?
        .success();
    let seconds = begun.elapsed().as_secs_f64();
    // A tick is a hundredth of a second.
    let cpu = (children_cpu_ticks(std::process::id())? - before) / 100.0;
    std::fs::remove_dir_all(&target)?;
    ensure!(built, "the build failed");
    report.add("first build", "coracle", seconds, "s", format!("({cpu:.0} s of CPU time)"));
    Ok(())
}
