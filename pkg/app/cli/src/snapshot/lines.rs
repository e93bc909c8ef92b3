//! `coracle snapshot lines` and `coracle snapshot choose`.

use config::snapshots::ListFormat;
use offsite::Bucket;
use offsite::lines::{BackupLine, BackupLines, LineId};
use serde_json::{Value, json};

pub async fn list(bucket: &Bucket, output: ListFormat) -> anyhow::Result<()> {
    let survey = bucket.survey().await?;
    survey.choice_problem.iter().for_each(|problem| eprintln!("warning: {problem}"));
    match output {
        ListFormat::Table => print_table(&survey.lines),
        ListFormat::Json => {
            println!("{:#}", Value::from_iter(survey.lines.all().iter().map(|line| row(&survey.lines, line))))
        }
    }
    Ok(())
}

pub async fn choose(bucket: &Bucket, line: LineId) -> anyhow::Result<()> {
    print_table(&bucket.choose(line).await?);
    println!("Restores take the line {line} from now on. The backups of dropped lines stay, for --line.");
    Ok(())
}

fn row(lines: &BackupLines, line: &BackupLine) -> Value {
    let state = match lines.current().iter().any(|current| current.id == line.id) {
        true => "current",
        false if line.is_dropped => "dropped",
        false => "ended",
    };
    json!({
        "id": line.id,
        "state": state,
        "restoredFrom": line.earlier.first().map(|parent| LineId(*parent)),
        "since": line.began_at().to_string(),
        "lastWrite": line.last_write().to_string(),
        "revision": line.revision,
        "nodes": line.nodes,
    })
}

fn print_table(lines: &BackupLines) {
    let print = |[id, state, parent, since, last]: [&str; 5], nodes: &str| {
        println!("{id:<16} {state:<7} {parent:<16} {since:<20} {last:<20} {nodes}");
    };
    print(["ID", "STATE", "RESTORED FROM", "SINCE", "LAST WRITE"], "NODES");
    for line in lines.all() {
        let row = row(lines, line);
        let nodes = Vec::from_iter(line.nodes.iter().map(String::as_str));
        let cells =
            ["id", "state", "restoredFrom", "since", "lastWrite"].map(|field| row[field].as_str().unwrap_or("-"));
        print(cells, &nodes.join(","));
    }
}
