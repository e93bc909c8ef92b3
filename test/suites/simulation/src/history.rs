//! What the director has seen on all machines, by one clock. It is also the log of the run.

use std::cell::{Ref, RefCell};
use std::time::Duration;

use apimachinery::meta::ObjectExt as _;
use tokio::time::Instant;

use crate::kinds::Act;

/// What the director or a rule looks for in the log of a server. A campaign must see each of them.
#[derive(Clone, Copy, Debug)]
pub enum LogText {
    IsReady,
    /// A server logs this at each stop, also before it restarts itself.
    Stops,
    RestartsForSettings,
    IsAskedToAdmit,
    Creates,
    TakesVip,
    Replaced,
    WentBack,
}

impl LogText {
    pub const ALL: [Self; 8] = [
        Self::IsReady,
        Self::Stops,
        Self::RestartsForSettings,
        Self::IsAskedToAdmit,
        Self::Creates,
        Self::TakesVip,
        Self::Replaced,
        Self::WentBack,
    ];

    /// A line has one of these.
    pub fn parts(self) -> &'static [&'static str] {
        match self {
            Self::IsReady => &["the API server is ready"],
            Self::Stops => &["stopping; containers keep running"],
            Self::RestartsForSettings => &["restarting for new settings of the cluster"],
            Self::IsAskedToAdmit => &["requests to join"],
            Self::Creates => &["no cluster has the virtual IP"],
            Self::TakesVip => &["taking a virtual IP"],
            Self::Replaced => {
                &["reset or restored without this server", "from before its cluster was reset or restored"]
            }
            Self::WentBack => &["this server has gone back to older data"],
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum Happening {
    /// A line of a program's output, or a note of the director.
    Said(String),
    /// From a server's audit log.
    Request(AuditedRequest),
    /// `/readyz` has passed for the first time since a start.
    Ready,
    Ended {
        status: String,
        is_caused: bool,
    },
    Paused,
    Resumed,
    PowerCut,
    /// An entry of the ledger, which was sent at that time.
    Acknowledged {
        number: usize,
        sent: Duration,
    },
    Act(Act),
    /// The administrator has given the server another store, or none.
    DataReplaced,
    /// Since the act, the cluster may have gone back to an earlier state, or run twice.
    Forked,
    RoundEnded,
}

#[derive(Clone, Debug, PartialEq)]
pub struct AuditedRequest {
    pub id: String,
    pub user: String,
    pub verb: String,
    pub path: String,
    /// `None` when it begins.
    pub code: Option<i64>,
}

impl Happening {
    pub fn of_output(line: String) -> Self {
        let event = line.starts_with('{').then(|| apimachinery::tree::parse_text(&line).ok()).flatten();
        let Some(event) = event else { return Self::Said(line) };
        let text = |path| event.str_at(path).to_owned();
        Self::Request(AuditedRequest {
            id: text("auditID"),
            user: text("user/username"),
            verb: text("verb"),
            path: text("requestURI"),
            code: event.i64_at("responseStatus/code"),
        })
    }

    pub fn says(&self, part: &str) -> bool {
        matches!(self, Self::Said(line) if line.contains(part))
    }

    /// Whether it is the line with which a program says why it ends.
    pub fn is_last_error(&self) -> bool {
        matches!(self, Self::Said(line) if line.starts_with("error: "))
    }

    pub fn has(&self, text: LogText) -> bool {
        text.parts().iter().any(|part| self.says(part))
    }
}

#[derive(Clone, Debug)]
pub struct Record {
    pub at: Duration,
    pub machine: String,
    pub what: Happening,
}

pub struct History {
    begun: Instant,
    records: RefCell<Vec<Record>>,
}

impl History {
    pub fn new() -> Self {
        Self { begun: Instant::now(), records: RefCell::default() }
    }

    pub fn now(&self) -> Duration {
        self.begun.elapsed()
    }

    pub fn add(&self, machine: &str, what: Happening) {
        let at = self.now();
        let begin = format!("{:8.3} {machine:8}", at.as_secs_f64());
        match &what {
            Happening::Said(line) => println!("{begin} {line}"),
            Happening::Request(AuditedRequest { code: None, .. }) => {}
            Happening::Request(AuditedRequest { user, verb, path, code: Some(code), .. }) => {
                println!("{begin} {code} for {user}: {verb} {path}");
            }
            other => println!("{begin} {other:?}"),
        }
        self.records.borrow_mut().push(Record { at, machine: machine.to_owned(), what });
    }

    pub fn note(&self, machine: &str, text: &str) {
        self.add(machine, Happening::Said(text.to_owned()));
    }

    pub fn records(&self) -> Ref<'_, Vec<Record>> {
        self.records.borrow()
    }

    pub fn has_round_forked(&self) -> bool {
        let records = self.records();
        let mut round = records.iter().rev().take_while(|record| record.what != Happening::RoundEnded);
        round.any(|record| record.what == Happening::Forked)
    }
}

/// The stretches in which the cluster had a single history. One ends with an act that forks it, and the next begins with
/// the next round.
pub fn timelines(records: &[Record]) -> Vec<&[Record]> {
    let mut found = Vec::new();
    let (mut begin, mut act) = (Some(0), 0);
    for (position, record) in records.iter().enumerate() {
        if record.what == Happening::Forked {
            found.extend(begin.take().map(|begin| &records[begin..act]));
        }
        match record.what {
            Happening::Act(_) => act = position,
            Happening::RoundEnded => begin = begin.or(Some(position)),
            _ => {}
        }
    }
    found.extend(begin.map(|begin| &records[begin..]));
    found
}

/// Records for the tests of rules, each as seconds, machine and happening.
#[cfg(test)]
pub fn records(all: impl IntoIterator<Item = (u64, &'static str, Happening)>) -> Vec<Record> {
    let record =
        |(at, machine, what): (u64, &str, _)| Record { at: Duration::from_secs(at), machine: machine.into(), what };
    all.into_iter().map(record).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_time_from_a_forking_act_to_the_end_of_its_round_is_left_out() {
        let act = || Happening::Act(Act::all().next().unwrap());
        let all =
            [act(), Happening::RoundEnded, act(), Happening::Forked, Happening::Forked, Happening::RoundEnded, act()];
        let records = records((0..).zip(all).map(|(at, what)| (at, "a", what)));

        let times = timelines(&records).into_iter().map(|part| Vec::from_iter(part.iter().map(|it| it.at.as_secs())));
        assert_eq!(Vec::from_iter(times), [[0, 1], [5, 6]]);
    }
}
