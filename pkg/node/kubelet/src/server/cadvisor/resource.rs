//! `/metrics/resource`: the few metrics that metrics-server reads.

use std::collections::HashSet;
use std::fmt::Write as _;

use super::families::{self, Family, announce};
use crate::server::metric_text::labels;
use crate::stats::{GroupKind, NodeSample};

const LEVELS: [(GroupKind, &str); 3] =
    [(GroupKind::Container, "container"), (GroupKind::Pod, "pod"), (GroupKind::Machine, "node")];
const FAMILIES: [Family; 4] = [
    families::CPU,
    families::WORKING_SET,
    (families::START.0, families::START.1, |g| families::START.2(g).filter(|_| g.kind == GroupKind::Container)),
    ("swap_usage_bytes", families::SWAP.1, families::SWAP.2),
];

pub fn render(sample: &NodeSample) -> String {
    let mut out = String::new();
    for (kind, level) in LEVELS {
        for (name, help, read) in FAMILIES {
            let name = format!("{level}_{name}");
            // A pod that was deleted by force may still run beside its successor of the same name.
            let mut written = HashSet::new();
            for group in sample.groups().filter(|group| group.kind == kind) {
                let Some(value) = read(group) else { continue };
                let mut pairs =
                    vec![("container", &*group.container), ("namespace", &group.namespace), ("pod", &group.pod)];
                pairs.retain(|(_, value)| !value.is_empty());
                let labels = if pairs.is_empty() { String::new() } else { labels(&pairs) };
                if written.is_empty() {
                    announce(&mut out, &name, help);
                }
                if written.insert(pairs) {
                    let _ = writeln!(out, "{name}{labels} {value} {}", group.at.as_millisecond());
                }
            }
        }
    }
    announce(&mut out, "resource_scrape_error", families::SCRAPE_ERROR);
    out + &format!("resource_scrape_error {}\n", u8::from(sample.has_failed))
}
