//! The memory that the finished pods of a Job hold on their node.

use std::time::Duration;

use e2e::hosts::{self, Host};
use e2e::kubectl::Kubectl;

use crate::node::{anonymous_mb, beside, sum};
use crate::report::Report;

const PARALLELISM: usize = 6;
/// Time until the cleanup after the pods is over, and freed memory has gone back to the system.
const SETTLING: Duration = Duration::from_secs(30);
/// It only ends a run that hangs.
const LIMIT: Duration = Duration::from_secs(3600);
/// What 1,500 pods may add to an agent.
const MARK: &str = "mark for 1,500 pods: 20 MB";

pub fn all(pods: usize, report: &mut Report) -> anyhow::Result<()> {
    report.add_setting(&format!("{pods} pods"));
    hosts::prepare()?;
    hosts::explained(hosts::hosts(1, 1)?, |hosts| {
        hosts::start(hosts, 1, "")?;
        let k = hosts[0].kubectl()?;
        k.run("cordon server-1")?;
        let agent = &mut hosts[1];
        let before = settled_memory(agent)?;

        let mut add = |what: &'static str, now: [f64; 2]| {
            report.add(what, "agent", now[0] - before[0], "MB", format!("(from {:.0} MB; {MARK})", before[0]));
            report.add(what, "containerd", now[1] - before[1], "MB", format!("(from {:.0} MB)", before[1]));
        };
        run_job(&k, pods)?;
        add("finished pods: added anonymous memory", settled_memory(agent)?);

        agent.terminate()?;
        agent.relaunch()?;
        k.until_ok("get --raw /api/v1/nodes/agent-1/proxy/healthz")?;
        add("finished pods: the same after a restart", settled_memory(agent)?);
        Ok(())
    })
}

fn run_job(k: &Kubectl, pods: usize) -> anyhow::Result<()> {
    hosts::start_short_job(k, pods, PARALLELISM)?;
    k.within(LIMIT, "get job short -o jsonpath={.status.succeeded}", |count| count.parse() == Ok(pods)).map(drop)
}

/// Returns the anonymous memory of the agent and of its containerd.
fn settled_memory(agent: &Host) -> anyhow::Result<[f64; 2]> {
    std::thread::sleep(SETTLING);
    Ok([anonymous_mb(agent.pid())?, sum(&beside(agent.pid(), "containerd")?, anonymous_mb)?])
}
