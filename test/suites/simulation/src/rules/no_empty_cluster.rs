//! A server that has got a blank disk creates no cluster, however long the others are away.

use std::collections::HashSet;

use crate::history::{Happening, LogText, Record};

pub fn violations(records: &[Record]) -> Vec<String> {
    let mut replaced = HashSet::new();
    let mut found = Vec::new();
    for Record { at, machine, what } in records {
        if *what == Happening::DataReplaced {
            replaced.insert(machine);
        } else if what.has(LogText::Creates) && replaced.contains(machine) {
            found.push(format!("{machine} creates an empty cluster at {at:.3?}"));
        }
    }
    found
}
