//! A pod with a permit never runs on two nodes at once.

use std::collections::HashMap;
use std::time::Duration;

use crate::history::{Happening, Record};
use crate::node::PodReport;

pub fn violations(records: &[Record]) -> Vec<String> {
    // By name: the node, and the end of the time in which the pod may act there.
    let mut running: HashMap<&str, (&str, Duration)> = HashMap::new();
    let mut found = Vec::new();
    for Record { at, machine, what } in records {
        let report = if let Happening::Said(line) = what { PodReport::parse(line) } else { None };
        match report {
            Some(PodReport::Permitted { name, time }) => {
                let before = running.insert(name, (machine, *at + time));
                if let Some((other, until)) = before.filter(|(other, until)| other != machine && until > at) {
                    found.push(format!("{name} runs on {machine} at {at:.3?}, and on {other} until {until:.3?}"));
                }
            }
            Some(PodReport::Stopped { name }) => running.retain(|pod, (node, _)| *pod != name || node != machine),
            _ if *what == Happening::PowerCut => running.retain(|_, (node, _)| node != machine),
            _ => {}
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_may_move_when_its_permit_or_its_machine_has_ended() {
        let said = |line: &str| Happening::Said(line.to_owned());
        let count = |between, moved| {
            let permit = || said("permitted db 25000");
            violations(&crate::history::records([(0, "a", permit()), (1, "a", between), (moved, "b", permit())])).len()
        };

        assert_eq!(count(said("stopped other"), 24), 1);
        assert_eq!(
            [count(said("stopped other"), 25), count(said("stopped db"), 2), count(Happening::PowerCut, 2)],
            [0; 3]
        );
    }
}
