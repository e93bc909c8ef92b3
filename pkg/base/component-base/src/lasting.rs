//! The lasting problems of this process, for `coracle status`. A component that logs a failure which clients or pods
//! notice also notes it here. A server reads the list when it is asked, and an agent keeps it in a condition of its Node.
//!
//! While the list is empty, it costs no timer.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::LazyLock;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// A retry loop has a lasting problem once it has failed so often, and for so long.
const FAILURES_MIN: u32 = 3;
const DURATION_MIN: Duration = Duration::from_secs(20);
/// A failure counts for so long, unless it is known to have ended.
const MEMORY: Duration = Duration::from_secs(60);
const ENTRIES_MAX: usize = 64;
const CAUSE_CHARACTERS_MAX: usize = 600;

static LIST: LazyLock<watch::Sender<ProblemList>> = LazyLock::new(watch::Sender::default);
static QUESTIONS: LazyLock<watch::Sender<()>> = LazyLock::new(watch::Sender::default);

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Course {
    Standing,
    Recent,
    Repeating,
}

/// One kind of problem. Its users keep it in a constant.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ProblemKind {
    /// A fixed word for programs.
    pub reason: &'static str,
    pub remedy: &'static str,
    /// Whether the machine that notices it is innocent.
    pub is_of_cluster: bool,
    course: Course,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct LastingProblem {
    pub kind: ProblemKind,
    pub cause: String,
}

impl ProblemKind {
    /// It lasts from [`Self::note`] until [`Self::end`].
    pub const fn standing(reason: &'static str, remedy: &'static str) -> Self {
        Self { reason, remedy, is_of_cluster: false, course: Course::Standing }
    }

    /// For work that only a client's request repeats. Each failure counts for a minute.
    pub const fn recent(reason: &'static str, remedy: &'static str) -> Self {
        Self { course: Course::Recent, ..Self::standing(reason, remedy) }
    }

    /// For a loop that retries at least once a minute. A few failures do not count.
    pub const fn repeating(reason: &'static str, remedy: &'static str) -> Self {
        Self { course: Course::Repeating, ..Self::standing(reason, remedy) }
    }

    #[must_use]
    pub const fn of_cluster(self) -> Self {
        Self { is_of_cluster: true, ..self }
    }

    /// `subject` tells several problems of this kind apart. Only `cause` is shown.
    pub fn note(&self, subject: &str, cause: impl Display) {
        let cause = format!("{:.CAUSE_CHARACTERS_MAX$}", cause.to_string());
        LIST.send_modify(|list| list.note(*self, subject, cause, Instant::now()));
    }

    pub fn end(&self, subject: &str) {
        self.end_where(|known| known == subject);
    }

    pub fn end_all(&self) {
        self.end_where(|_| true);
    }

    /// Notes an error after the words `what`, and ends the problem after a success.
    pub fn follow<T, E: Display>(&self, subject: &str, what: impl Display, outcome: &Result<T, E>) {
        match outcome {
            Ok(_) => self.end(subject),
            Err(error) => self.note(subject, format_args!("{what}: {error}")),
        }
    }

    fn end_where(&self, is_meant: impl Fn(&str) -> bool) {
        // Requests come here after each success, so they take no exclusive lock as long as all is well.
        if LIST.borrow().0.is_empty() {
            return;
        }
        LIST.send_if_modified(|list| {
            list.0.extract_if(.., |(reason, subject), _| *reason == self.reason && is_meant(subject)).count() > 0
        });
    }
}

pub fn current() -> Vec<LastingProblem> {
    LIST.borrow().at(Instant::now())
}

/// Waits until the problems differ from `known`, and returns them.
pub async fn other_than(known: &[LastingProblem]) -> Vec<LastingProblem> {
    let mut changes = LIST.subscribe();
    loop {
        let now = Instant::now();
        let (problems, next_end) = {
            let list = changes.borrow_and_update();
            (list.at(now), list.0.values().filter_map(Entry::end).filter(|end| *end > now).min())
        };
        if problems != known {
            return problems;
        }

        // The sender is static, so the channel never closes.
        match next_end {
            Some(end) => drop(timeout_at(end, changes.changed()).await),
            None => drop(changes.changed().await),
        }
    }
}

/// Tells the components that somebody wants the status. Those that have no timer for a check run it now.
pub fn ask() {
    QUESTIONS.send_replace(());
}

/// Changes with each call of [`ask`].
pub fn questions() -> watch::Receiver<()> {
    QUESTIONS.subscribe()
}

/// The keys are the reason and the subject.
#[derive(Default)]
struct ProblemList(BTreeMap<(&'static str, String), Entry>);

struct Entry {
    problem: LastingProblem,
    failures: u32,
    first: Instant,
    last: Instant,
    /// When the cause was taken.
    described: Instant,
}

impl Entry {
    fn end(&self) -> Option<Instant> {
        (self.problem.kind.course != Course::Standing).then(|| self.last + MEMORY)
    }

    fn is_over(&self, now: Instant) -> bool {
        self.end().is_some_and(|end| now >= end)
    }

    fn is_certain(&self) -> bool {
        self.problem.kind.course != Course::Repeating
            || (self.failures >= FAILURES_MIN && self.last - self.first >= DURATION_MIN)
    }
}

impl ProblemList {
    fn note(&mut self, kind: ProblemKind, subject: &str, cause: String, now: Instant) {
        self.0.retain(|_, entry| !entry.is_over(now));
        let key = (kind.reason, subject.to_owned());
        let problem = LastingProblem { kind, cause };
        if let Some(entry) = self.0.get_mut(&key) {
            // An error may read differently each time, and each new text costs a write of the Node.
            if kind.course == Course::Standing || !entry.is_certain() || now - entry.described >= MEMORY {
                (entry.problem, entry.described) = (problem, now);
            }
            (entry.failures, entry.last) = (entry.failures.saturating_add(1), now);
        } else if self.0.len() < ENTRIES_MAX {
            self.0.insert(key, Entry { problem, failures: 1, first: now, last: now, described: now });
        }
    }

    fn at(&self, now: Instant) -> Vec<LastingProblem> {
        let lasting = self.0.values().filter(|entry| entry.is_certain() && !entry.is_over(now));
        lasting.map(|entry| entry.problem.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The cause that is listed at the second `asked`, after failures at these seconds.
    fn listed(kind: ProblemKind, failures: &[u64], asked: u64) -> Option<String> {
        let start = Instant::now();
        let mut list = ProblemList::default();
        for second in failures {
            list.note(kind, "", second.to_string(), start + Duration::from_secs(*second));
        }
        list.at(start + Duration::from_secs(asked)).pop().map(|problem| problem.cause)
    }

    #[test]
    fn each_course_has_its_beginning_and_its_end() {
        let [standing, recent, repeating] =
            [ProblemKind::standing, ProblemKind::recent, ProblemKind::repeating].map(|kind| kind("A", ""));
        for (kind, failures, asked, expected) in [
            (standing, &[0, 1][..], 9000, Some("1")),
            (recent, &[0], 59, Some("0")),
            (recent, &[0], 60, None),
            (repeating, &[0, 1, 2, 3], 30, None),
            (repeating, &[0, 30], 30, None),
            (repeating, &[0, 10, 20, 30], 30, Some("20")),
            (repeating, &[0, 10, 20, 50, 80], 80, Some("80")),
            (repeating, &[0, 10, 20], 80, None),
            (repeating, &[0, 10, 20, 80], 80, None),
        ] {
            assert_eq!(listed(kind, failures, asked).as_deref(), expected, "{kind:?} {failures:?} {asked}");
        }
    }

    #[test]
    fn a_success_ends_only_its_own_problem() {
        const KIND: ProblemKind = ProblemKind::standing("OfThisTest", "");
        let causes = || Vec::from_iter(current().into_iter().filter(|it| it.kind == KIND).map(|it| it.cause));
        for subject in ["a", "b"] {
            KIND.follow(subject, subject, &Err::<(), _>("broken"));
        }
        KIND.follow("a", "a", &Ok::<_, &str>(()));
        assert_eq!(causes(), ["b: broken"]);

        KIND.end_all();
        assert!(causes().is_empty());
    }
}
