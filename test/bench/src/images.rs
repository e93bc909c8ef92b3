//! The time from a pod to its start with a large image: from a registry, and from another node.

use std::time::{Duration, Instant};

use e2e::hosts::registry::{Image, Registry};
use e2e::hosts::{self, Host};

use crate::node::proc_field;
use crate::report::Report;

const IMAGE_BYTES: u64 = 500_000_000;

pub fn all(report: &mut Report) -> anyhow::Result<()> {
    hosts::prepare()?;
    hosts::explained(hosts::hosts(1, 2)?, |hosts| {
        let registry = Registry::start(5000, None)?;
        let image =
            format!("registry.example/large@{}", registry.push(&Image::build("large:1", IMAGE_BYTES)?, "large:1")?);
        let mirrors = format!("mirrors: {{registry.example: {{endpoint: ['http://{}']}}}}", registry.address);
        hosts.iter().try_for_each(|host| host.write("etc/registries.yaml", &mirrors))?;
        hosts::start(hosts, 1, " --embedded-registry")?;
        let k = hosts[0].kubectl()?;
        let run_on = |host: &Host| -> anyhow::Result<f64> {
            let begun = Instant::now();
            let node = &host.name;
            k.run(&format!(r#"run {node} --image={image} --overrides='{{"spec": {{"nodeName": "{node}"}}}}'"#))?;
            k.within(Duration::from_secs(600), &format!("get pod {node} -o jsonpath={{.status.phase}}"), |phase| {
                phase == "Running"
            })?;
            Ok(begun.elapsed().as_secs_f64())
        };
        report.add("start of a pod with a 500 MB image", "registry", run_on(&hosts[1])?, "s", "");
        drop(registry);
        let peak = |host: &Host| proc_field(host.pid(), "status", "VmHWM:").map(|kib| kib / 1024.0);
        let before = [peak(&hosts[1])?, peak(&hosts[2])?];
        report.add("start of a pod with a 500 MB image", "other node", run_on(&hosts[2])?, "s", "");
        for (side, host, before) in [("sender", &hosts[1], before[0]), ("receiver", &hosts[2], before[1])] {
            report.add(
                "peak memory of an agent with that image",
                side,
                peak(host)?,
                "MB",
                format!("({before:.0} MB before)"),
            );
        }
        Ok(())
    })
}
