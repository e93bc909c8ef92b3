//! The server's clock is a month ahead for a moment. Backups and CronJobs go on when it is right again.

use anyhow::ensure;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use super::application::Application;
use super::{lean_hosts, time};
use crate::hosts::Host;
use crate::hosts::clocks::set_clocks;
use crate::hosts::faults::Faults;
use crate::hosts::scenarios::explained;
use crate::hosts::together::{start, step};
use crate::kubectl::eventually;

const CRON_JOB: &str = "
apiVersion: batch/v1
kind: CronJob
metadata: {name: often}
spec:
  schedule: '@every 5s'
  jobTemplate: {spec: {suspend: true, template: {spec: {restartPolicy: Never, containers: [{name: main, image: none}]}}}}
";

pub fn schedules_go_on() -> anyhow::Result<()> {
    explained(lean_hosts(1, 0)?, |hosts| {
        let clocks = [Faults::new("fast")?];
        hosts[0].environment = clocks[0].environment.to_vec();
        hosts[0].write("etc/config.yaml", "volume-backups: true\nsnapshot-schedule-cron: '@every 5s'\n")?;
        start(hosts, 1, "")?;
        hosts[0].kubectl()?.apply(CRON_JOB)?;
        let app = Application::start(hosts, "shop", "local-path", &["data"])?;
        app.volume("backup data-db-0")?;

        for day in [30, 0] {
            step(&format!("both schedules run on day {day}"), || {
                set_clocks(&clocks, day, hosts)?;
                until_both_have_run(&hosts[0], &app, Timestamp::now() + SignedDuration::from_hours(24 * day))
            })?;
        }
        Ok(())
    })
}

fn until_both_have_run(server: &Host, app: &Application<'_>, since: Timestamp) -> anyhow::Result<()> {
    let k = server.kubectl()?;
    eventually(|| {
        let run = Value::from(k.run("get cronjob often -o jsonpath={.status.lastScheduleTime}")?);
        for (what, last) in [("backup", &app.row()?["backup"]["time"]), ("job", &run)] {
            ensure!(time(last)?.duration_since(since).abs().as_mins() < 10, "the last {what} is of {last}");
        }
        Ok(())
    })
}
