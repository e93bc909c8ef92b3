//! Runs `coracle recover`, and reads its output as a user would: the table of backups, the warnings, and the commands
//! that it offers.

use anyhow::{Context as _, ensure};
use conformance::kubectl::words;
use k8s_openapi::jiff::Timestamp;

use crate::hosts::Host;

const HEADER: [&str; 6] = ["VERSION", "TIME", "REVISION", "IMAGES", "LOSES", "NOTE"];
const NOT_RUNNING: &str = "These workloads ran before and do not now:";

pub(super) struct RecoverOutput {
    pub has_succeeded: bool,
    /// Standard output, and then standard error.
    pub text: String,
}

/// A row of the table of an application's backups.
#[derive(Clone, Debug)]
pub(super) struct BackupRow {
    pub id: String,
    pub time: Timestamp,
    /// Helm's revision, or `-`.
    pub revision: String,
    pub note: String,
}

impl BackupRow {
    fn parse(line: &str, note_column: usize) -> Option<Self> {
        let mut cells = line.split_whitespace();
        Some(Self {
            id: cells.next()?.to_owned(),
            time: cells.next()?.parse().ok()?,
            revision: cells.next()?.to_owned(),
            note: line.get(note_column..).unwrap_or_default().trim().to_owned(),
        })
    }
}

impl RecoverOutput {
    /// Runs a whole command line, which begins with `coracle`. The command may fail.
    pub fn attempt(host: &Host, line: &str) -> anyhow::Result<Self> {
        let mut command = host.command(&host.program);
        // The command may start a server, which must not start this machine's watchdog.
        command.args(words(line).iter().skip(1)).env("CORACLE_WATCHDOG_DEVICE", "/run/no-watchdog");
        let output = command.output()?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        println!("# {line}\n{text}");
        Ok(Self { has_succeeded: output.status.success(), text })
    }

    /// The same for a command that must succeed.
    pub fn run(host: &Host, line: &str) -> anyhow::Result<Self> {
        let output = Self::attempt(host, line)?;
        ensure!(output.has_succeeded, "`{line}` has failed: {}", output.text.lines().last().unwrap_or_default());
        Ok(output)
    }

    /// The first line that contains this text.
    pub fn line_with(&self, part: &str) -> anyhow::Result<&str> {
        self.text.lines().find(|line| line.contains(part)).with_context(|| format!("no line has {part:?}"))
    }

    /// The command in the first line that contains this text, with the answer to its question.
    pub fn command_in(&self, part: &str) -> anyhow::Result<String> {
        let line = self.line_with(part)?;
        let (_, rest) = line.split_once("coracle recover").with_context(|| format!("no command in {line:?}"))?;
        Ok(format!("coracle recover{} --yes", rest.split('`').next().unwrap_or_default()))
    }

    pub fn take_back_command(&self) -> anyhow::Result<String> {
        self.command_in("To take this back: ")
    }

    /// Whether a release has got the objects that its data was saved with.
    pub fn has_taken_objects_of_data(&self, release: &str) -> bool {
        self.text.contains(&format!("release/{release} returns with the objects that its data was saved with"))
    }

    /// The table of backups, which must have a row.
    pub fn rows(&self) -> anyhow::Result<Vec<BackupRow>> {
        let mut table = self.text.lines().skip_while(|line| !line.split_whitespace().eq(HEADER));
        let note_column =
            table.next().and_then(|header| header.find("NOTE")).context("no table of backups is printed")?;
        let rows: Vec<BackupRow> = table.map_while(|line| BackupRow::parse(line, note_column)).collect();
        ensure!(!rows.is_empty(), "the table of backups is empty");
        ensure!(rows.is_sorted_by_key(|row| row.time), "the table of backups is not in the order of time");
        Ok(rows)
    }

    /// The time of the backup that a PVC, given as `NAMESPACE/NAME`, has got.
    pub fn restored_backup(&self, claim: &str) -> Option<Timestamp> {
        let line = self.line_with(&format!("{claim}: Restored on ")).ok()?;
        line.split_once("from the backup of ")?.1.split(['.', ',', ';', ' ']).next()?.parse().ok()
    }

    /// Whether a workload of this namespace is listed as not running.
    pub fn names_stopped_workload(&self, namespace: &str) -> bool {
        let mut list = self.text.lines().skip_while(|line| *line != NOT_RUNNING);
        list.any(|line| line.starts_with("- ") && line.contains(&format!(" {namespace}/")))
    }
}
