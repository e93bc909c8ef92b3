//! The progress of a command.

use std::time::Duration;

use dev_cluster::Progress;
use indicatif::ProgressBar;

const SPINNER_INTERVAL: Duration = Duration::from_millis(100);

/// Shows the steps beside a spinner, or as lines where there is no terminal. Nothing is drawn before the first step, so that
/// sudo can ask.
pub async fn with_progress<T>(work: impl AsyncFnOnce(Progress<'_>) -> T) -> T {
    let spinner = ProgressBar::new_spinner();
    let show = |step: &str| {
        if spinner.is_hidden() {
            return eprintln!("{step}");
        }
        spinner.set_message(step.to_owned());
        spinner.enable_steady_tick(SPINNER_INTERVAL);
    };
    let outcome = work(&show).await;
    spinner.finish_and_clear();
    outcome
}
