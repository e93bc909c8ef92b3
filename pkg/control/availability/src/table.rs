//! A report as text for people.

use std::fmt;

use crate::report::{FailoverOutcome, NodeReport, Report, WorkloadReport, WorkloadVerdict};

/// `about 10 s`, `about 6 min`.
pub fn about(seconds: u64) -> String {
    match seconds {
        0..120 => format!("about {seconds} s"),
        120..7200 => format!("about {} min", (seconds + 30) / 60),
        _ => format!("about {} h", (seconds / 1800).div_ceil(2)),
    }
}

fn outcome(verdict: &WorkloadVerdict) -> String {
    match verdict.outcome {
        FailoverOutcome::StaysUp => "stays up".to_owned(),
        FailoverOutcome::EndsWithNode => "ends with the node".to_owned(),
        FailoverOutcome::Returns => format!("returns in {}", about(verdict.after_seconds.unwrap_or_default())),
        FailoverOutcome::Unknown => "unknown".to_owned(),
        FailoverOutcome::StaysDown => "stays down".to_owned(),
    }
}

fn write_node(f: &mut fmt::Formatter<'_>, node: &NodeReport) -> fmt::Result {
    let quorum = if node.ends_majority { ", the servers have no quorum" } else { "" };
    match node.lost_already {
        true => writeln!(f, "{} is lost{quorum}:", node.name)?,
        false => writeln!(f, "If {} is lost{quorum}:", node.name)?,
    }
    if node.workloads.is_empty() {
        return writeln!(f, "  No workload is affected.");
    }
    let name = |WorkloadReport { workload, .. }: &WorkloadReport| {
        format!("{}/{}", workload.kind.to_lowercase(), workload.name)
    };
    let mut rows = vec![["NAMESPACE", "WORKLOAD", "OUTCOME", "WHY"].map(str::to_owned)];
    for report in &node.workloads {
        let verdict = &report.verdict;
        rows.push([report.workload.namespace.clone(), name(report), outcome(verdict), verdict.message.clone()]);
        if let Some(remedy) = &verdict.remedy {
            rows.push([String::new(), String::new(), String::new(), format!("Remedy: {remedy}")]);
        }
    }
    let [first, second, third] = [0, 1, 2].map(|column| rows.iter().map(|row| row[column].len()).max().unwrap_or(0));
    rows.iter().try_for_each(|[namespace, workload, outcome, why]| {
        writeln!(f, "  {namespace:<first$}  {workload:<second$}  {outcome:<third$}  {why}")
    })
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.nodes.is_empty() {
            writeln!(f, "The cluster has no nodes.")?;
        }
        for (place, node) in self.nodes.iter().enumerate() {
            if place > 0 {
                writeln!(f)?;
            }
            write_node(f, node)?;
        }
        self.notes.iter().try_for_each(|note| writeln!(f, "\nNote: {note}."))
    }
}
