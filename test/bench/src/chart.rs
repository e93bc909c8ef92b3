//! Draws how many times Coracle's CPU time the peer needs for each row, as SVG.

use std::path::PathBuf;

use anyhow::ensure;

use crate::compare::Summary;
use crate::report::{self, Row};

const LABELS_WIDTH: f64 = 380.0;
const BARS_WIDTH: f64 = 360.0;
/// Longer bars are cut off; their labels have the value.
const FACTOR_MAX: f64 = 30.0;
/// The factor that Coracle aims for.
const MARK: f64 = 10.0;
const TOP: usize = 50;
const ROW_HEIGHT: usize = 20;

#[derive(clap::Args)]
pub struct Options {
    /// Files of runs with --peer. A row that is in several gets its median
    #[arg(required = true)]
    runs: Vec<PathBuf>,
    /// File for the chart
    #[arg(long, default_value = "docs/reference/benchmarks.svg")]
    output: PathBuf,
}

pub fn draw(options: &Options) -> anyhow::Result<()> {
    let runs = options.runs.iter().map(|path| report::read(path)).collect::<anyhow::Result<Vec<_>>>()?;
    let factors = factors(&runs);
    ensure!(!factors.is_empty(), "no row has the CPU time of both servers; measure with --peer and --peer-processes");
    Ok(std::fs::write(&options.output, svg(&factors))?)
}

/// The rows with their median factors, smallest first. A time that was too short to measure gives no factor.
fn factors(runs: &[Vec<Row<String>>]) -> Vec<(&str, f64)> {
    let factor = |run: &Vec<Row<String>>, what: &str| {
        let cpu = |server| run.iter().find(|row| row.what == what && row.server == server)?.cpu;
        Some(cpu("peer")? / cpu("coracle").filter(|micros| *micros > 0.0)?)
    };
    let mut names: Vec<&str> = runs.iter().flatten().map(|row| &*row.what).collect();
    names.sort_unstable();
    names.dedup();
    let median = |what| Some((what, Summary::of(runs.iter().filter_map(|run| factor(run, what)))?.median));
    let mut factors: Vec<_> = names.into_iter().filter_map(median).collect();
    factors.sort_by(|a, b| a.1.total_cmp(&b.1));
    factors
}

fn svg(factors: &[(&str, f64)]) -> String {
    let length = |factor: f64| (factor.min(FACTOR_MAX) / FACTOR_MAX * BARS_WIDTH).round();
    let width = LABELS_WIDTH + BARS_WIDTH + 60.0;
    let height = TOP + factors.len() * ROW_HEIGHT + 10;
    let mark = LABELS_WIDTH + length(MARK);
    let mut parts = vec![
        format!(
            "<svg xmlns='http://www.w3.org/2000/svg' width='{width}' height='{height}' font-family='sans-serif' font-size='13'>"
        ),
        "<rect width='100%' height='100%' fill='white'/>".to_owned(),
        "<text x='10' y='22' font-weight='bold'>CPU time of Kubernetes, as a multiple of Coracle's</text>".to_owned(),
        format!("<text x='{mark}' y='{}' text-anchor='middle'>{MARK} times</text>", TOP - 8),
        format!("<path d='M{mark} {}V{height}' stroke='#999'/>", TOP - 4),
    ];
    for (number, (what, factor)) in factors.iter().enumerate() {
        let y = TOP + number * ROW_HEIGHT;
        let length = length(*factor);
        let what = what.replace('&', "&amp;").replace('<', "&lt;");
        parts.extend([
            format!("<text x='{}' y='{}' text-anchor='end'>{what}</text>", LABELS_WIDTH - 8.0, y + 12),
            format!("<rect x='{LABELS_WIDTH}' y='{y}' width='{length}' height='15' fill='#2a6f97'/>"),
            format!("<text x='{}' y='{}'>{factor:.0}</text>", LABELS_WIDTH + length + 5.0, y + 12),
        ]);
    }
    parts.join("\n") + "\n</svg>\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_gets_the_median_of_the_runs_that_measured_both_servers() {
        let row = |what: &str, server: &str, cpu| Row {
            what: what.to_owned(),
            server: server.to_owned(),
            value: 1.0,
            unit: String::new(),
            cpu: Some(cpu),
            note: String::new(),
        };
        let run = |own| vec![row("get", "coracle", own), row("get", "peer", 120.0), row("alone", "coracle", 1.0)];
        assert_eq!(factors(&[10.0, 0.0, 60.0, 12.0].map(run)), [("get", 10.0)]);
    }
}
