//! `coracle store`: the state of the store on every running server, or a complete check of a stopped server's files.

use std::fmt::Write as _;
use std::path::Path;

use anyhow::bail;
use auth::bootstrap::joining::STORE_PATH;
use backup::keeper::snapshot_folder;
use config::joining::AdminOptions;
use config::store::{Form, StoreCommand};
use serde_json::{Value, json};
use storage::Verified;

use crate::admin;

pub async fn run(command: StoreCommand) -> anyhow::Result<()> {
    match command {
        StoreCommand::Status { admin, output } => show(&admin, output).await,
        StoreCommand::Verify { data_dir, snapshot_dir, output, .. } => {
            verify(&data_dir, snapshot_dir.as_deref(), output)
        }
    }
}

async fn show(options: &AdminOptions, output: Form) -> anyhow::Result<()> {
    let store = admin::get(options, STORE_PATH).await?;
    let (table, problems) = report(&store);
    match output {
        Form::Table => print!("{table}"),
        Form::Json => println!("{}", serde_json::to_string_pretty(&store)?),
    }
    if !problems.is_empty() {
        bail!("{}", problems.join("; "));
    }
    Ok(())
}

/// Returns a table of the stores, and the problems.
fn report(store: &Value) -> (String, Vec<String>) {
    let mut table = format!(
        "{:<24} {:>12} {:>9} {:>10} {:>10} {:>10} {:>10} {:>9} {:<9} STATE\n",
        "NAME", "REVISION", "KEYS", "SIZE", "HISTORY", "LOG", "ON DISK", "FSYNCS", "DIGEST"
    );
    let mut problems = Vec::new();
    for member in store["members"].as_array().map(Vec::as_slice).unwrap_or_default() {
        let name = member["name"].as_str().filter(|name| !name.is_empty()).unwrap_or("(this server)");
        if !member["reachable"].as_bool().unwrap_or(false) {
            let _ = writeln!(table, "{name:<24} does not answer");
            problems.push(format!("{name} does not answer"));
            continue;
        }
        let number = |field: &str| member[field].as_u64().unwrap_or(0);
        let digest: String = member["digest"].as_str().unwrap_or("-").chars().take(8).collect();
        let state = state_of(member, store);
        // Writing to a String cannot fail.
        let _ = writeln!(
            table,
            "{name:<24} {:>12} {:>9} {:>10} {:>10} {:>10} {:>10} {:>9} {digest:<9} {}",
            number("revision"),
            number("keys"),
            size(number("bytes")),
            size(number("historyBytes")),
            size(number("logBytes")),
            size(number("checkpointBytes")),
            number("fsyncs"),
            state.as_deref().unwrap_or("ok"),
        );
        problems.extend(state.map(|state| format!("{name}: {state}")));
    }
    (table, problems)
}

fn names(value: &Value) -> Vec<&str> {
    value.as_array().map(Vec::as_slice).unwrap_or_default().iter().filter_map(Value::as_str).collect()
}

/// The problems of one member's store.
pub fn state_of(member: &Value, store: &Value) -> Option<String> {
    let differs = member["name"].as_str().is_some_and(|name| names(&store["differing"]).contains(&name));
    let mut wrong = Vec::new();
    match member["problem"].as_str() {
        Some(problem) => wrong.push(problem.to_owned()),
        None if differs => wrong.push("its state differs from that of the others".to_owned()),
        // It had some seconds to reach the revision.
        None if member["revision"].as_u64() < store["revision"].as_u64() => wrong.push("does not catch up".to_owned()),
        None => {}
    }
    if member["full"].as_bool().unwrap_or(false) {
        let quota = size(member["quotaBytes"].as_u64().unwrap_or(0));
        wrong.push(format!("full: --store-quota is {quota}; delete unused objects, or give a larger one"));
    }
    if let Some(cause) = member["diskProblem"].as_str() {
        wrong.push(format!("its disk refuses writes: {cause}"));
    }
    (!wrong.is_empty()).then(|| wrong.join(", "))
}

/// A number of bytes with a unit.
pub(crate) fn size(bytes: u64) -> String {
    let units = ["B", "KiB", "MiB", "GiB", "TiB"];
    let (mut value, mut unit) = (bytes as f64, 0);
    while value >= 1024.0 && unit + 1 < units.len() {
        (value, unit) = (value / 1024.0, unit + 1);
    }
    if unit == 0 { format!("{bytes} B") } else { format!("{value:.1} {}", units[unit]) }
}

fn verify(data_dir: &Path, snapshot_dir: Option<&Path>, output: Form) -> anyhow::Result<()> {
    let db = data_dir.join("server/db");
    if !db.exists() {
        bail!("--data-dir {} has no store of a server", data_dir.display());
    }
    let mut files = storage::verify(&db)?;
    files.extend(snapshots(&snapshot_folder(data_dir, snapshot_dir))?);
    match output {
        Form::Table => print!("{}", listing(&files)),
        Form::Json => println!("{}", serde_json::to_string_pretty(&files_value(&files))?),
    }
    let damaged: Vec<_> = files.iter().filter(|file| !file.problems.is_empty()).map(|file| &*file.file).collect();
    if !damaged.is_empty() {
        let remedy = match damaged.iter().all(|file| file.starts_with(SNAPSHOTS)) {
            true => "delete it, and save another",
            false => "let this server join again with an empty folder, or restore a snapshot",
        };
        bail!("damaged: {}; {remedy}", damaged.join(", "));
    }
    Ok(())
}

/// The prefix of snapshots in the list of files.
const SNAPSHOTS: &str = "snapshots/";

/// Checks all snapshots of a folder.
fn snapshots(folder: &Path) -> anyhow::Result<Vec<Verified>> {
    let read = |listed: backup::folder::Listed| {
        let mut file =
            Verified { file: format!("{SNAPSHOTS}{}", listed.name), bytes: listed.size, ..Verified::default() };
        match backup::restore::open(&folder.join(&listed.name)) {
            Ok(archive) => {
                let state = &archive.state;
                file.contents = format!("{} records at revision {}", state.len(), state.revision());
            }
            Err(error) => file.problems.push(storage::Problem { offset: None, detail: error.to_string() }),
        }
        file
    };
    Ok(backup::folder::list(folder)?.into_iter().map(read).collect())
}

/// A line for each file, and one for each of its problems.
fn listing(files: &[Verified]) -> String {
    let mut text = String::new();
    for file in files {
        let state = if file.problems.is_empty() { "ok" } else { "damaged" };
        let _ = writeln!(text, "{:<8} {:<24} {:>10}  {}", state, file.file, size(file.bytes), file.contents);
        for problem in &file.problems {
            let place = problem.offset.map(|offset| format!("at offset {offset}: ")).unwrap_or_default();
            let _ = writeln!(text, "         {place}{}", problem.detail);
        }
    }
    text
}

fn files_value(files: &[Verified]) -> Value {
    let problem = |problem: &storage::Problem| json!({ "offset": problem.offset, "detail": problem.detail });
    let file = |file: &Verified| {
        json!({
            "file": file.file,
            "bytes": file.bytes,
            "contents": file.contents,
            "problems": file.problems.iter().map(problem).collect::<Vec<_>>(),
        })
    };
    json!({
        "files": files.iter().map(file).collect::<Vec<_>>(),
        "damaged": files.iter().any(|file| !file.problems.is_empty()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str) -> Value {
        json!({ "name": name, "reachable": true, "revision": 7, "keys": 3, "bytes": 2048, "digest": "0123456789abcdef",
            "quotaBytes": 2_u64 << 30, "full": false, "problem": null })
    }

    #[test]
    fn problems_name_the_server() {
        let well = json!({ "revision": 7, "differing": [], "members": [member("a"), member("b")] });
        let (table, problems) = report(&well);
        assert!(table.contains("2.0 KiB") && table.contains("01234567 ") && table.contains(" ok"), "{table}");
        assert_eq!(problems, Vec::<String>::new());

        let (mut full, mut wrong) = (member("a"), member("b"));
        full["full"] = json!(true);
        wrong["problem"] = json!("the state of this server differs from that of the others at revision 7");
        let gone = json!({ "name": "c", "reachable": false });
        let (_, problems) = report(&json!({ "differing": ["b", "d"], "members": [full, wrong, gone, member("d")] }));
        assert_eq!(
            problems,
            [
                "a: full: --store-quota is 2.0 GiB; delete unused objects, or give a larger one",
                "b: the state of this server differs from that of the others at revision 7",
                "c does not answer",
                "d: its state differs from that of the others",
            ]
        );
    }

    #[test]
    fn damaged_files_are_listed_with_offsets() {
        let well = Verified { file: "a.log".into(), bytes: 100, contents: "3 frames".into(), ..Verified::default() };
        let problem = storage::Problem { offset: Some(40), detail: "a frame".into() };
        let damaged = Verified { file: "state.redb".into(), problems: vec![problem], ..Verified::default() };
        let text = listing(&[well, damaged]);
        let lines: Vec<_> = text.lines().collect();
        assert!(lines[0].starts_with("ok       a.log") && lines[0].ends_with("100 B  3 frames"), "{text}");
        assert!(lines[1].starts_with("damaged  state.redb"), "{text}");
        assert_eq!(lines[2].trim(), "at offset 40: a frame");
    }
}
