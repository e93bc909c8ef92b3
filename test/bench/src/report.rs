//! Rows of the result table: printed, and written as JSON.

use std::path::Path;

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

use crate::drive::Driven;

/// A measured value of one server.
#[derive(Serialize, Deserialize)]
pub struct Row<Text = &'static str> {
    pub what: Text,
    pub server: String,
    pub value: f64,
    pub unit: Text,
    /// The server's CPU time per request or event, in microseconds.
    #[serde(rename = "cpuMicros")]
    pub cpu: Option<f64>,
    /// Details such as percentiles and sizes.
    pub note: String,
}

impl Row {
    fn cell(&self) -> String {
        let cpu = match self.cpu {
            Some(micros) if micros >= 1e6 => format!(", {} s of CPU", shown(micros / 1e6)),
            Some(micros) => format!(", {} µs of CPU each", shown(micros)),
            None => String::new(),
        };
        format!("{} {}{cpu} {}", shown(self.value), self.unit, self.note).trim_end().to_owned()
    }

    /// Compares with the same row of another server.
    fn ratio(&self, other: &Self) -> String {
        let cpu = self.cpu.zip(other.cpu).map(|(own, other)| format!("; CPU {:.2}", own / other));
        format!("{:.2}{}", self.value / other.value, cpu.unwrap_or_default())
    }
}

#[derive(Default)]
pub struct Report {
    rows: Vec<Row>,
    /// Precedes each row's name in the file, so that a chart keeps runs with other settings apart.
    settings: String,
}

impl Report {
    pub fn add_setting(&mut self, setting: &str) {
        self.settings += &format!("{setting}: ");
    }

    pub fn add(&mut self, what: &'static str, server: &str, value: f64, unit: &'static str, note: impl Into<String>) {
        self.push(Row { what, server: server.to_owned(), value, unit, cpu: None, note: note.into() });
    }

    /// Adds the rate and the cost of a load.
    pub fn load(&mut self, what: &'static str, server: &str, driven: &Driven, more: &str) {
        let note = driven.summary() + more;
        self.push(Row { what, server: server.to_owned(), value: driven.rate, unit: "/s", cpu: driven.cpu, note });
    }

    /// Adds a row and prints it at once, to show the progress of a long run.
    pub fn push(&mut self, row: Row) {
        eprintln!("    {} [{}]: {}", row.what, row.server, row.cell());
        self.rows.push(row);
    }

    /// Returns a Markdown table with one column per server, and the ratio if there are two.
    pub fn print(&self) {
        let mut servers: Vec<&str> = Vec::new();
        let mut whats: Vec<&str> = Vec::new();
        for row in &self.rows {
            if !servers.contains(&&*row.server) {
                servers.push(&row.server);
            }
            if !whats.contains(&row.what) {
                whats.push(row.what);
            }
        }
        println!("| What | {} |{}", servers.join(" | "), if servers.len() == 2 { " ratio |" } else { "" });
        println!("|---|{}", "---|".repeat(servers.len() + usize::from(servers.len() == 2)));
        for what in whats {
            let of = |server: &str| self.rows.iter().find(|r| r.what == what && r.server == server);
            let cell = |server: &&str| match of(server) {
                Some(row) => row.cell(),
                None => String::new(),
            };
            let cells: Vec<String> = servers.iter().map(cell).collect();
            let ratio = match servers.as_slice() {
                [a, b] => of(a).zip(of(b)).map_or(" |".to_owned(), |(a, b)| format!(" {} |", a.ratio(b))),
                _ => String::new(),
            };
            println!("| {what} | {} |{ratio}", cells.join(" | "));
        }
    }

    /// Writes the rows as JSON and creates missing directories.
    pub fn write(&self, path: &Path) -> anyhow::Result<()> {
        if let Some(directory) = path.parent() {
            std::fs::create_dir_all(directory).with_context(|| format!("make {}", directory.display()))?;
        }
        let named = |row: &Row| Row {
            what: format!("{}{}", self.settings, row.what),
            unit: row.unit.to_owned(),
            server: row.server.clone(),
            value: row.value,
            cpu: row.cpu,
            note: row.note.clone(),
        };
        std::fs::write(path, serde_json::to_string_pretty(&self.rows.iter().map(named).collect::<Vec<_>>())?)
            .with_context(|| format!("write {}", path.display()))
    }
}

/// Reads what [`Report::write`] wrote.
pub fn read(path: &Path) -> anyhow::Result<Vec<Row<String>>> {
    let read = || anyhow::Ok(serde_json::from_slice(&std::fs::read(path)?)?);
    read().with_context(|| format!("read {}", path.display()))
}

pub fn shown(value: f64) -> String {
    if value >= 100.0 { format!("{value:.0}") } else { format!("{value:.2}") }
}
