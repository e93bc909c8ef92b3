//! What clients ask of a few objects with one number each, and the record of the answers.
//!
//! It has no connection and no clock, because one of its users lives in virtual time and the other in real time.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::order::{self, Dated};
use crate::register::{self, Action, Operation};
use crate::watch::{Acknowledged, Listing};

/// The objects have this label, so that lists and watches can leave out others.
pub const LABEL: &str = "register";

/// A version of an object.
#[derive(Clone, Copy, Debug)]
struct Version {
    value: u64,
    revision: u64,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Get,
    List,
    Create,
    Update(Version),
    Delete(Version),
}

/// What one client has last seen of each object. It may be outdated.
#[derive(Default)]
pub struct Knowledge(BTreeMap<usize, Option<Version>>);

/// A request that is under way.
#[derive(Debug)]
pub struct Request {
    pub method: &'static str,
    /// What follows the path of the collection.
    pub suffix: String,
    /// `null` for a read.
    pub body: Value,
    register: usize,
    step: Step,
    /// It is also the value that the request writes.
    begun: u64,
}

/// The status and the body of a response, or `None` if none came.
pub type Response = Option<(u16, Value)>;

/// The observations of all clients.
#[derive(Clone, Default)]
pub struct Record {
    /// The operations of each object, by their beginning.
    registers: Vec<BTreeMap<u64, Operation>>,
    revisions: Vec<Dated>,
    pub writes: Vec<Acknowledged>,
    pub listings: Vec<Listing>,
    /// Responses that no history explains.
    odd: Vec<String>,
    /// Orders the beginnings and the ends of requests.
    time: u64,
}

pub fn revision_of(object: &Value) -> Option<u64> {
    object["metadata"]["resourceVersion"].as_str()?.parse().ok()
}

pub fn value_of(object: &Value) -> Option<u64> {
    object["metadata"]["annotations"]["value"].as_str()?.parse().ok()
}

/// An object with a value. With a revision, it replaces only that version.
pub fn object(name: &str, value: u64, revision: Option<u64>) -> Value {
    let mut metadata = json!({ "name": name, "labels": { LABEL: "" }, "annotations": { "value": value.to_string() } });
    if let Some(revision) = revision {
        metadata["resourceVersion"] = revision.to_string().into();
    }
    json!({ "metadata": metadata })
}

fn name_of(register: usize) -> String {
    format!("r{register}")
}

fn version_of(object: &Value) -> Option<Version> {
    Some(Version { value: value_of(object)?, revision: revision_of(object)? })
}

impl Request {
    /// What it does if it succeeds, unless it only reads.
    fn change(&self) -> Option<Action> {
        match self.step {
            Step::Get | Step::List => None,
            Step::Create => Some(Action::Swap(None, self.begun)),
            Step::Update(old) => Some(Action::Swap(Some(old.value), self.begun)),
            Step::Delete(old) => Some(Action::Remove(old.value)),
        }
    }
}

impl Record {
    pub fn new(registers: usize) -> Self {
        Self { registers: vec![BTreeMap::new(); registers], ..Self::default() }
    }

    /// The number of operations with a known outcome.
    pub fn known(&self) -> usize {
        self.registers.iter().flat_map(BTreeMap::values).filter(|operation| operation.ended.is_some()).count()
    }

    /// Chooses a client's next request with a random number.
    pub fn begin_any(&mut self, knowledge: &Knowledge, random: u32) -> Request {
        let register = (random / 20) as usize % self.registers.len();
        let step = match (random % 20, knowledge.0.get(&register).copied()) {
            (0, _) => Step::List,
            (1..7, _) | (_, None) => Step::Get,
            (_, Some(None)) | (7, _) => Step::Create,
            (8..10, Some(Some(old))) => Step::Delete(old),
            (_, Some(Some(old))) => Step::Update(old),
        };
        self.begin(register, step)
    }

    pub fn begin_list(&mut self) -> Request {
        self.begin(0, Step::List)
    }

    /// The outcome of a write is unknown until [`Self::end`], so a client may also give up.
    fn begin(&mut self, register: usize, step: Step) -> Request {
        self.time += 1;
        let (name, begun) = (name_of(register), self.time);
        let (method, suffix, body) = match step {
            Step::Get => ("GET", format!("/{name}"), Value::Null),
            Step::List => ("GET", format!("?labelSelector={LABEL}"), Value::Null),
            Step::Create => ("POST", String::new(), object(&name, begun, None)),
            Step::Update(old) => ("PUT", format!("/{name}"), object(&name, begun, Some(old.revision))),
            Step::Delete(old) => {
                let options = json!({ "preconditions": { "resourceVersion": old.revision.to_string() } });
                ("DELETE", format!("/{name}"), options)
            }
        };

        let request = Request { method, suffix, body, register, step, begun };
        if let Some(action) = request.change() {
            self.registers[register].insert(begun, Operation { action, begun, ended: None });
        }
        request
    }

    pub fn end(&mut self, request: &Request, response: Response, knowledge: &mut Knowledge) {
        self.time += 1;
        knowledge.0.remove(&request.register);
        let Some((code, body)) = response else { return };
        let (action, seen) = match (request.step, code, request.change()) {
            (Step::List, 200, _) => return self.end_list(request.begun, &body),
            (Step::Get, 200, _) => (Action::Read(value_of(&body)), Some(version_of(&body))),
            (Step::Get | Step::Update(_) | Step::Delete(_), 404, _) => (Action::Read(None), Some(None)),
            (_, 200 | 201, Some(change)) => (change, Some(self.acknowledge(request, &body))),
            (Step::Create, 409, _) => (Action::Differs(None), None),
            (Step::Update(old) | Step::Delete(old), 409, _) => (Action::Differs(Some(old.value)), None),
            // These promise that nothing was changed. A server with a wrong clock may not know the client.
            (_, 401 | 429 | 503, _) => {
                self.registers[request.register].remove(&request.begun);
                return;
            }
            (_, 500.., _) => return,
            _ => return self.odd.push(format!("{request:?} was answered with {code} {body}")),
        };

        self.note(request.register, action, request.begun);
        knowledge.0.extend(seen.map(|seen| (request.register, seen)));
    }

    fn note(&mut self, register: usize, action: Action, begun: u64) {
        self.registers[register].insert(begun, Operation { action, begun, ended: Some(self.time) });
    }

    /// Returns the version that the write has left.
    fn acknowledge(&mut self, request: &Request, body: &Value) -> Option<Version> {
        let (object, begun) = (name_of(request.register), request.begun);
        if let Step::Delete(old) = request.step {
            self.writes.push(Acknowledged { object, value: old.value, revision: None });
            return None;
        }

        let revision = revision_of(body).unwrap_or(0);
        self.writes.push(Acknowledged { object, value: begun, revision: Some(revision) });
        self.revisions.push(Dated { begun, ended: self.time, revision, write: true });
        Some(Version { value: begun, revision })
    }

    /// A list reads all objects at one revision.
    fn end_list(&mut self, begun: u64, list: &Value) {
        let mut listing = Listing { revision: revision_of(list).unwrap_or(0), values: BTreeMap::new() };
        for item in list["items"].as_array().into_iter().flatten() {
            let name = item["metadata"]["name"].as_str().unwrap_or_default();
            listing.values.insert(name.to_owned(), value_of(item).unwrap_or(0));
        }

        for register in 0..self.registers.len() {
            self.note(register, Action::Read(listing.values.get(&name_of(register)).copied()), begun);
        }
        self.revisions.push(Dated { begun, ended: self.time, revision: listing.revision, write: false });
        self.listings.push(listing);
    }

    /// Returns a line for each answer that no order of the requests explains.
    pub fn violations(&self) -> Vec<String> {
        let mut found = [order::violations(&self.revisions), self.odd.clone()].concat();
        for (register, operations) in self.registers.iter().enumerate() {
            if let Err(unexplained) = register::check(&Vec::from_iter(operations.values().copied())) {
                found.push(format!("in {}, {unexplained}", name_of(register)));
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of violations if a creation gets the first response, and then a read gets the second.
    fn violations(creation: Response, read: Response) -> usize {
        let mut record = Record::new(1);
        for (step, response) in [(Step::Create, creation), (Step::Get, read)] {
            let request = record.begin(0, step);
            record.end(&request, response, &mut Knowledge::default());
        }
        record.violations().len()
    }

    #[test]
    fn only_a_write_without_a_sure_answer_may_have_either_outcome() {
        let stored = object("r0", 1, Some(7));
        let reads = [Some((200, stored.clone())), Some((404, Value::Null))];
        for (code, wanted) in [(None, [0, 0]), (Some(504), [0, 0]), (Some(201), [0, 1]), (Some(503), [1, 0])] {
            let found = reads.clone().map(|read| violations(code.map(|code| (code, stored.clone())), read));
            assert_eq!(found, wanted, "{code:?}");
        }
        assert_eq!(violations(Some((422, Value::Null)), None), 1);
    }
}
