//! What the director has seen on all machines, by one clock. It is also the log of the run.

use std::cell::{Ref, RefCell};
use std::time::Duration;

use apimachinery::meta::ObjectExt as _;
use tokio::time::Instant;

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

    pub fn add(&self, machine: &str, what: Happening) {
        let at = self.begun.elapsed();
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
}

/// Records for the tests of rules, each as seconds, machine and happening.
#[cfg(test)]
pub fn records(all: impl IntoIterator<Item = (u64, &'static str, Happening)>) -> Vec<Record> {
    let record =
        |(at, machine, what): (u64, &str, _)| Record { at: Duration::from_secs(at), machine: machine.into(), what };
    all.into_iter().map(record).collect()
}
