//! Coracle in a small cgroup, without containerd and the pods, while CRDs come and clients read everything.

use std::fs;
use std::time::Duration;

use e2e::http::Target;

use super::load::{self, Clients};
use super::machine::Machine;
use crate::load::until;
use crate::mix::{DEFINITIONS, JSON, SECRETS};
use crate::report::Report;

const LIMIT: usize = 192 << 20;
const ROUNDS: usize = 20;

/// Reports the rounds that the server survives, and whether it survives a restart and one more.
pub async fn survive(machine: &mut Machine, clients: &Clients, report: &mut Report) -> anyhow::Result<()> {
    if !machine.is_coracle() {
        return Ok(());
    }

    let program = machine.host.program.clone();
    let script = format!(
        r#"#!/bin/sh
group=/sys/fs/cgroup/memory/limited limit=memory.limit_in_bytes
[ -d /sys/fs/cgroup/memory ] || group=/sys/fs/cgroup/limited limit=memory.max
mkdir -p $group && echo {LIMIT} >$group/$limit && echo $$ >$group/cgroup.procs && exec {} "$@"
"#,
        program.display()
    );
    machine.host.stand_in("limited", &script)?;
    machine.host.program = "limited".into();

    let mut rounds = 0;
    if restart(machine).await.is_ok() {
        clients.take_longest_renewal();
        while rounds < ROUNDS && round(&machine.target, rounds).await.is_ok() {
            rounds += 1;
        }
    }
    let longest = clients.take_longest_renewal();
    let starts_again = machine.host.check_alive().is_ok()
        && restart(machine).await.is_ok()
        && round(&machine.target, ROUNDS).await.is_ok();

    let lost = fs::read_to_string(machine.host.log_path())?.matches("lost the lease").count();
    let note =
        format!("(and a restart: {starts_again}; leases lost: {lost}; slowest renewal {:.2} s)", longest.as_secs_f64());
    report.add("homelab: rounds of 20 that it survives in 192 MiB", machine.name, rounds as f64, "", note);
    machine.host.program = program;
    restart(machine).await
}

async fn restart(machine: &mut Machine) -> anyhow::Result<()> {
    machine.host.terminate()?;
    machine.host.relaunch()?;
    let is_ready = async || {
        machine.host.check_alive()?;
        Ok(load::read(&machine.target, "/readyz", JSON).await.is_ok())
    };
    until(Duration::from_mins(2), is_ready).await
}

async fn round(target: &Target, number: usize) -> anyhow::Result<()> {
    load::add_definition(target, number + 1).await?;
    futures::future::try_join_all(["/openapi/v2", SECRETS, DEFINITIONS].map(|path| load::read(target, path, JSON)))
        .await?;
    Ok(())
}
