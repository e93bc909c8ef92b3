//! The remedies for wrong clocks and for CAs that expire. A preloaded library fakes the clocks.

use std::fs;

use anyhow::ensure;

use super::{follow, only, until_clean};
use crate::hosts::Host;
use crate::hosts::clocks::set_clocks;
use crate::hosts::faults::Faults;
use crate::hosts::scenarios::explained;
use crate::hosts::together::{start, step};
use crate::hosts::volumes::lean_hosts;

/// Ten days before the CAs expire.
const LATE_DAY: i64 = 3640;
/// The hosts share this machine's clock, so these stand-ins only note what they are asked.
const DATE: &str =
    "#!/bin/sh\ncase $1 in +%s) exec /bin/date +%s ;; -s) echo $((${2#@} - $(/bin/date +%s))) >/run/asked ;; esac\n";
const TIMEDATECTL: &str = "#!/bin/sh\necho \"$*\" >/run/asked\n";

pub fn is_mended() -> anyhow::Result<()> {
    explained(lean_hosts(1, 2)?, |hosts| {
        let clocks = hosts.iter().map(|host| Faults::new(&host.name)).collect::<anyhow::Result<Vec<_>>>()?;
        for (host, clock) in hosts.iter_mut().zip(&clocks) {
            host.environment = clock.environment.to_vec();
            host.environment.push(("NOTIFY_SOCKET", "/run/no-systemd".into()));
            for (program, script) in [("date", DATE), ("timedatectl", TIMEDATECTL)] {
                host.stand_in(program, script)?;
                ensure!(host.run(&format!("which {program}"))?.contains("stand-ins"), "{program} is the real one");
            }
        }
        start(hosts, 1, "")?;

        step("an agent is behind", || agent_behind(hosts, &clocks[1]))?;
        step("the server is ahead of both agents", || server_ahead(&mut hosts[0], &clocks[0]))?;
        step("the CAs expire soon", || old_authorities(hosts, &clocks))
    })
}

fn asked(host: &Host) -> anyhow::Result<String> {
    Ok(fs::read_to_string(host.path("/run/asked"))?.trim().to_owned())
}

fn agent_behind(hosts: &mut [Host], clock: &Faults) -> anyhow::Result<()> {
    clock.set_clock(-600)?;
    let found = only(&hosts[0], "agent-1", "WrongClock", "behind")?;
    follow(&mut hosts[1], &found.remedy, "date")?;
    clock.set_clock(asked(&hosts[1])?.parse::<i64>()? - 600)?;
    until_clean(&hosts[0])
}

fn server_ahead(server: &mut Host, clock: &Faults) -> anyhow::Result<()> {
    clock.set_clock(600)?;
    let found = only(server, "server-1", "WrongClock", "ahead of the clocks of most nodes")?;
    follow(server, &found.remedy, "timedatectl")?;
    ensure!(asked(server)? == "set-ntp true", "{found:?}");
    clock.set_clock(0)?;
    until_clean(server)
}

fn old_authorities(hosts: &mut [Host], clocks: &[Faults]) -> anyhow::Result<()> {
    set_clocks(clocks, LATE_DAY, hosts)?;
    let found = only(&hosts[0], "", "CertificateExpiring", "-ca expires soon")?;
    follow(&mut hosts[0], &found.remedy, "")?;
    until_clean(&hosts[0])
}
