//! `coracle store`: the state of the store on every running server, or a complete check of a stopped server's files.

use std::fmt::Write as _;
use std::path::Path;

use admin_api::paths::STORE_PATH;
use admin_api::store::StoreReport;
use anyhow::bail;
use backup::directory::snapshot_directory;
use bytesize::ByteSize;
use config::joining::AdminOptions;
use config::store::{StoreCommand, StoreOutputFormat};
use futures::future::LocalBoxFuture;
use serde_json::{Value, json};
use storage::VerifiedFile;

use crate::admin;

pub fn run(command: StoreCommand) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        match command {
            StoreCommand::Status { admin, output } => show(&admin, output).await,
            StoreCommand::Verify { data_dir, snapshot_dir, output, .. } => {
                verify(&data_dir, snapshot_dir.as_deref(), output)
            }
        }
    })
}

async fn show(options: &AdminOptions, output: StoreOutputFormat) -> anyhow::Result<()> {
    // The JSON output keeps the fields that only a later server knows.
    let store: Value = admin::get(options, STORE_PATH).await?;
    let (table, problems) = report(&apimachinery::json::from_value(&store)?);
    match output {
        StoreOutputFormat::Table => print!("{table}"),
        StoreOutputFormat::Json => println!("{}", serde_json::to_string_pretty(&store)?),
    }
    if !problems.is_empty() {
        bail!("{}", problems.join("; "));
    }
    Ok(())
}

/// Returns a table of the stores, and the problems.
fn report(store: &StoreReport) -> (String, Vec<String>) {
    let mut table = format!(
        "{:<24} {:>12} {:>9} {:>10} {:>10} {:>10} {:>10} {:>9} {:<9} STATE\n",
        "NAME", "REVISION", "KEYS", "SIZE", "HISTORY", "LOG", "ON DISK", "FSYNCS", "DIGEST"
    );
    let mut problems = Vec::new();
    for member in &store.members {
        let name = if member.name.is_empty() { "(this server)" } else { &member.name };
        let Some(own) = member.statistics() else {
            let _ = writeln!(table, "{name:<24} does not answer");
            problems.push(format!("{name} does not answer"));
            continue;
        };
        let digest: String = own.digest.as_deref().unwrap_or("-").chars().take(8).collect();
        let state = store.problem_of(&member.name, own);
        // Writing to a String cannot fail.
        let _ = writeln!(
            table,
            "{name:<24} {:>12} {:>9} {:>10} {:>10} {:>10} {:>10} {:>9} {digest:<9} {}",
            own.revision,
            own.keys,
            ByteSize(own.bytes),
            ByteSize(own.history_bytes),
            ByteSize(own.log_bytes),
            ByteSize(own.checkpoint_bytes),
            own.fsyncs,
            state.as_deref().unwrap_or("ok"),
        );
        problems.extend(state.map(|state| format!("{name}: {state}")));
    }
    (table, problems)
}

fn verify(data_dir: &Path, snapshot_dir: Option<&Path>, output: StoreOutputFormat) -> anyhow::Result<()> {
    let db = data_dir.join("server/db");
    if !db.exists() {
        bail!("--data-dir {} has no store of a server", data_dir.display());
    }
    let mut files = storage::verify(&db)?;
    files.extend(snapshots(&snapshot_directory(data_dir, snapshot_dir))?);
    match output {
        StoreOutputFormat::Table => print!("{}", listing(&files)),
        StoreOutputFormat::Json => println!("{}", serde_json::to_string_pretty(&files_value(&files))?),
    }
    let damaged: Vec<_> = files.iter().filter(|file| !file.problems.is_empty()).map(|file| &*file.file).collect();
    if !damaged.is_empty() {
        let remedy = match damaged.iter().all(|file| file.starts_with(SNAPSHOTS)) {
            true => "Save another snapshot",
            false => backup::restore::DAMAGE_REMEDY,
        };
        bail!("damaged: {}. {remedy}", damaged.join(", "));
    }
    Ok(())
}

/// The prefix of snapshots in the list of files.
const SNAPSHOTS: &str = "snapshots/";

/// Checks all snapshots of a directory.
fn snapshots(directory: &Path) -> anyhow::Result<Vec<VerifiedFile>> {
    let read = |listed: backup::directory::ListedSnapshot| {
        let mut file =
            VerifiedFile { file: format!("{SNAPSHOTS}{}", listed.name), bytes: listed.size, ..VerifiedFile::default() };
        match backup::restore::open(&directory.join(&listed.name)) {
            Ok(archive) => {
                let state = &archive.state;
                file.contents = format!("{} records at revision {}", state.len(), state.revision());
            }
            Err(error) => file.problems.push(storage::FileProblem { offset: None, detail: error.to_string() }),
        }
        file
    };
    Ok(backup::directory::list(directory)?.into_iter().map(read).collect())
}

/// A line for each file, and one for each of its problems.
fn listing(files: &[VerifiedFile]) -> String {
    let mut text = String::new();
    for file in files {
        let state = if file.problems.is_empty() { "ok" } else { "damaged" };
        let _ = writeln!(text, "{:<8} {:<24} {:>10}  {}", state, file.file, ByteSize(file.bytes), file.contents);
        for problem in &file.problems {
            let place = problem.offset.map(|offset| format!("at offset {offset}: ")).unwrap_or_default();
            let _ = writeln!(text, "         {place}{}", problem.detail);
        }
    }
    text
}

fn files_value(files: &[VerifiedFile]) -> Value {
    let problem = |problem: &storage::FileProblem| json!({ "offset": problem.offset, "detail": problem.detail });
    let file = |file: &VerifiedFile| {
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
        let report = |store: &Value| report(&apimachinery::json::from_value(store).expect("a report"));
        let well = json!({ "revision": 7, "differing": [], "members": [member("a"), member("b")] });
        let (table, problems) = report(&well);
        assert!(table.contains("2.0 KiB") && table.contains("01234567 ") && table.contains(" ok"), "{table}");
        assert_eq!(problems, Vec::<String>::new());

        let mut full = member("a");
        let mut wrong = member("b");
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
        let well =
            VerifiedFile { file: "a.log".into(), bytes: 100, contents: "3 frames".into(), ..VerifiedFile::default() };
        let problem = storage::FileProblem { offset: Some(40), detail: "a frame".into() };
        let damaged = VerifiedFile { file: "state.redb".into(), problems: vec![problem], ..VerifiedFile::default() };
        let text = listing(&[well, damaged]);
        let lines: Vec<_> = text.lines().collect();
        assert!(lines[0].starts_with("ok       a.log") && lines[0].ends_with("100 B  3 frames"), "{text}");
        assert!(lines[1].starts_with("damaged  state.redb"), "{text}");
        assert_eq!(lines[2].trim(), "at offset 40: a frame");
    }
}
