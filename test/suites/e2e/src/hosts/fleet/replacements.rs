//! The file carries files, and machines that leave it lose no volume.

use std::fs;

use anyhow::ensure;

use super::{at_terminal, cluster, file_with, refused, write};
use crate::host::work_dir;
use crate::hosts::installing::pack;
use crate::hosts::together::step;
use crate::hosts::volumes::application::Application;
use crate::hosts::{Host, explained, sshd};

const CLAIM: &str = "the volume of shop/data-db-0";
const SETTINGS: &str = "  audit-policy-file: /etc/coracle/audit.yaml\n  audit-log-path: /run/audit.log\n";
const FILES: &str = "files: {/etc/coracle/audit.yaml: audit.yaml, /etc/coracle/registries.yaml: registries.yaml}\n";

pub fn keep_data() -> anyhow::Result<()> {
    let hosts = vec![Host::start("server-1", 1)?, Host::start("agent-1", 11)?, Host::start("agent-3", 13)?];
    explained(hosts, |hosts| {
        let _servers = sshd::start(hosts)?;
        let sum = pack(&work_dir().join("new"))?;
        let archive = format!("new/{}", sum.split_whitespace().last().unwrap_or_default());
        let both = file_with(&archive, &hosts[..2], SETTINGS) + FILES;
        write(&both)?;
        step("files reach the machines that need them", || carried(hosts))?;

        step("a new machine takes the name of a dead one only", || {
            write(
                &both.replace(&hosts[1].address, &format!("{}, settings: {{node-name: agent-1}}", hosts[2].address)),
            )?;
            refused("apply --yes", &["nothing was changed", "a working node has its name"])?;
            hosts[1].power_off()?;
            at_terminal("apply", "y", 0, &["wants its name", "The cluster is ready"])
        })?;

        let app = Application::start(hosts, "shop", "local-path", &["data"])?;
        app.write("precious")?;
        step("a machine that leaves the file takes no volume along", || {
            write(&(file_with(&archive, &hosts[..1], SETTINGS) + FILES))?;
            ensure!(cluster("plan")?.contains(CLAIM), "the plan does not name the volume");
            at_terminal("apply", "", 0, &[CLAIM, "stays in the cluster"])?;
            cluster("apply --yes")?;
            app.expect("precious")
        })?;
        step("a reset can keep the data", || {
            at_terminal("reset", "keep", 0, &[CLAIM, "data and settings stay"])?;
            cluster("apply")?;
            app.expect("precious")
        })
    })
}

fn carried(hosts: &[Host]) -> anyhow::Result<()> {
    let put = |name: &str, text: &str| fs::write(work_dir().join(name), text);
    let on_agent = || hosts[1].run("cat /etc/coracle/registries.yaml");
    put("audit.yaml", "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: None}]\n")?;
    put("registries.yaml", "mirrors: {}")?;
    cluster("apply")?;
    ensure!(!hosts[1].dir.join("etc/audit.yaml").exists(), "the agent has a file of the servers");
    ensure!(cluster("plan")?.matches("up to date").count() == 2, "a second run would change something");

    put("registries.yaml", "mirrors: [")?;
    refused("apply", &["nothing was changed", "/etc/coracle/registries.yaml"])?;
    ensure!(on_agent()? == "mirrors: {}", "the wrong file has arrived");

    put("registries.yaml", "configs: {}")?;
    ensure!(cluster("apply")?.contains("copy /etc/coracle/registries.yaml") && on_agent()? == "configs: {}");
    Ok(())
}
