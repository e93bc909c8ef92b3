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
    let cells = |timeline: &BackupTimeline| {
        let row = row(timelines, timeline);
        let text = |field: &str| row[field].as_str().unwrap_or("-").to_owned();
        let nodes = Vec::from_iter(timeline.nodes.iter().map(String::as_str)).join(",");
        [text("id"), text("state"), text("restoredFrom"), text("since"), text("lastWrite"), nodes]
    };
    let heading = ["ID", "STATE", "RESTORED FROM", "SINCE", "LAST WRITE", "NODES"];
    crate::output::print_table(heading, timelines.all().iter().map(cells));
}
