//! `coracle snapshot lines` and `coracle snapshot choose`.

use config::snapshots::ListFormat;
use offsite::Bucket;
use offsite::timelines::{BackupTimeline, BackupTimelines, TimelineId};
use serde_json::{Value, json};

pub async fn list(bucket: &Bucket, output: ListFormat) -> anyhow::Result<()> {
    let survey = bucket.survey().await?;
    survey.choice_problem.iter().for_each(|problem| eprintln!("warning: {problem}"));
    match output {
        ListFormat::Table => print_table(&survey.timelines),
        ListFormat::Json => {
            println!(
                "{:#}",
                Value::from_iter(survey.timelines.all().iter().map(|timeline| row(&survey.timelines, timeline)))
            )
        }
    }
    Ok(())
}

pub async fn choose(bucket: &Bucket, timeline: TimelineId) -> anyhow::Result<()> {
    print_table(&bucket.choose(timeline).await?);
    println!("Restores take the timeline {timeline} from now on. The backups of dropped timelines stay, for --line.");
    Ok(())
}

fn row(timelines: &BackupTimelines, timeline: &BackupTimeline) -> Value {
    let state = match timelines.current().iter().any(|current| current.id == timeline.id) {
        true => "current",
        false if timeline.is_dropped => "dropped",
        false => "ended",
    };
    json!({
        "id": timeline.id,
        "state": state,
        "restoredFrom": timeline.earlier.first().map(|parent| TimelineId(*parent)),
        "since": timeline.began_at().to_string(),
        "lastWrite": timeline.last_write().to_string(),
        "revision": timeline.revision,
        "nodes": timeline.nodes,
    })
}

fn print_table(timelines: &BackupTimelines) {
    let print = |[id, state, parent, since, last]: [&str; 5], nodes: &str| {
        println!("{id:<16} {state:<7} {parent:<16} {since:<20} {last:<20} {nodes}");
    };
    print(["ID", "STATE", "RESTORED FROM", "SINCE", "LAST WRITE"], "NODES");
    for timeline in timelines.all() {
        let row = row(timelines, timeline);
        let nodes = Vec::from_iter(timeline.nodes.iter().map(String::as_str));
        let cells =
            ["id", "state", "restoredFrom", "since", "lastWrite"].map(|field| row[field].as_str().unwrap_or("-"));
        print(cells, &nodes.join(","));
    }
}
