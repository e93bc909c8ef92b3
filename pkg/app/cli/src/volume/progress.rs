//! Tells people what the volumes are doing, and how their requests have ended.

use std::io::IsTerminal as _;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use bytesize::ByteSize;
use client::{Cached as _, ObjectKey};
use indicatif::ProgressBar;
use volume_api::job::Progress;
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::{OperationStatus, OperationStep, VolumeOperation};

use crate::output::printable;

/// The time between two lines of progress, if the output is no terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(10);
const TICK: Duration = Duration::from_millis(200);

fn describe(progress: Option<&Progress>) -> Option<String> {
    progress.filter(|it| !it.activity.is_empty()).map(|it| match it.total {
        0 => it.activity.clone(),
        total => format!("{}, {} of {}", it.activity, ByteSize(it.done.min(total)), ByteSize(total)),
    })
}

pub fn operation_activity(operation: &VolumeOperation) -> String {
    let status = &operation.status;
    let noun = operation.spec.action.noun();
    if *status == OperationStatus::default() && operation.metadata.finalizers.is_none() {
        return format!("{noun}: waiting for the controller");
    }

    let to = status.claims.first().map(|plan| format!(" to {}", plan.node)).unwrap_or_default();
    let doing = describe(status.progress.as_ref()).unwrap_or_else(|| status.step.describe().to_owned());
    let trouble = if status.message.is_empty() { String::new() } else { format!(" ({})", status.message) };
    format!("{noun}{to}: {doing}{trouble}")
}

/// The progress of a backup.
pub fn record_activity(volume: &LocalVolume) -> Option<String> {
    let record = &volume.record;
    describe(record.progress.as_ref())
        .or_else(|| record.backup_request.as_ref().map(|_| "waiting for its backup".to_owned()))
}

/// A spinner on a terminal, and otherwise a line every few seconds.
pub struct ProgressLine {
    bar: ProgressBar,
    last_line: Instant,
}

impl ProgressLine {
    pub fn new() -> Self {
        let bar = ProgressBar::new_spinner();
        bar.enable_steady_tick(TICK);
        Self { bar, last_line: Instant::now() }
    }

    pub fn show(&mut self, text: &str) {
        self.bar.set_message(printable(text));
        if !std::io::stderr().is_terminal() && self.last_line.elapsed() >= LINE_INTERVAL {
            eprintln!("{}", printable(text));
            self.last_line = Instant::now();
        }
    }

    pub fn suspend(&self, print: impl FnOnce()) {
        self.bar.suspend(print);
    }

    /// Returns after the change, or when the next line is due. Fails at Ctrl-C.
    pub async fn wait_for(&self, change: impl Future) -> anyhow::Result<()> {
        tokio::select! {
            _ = tokio::time::timeout(LINE_INTERVAL, change) => Ok(()),
            _ = tokio::signal::ctrl_c() => bail!("the work goes on; `coracle status` shows it"),
        }
    }
}

/// The results of one command. A single failure becomes the command's error; all other results get a line.
#[derive(Default)]
pub struct Tally {
    successes: usize,
    failures: Vec<String>,
}

impl Tally {
    pub fn add(&mut self, claim: &ObjectKey, result: Result<String, String>) {
        let (Ok(message) | Err(message)) = &result;
        let names_claim = message.starts_with(&format!("{claim} "));
        let line = printable(&if names_claim { message.clone() } else { format!("{claim}: {message}") });
        if result.is_ok() {
            self.successes += 1;
            println!("{line}");
        } else {
            self.failures.push(line);
        }
    }

    pub fn add_operation(&mut self, ended: &VolumeOperation) {
        if ended.status.claims.iter().all(|plan| plan.message.is_empty()) {
            for claim in &ended.spec.claims {
                self.add(&ObjectKey::new(ended.namespace(), claim), Err(ended.status.message.clone()));
            }
            return;
        }
        for plan in &ended.status.claims {
            let message = plan.message.clone();
            let result = if ended.status.step == OperationStep::Complete { Ok(message) } else { Err(message) };
            self.add(&ObjectKey::new(ended.namespace(), &plan.claim), result);
        }
    }

    pub fn finish(mut self) -> anyhow::Result<()> {
        let failed = self.failures.len();
        if (failed, self.successes) == (1, 0) {
            bail!(self.failures.remove(0));
        }
        ensure!(failed == 0, "it failed for {failed} of {} volumes", failed + self.successes);
        Ok(())
    }
}

/// The failures come last, also if the command is interrupted.
impl Drop for Tally {
    fn drop(&mut self) {
        for line in &self.failures {
            eprintln!("{line}");
        }
    }
}
