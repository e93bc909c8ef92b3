//! One entry of the list behind `coracle status`, its JSON, the metric `coracle_problem` and its alert.

use serde::{Deserialize, Serialize};

/// The values of [`Problem::area`]. They are texts, so that a command can show an area that a later server adds.
pub mod area {
    pub const SERVERS: &str = "servers";
    pub const NODES: &str = "nodes";
    pub const NETWORK: &str = "network";
    pub const CERTIFICATES: &str = "certificates";
    pub const BACKUPS: &str = "backups";
    pub const VOLUMES: &str = "volumes";
    pub const SETTINGS: &str = "settings";
    pub const CHARTS: &str = "charts";
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Problem {
    pub area: String,
    /// A fixed word for programs.
    pub reason: String,
    /// The machine or the object. It is empty for the whole cluster.
    pub subject: String,
    /// Names the subject and the cause.
    pub message: String,
    pub remedy: String,
    /// Whether it fails `coracle status` without `--strict`. Scripts rely on that exit code, so no new kind does.
    pub fails_status: bool,
}

impl Problem {
    pub fn new(area: &str, reason: &str, subject: &str, message: String, remedy: &str) -> Self {
        Self {
            area: area.to_owned(),
            reason: reason.to_owned(),
            subject: subject.to_owned(),
            message,
            remedy: remedy.to_owned(),
            fails_status: false,
        }
    }

    /// A check that could not run has not passed.
    pub fn unchecked(area: &str, what: &str, why: &str) -> Self {
        let remedy = "Repair or upgrade the servers, then run `coracle status` as root on one of them.";
        Self::new(area, "NotChecked", "", format!("{what} cannot be checked: {why}"), remedy)
    }

    /// The clock of a server or a node is `ahead` seconds ahead of `reference`.
    pub fn of_clock(area: &str, machine: &str, ahead: i64, reference: &str) -> Option<Self> {
        let direction = if ahead > 0 { "ahead of" } else { "behind" };
        let message = format!("the clock of {machine} is {} s {direction} {reference}", ahead.unsigned_abs());
        // The correction is relative, so it is right whenever it is typed.
        let remedy = format!(
            "Run `timedatectl set-ntp true` on {machine}. If it reaches no time server, and the other time is the right one, \
             `date -s @$(($(date +%s) {} {}))` there corrects it once.",
            if ahead > 0 { '-' } else { '+' },
            ahead.unsigned_abs()
        );
        (ahead.unsigned_abs() > CLOCK_SECONDS_MAX).then(|| Self::new(area, WRONG_CLOCK, machine, message, &remedy))
    }

    #[must_use]
    pub fn failing_status(self) -> Self {
        Self { fails_status: true, ..self }
    }
}

pub const CUT_OFF: &str = "ServerCutOff";
pub const WRONG_CLOCK: &str = "WrongClock";
/// More than the delay of a message between busy machines.
pub const CLOCK_SECONDS_MAX: u64 = 30;

/// The messages of the problems that fail `coracle status` without `--strict`.
pub fn failures(problems: &[Problem]) -> Vec<&str> {
    problems.iter().filter(|problem| problem.fails_status).map(|problem| &*problem.message).collect()
}
