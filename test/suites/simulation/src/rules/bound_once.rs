//! No pod reaches two nodes.

use std::collections::HashMap;

use crate::history::{Happening, Record};
use crate::node::PodReport;

pub fn violations(records: &[Record]) -> Vec<String> {
    let mut nodes = HashMap::new();
    let mut found = Vec::new();
    for Record { at, machine, what } in records {
        if let Happening::Said(line) = what
            && let Some(PodReport::Arrived { uid }) = PodReport::parse(line)
            && let Some(other) = nodes.insert(uid, machine).filter(|other| *other != machine)
        {
            found.push(format!("the pod {uid} of {other} reaches {machine} at {at:.3?}"));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_may_reach_its_node_again_after_a_reboot() {
        let count = |second| {
            let arrival = || Happening::Said("arrived 7 web".to_owned());
            violations(&crate::history::records([(1, "a", arrival()), (2, second, arrival())])).len()
        };
        assert_eq!((count("a"), count("b")), (0, 1));
    }
}
