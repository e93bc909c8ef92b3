//! Follows the guide to automation. Ansible reaches the hosts over SSH. cloud-init only checks the user data, and a stand-in
//! carries that out, because a real boot would change this machine and look for a cloud.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};

use super::page::Page;
use super::{HOME, Manual, machine, notes};
use crate::host::{EVICTION, repository, work_dir};
use crate::hosts::s3::Outside;
use crate::hosts::together::{hosts, step};
use crate::hosts::{GATEWAY, Host, explained, installing, sshd, wait_nodes};
use crate::kubectl::eventually;

const PAGE: &str = "docs/automation.md";
const RUN: &str = "4. Run it";
const SERVERS: &str = "Boot servers";
const USER_DATA: &str = "2. Write the user data";

/// The hosts' sshd has no SFTP.
const ANSIBLE_CONFIG: &str = "
[defaults]
home = /run/ansible
[ssh_connection]
ssh_args = -F WORK/ssh_config -o ControlMaster=auto -o ControlPersist=60s
control_path_dir = /run/ansible
transfer_method = piped
pipelining = true
";

/// `test/suites/e2e/run` has unpacked the package. It gets no network.
const CLOUD_INIT: &str = r#"#!/bin/sh
PYTHONPATH=ROOT/usr/lib/python3/dist-packages exec unshare --net ROOT/usr/bin/cloud-init "$@"
"#;

/// The hosts' sshd does not give root its usual PATH.
const SSH: &str = r#"#!/bin/sh
host=$1
shift
exec /usr/bin/ssh -F WORK/ssh_config "$host" 'PATH=/usr/local/sbin:/usr/sbin:$PATH;' "$@"
"#;

const FIRST_BOOT: &str = r#"#!/usr/bin/python3
import pathlib, subprocess, sys, yaml
data = yaml.safe_load(open(sys.argv[1]))
for file in data["write_files"]:
    path = pathlib.Path(file["path"])
    path.write_text(file["content"])
    path.chmod(int(file["permissions"], 8))
subprocess.run(["sh", "-c", "\n".join(data["runcmd"])], check=True)
"#;

pub fn followed() -> anyhow::Result<()> {
    if Path::new("/sys/fs/cgroup/cgroup.controllers").exists() {
        testkit::skip("all, since the stand-in for systemd needs control groups of version 1");
        return Ok(());
    }

    let checksum = installing::pack(&work_dir().join("dist"))?;
    let archive = checksum.split_whitespace().last().context("the checksum names the archive")?;
    let laptop = machine("laptop", 20)?;
    let manual = Manual::read()?;
    let page = Page::new(&manual, PAGE);
    explained(hosts(3, 1)?, |hosts| {
        hosts.iter().try_for_each(prepare)?;
        let _logins = sshd::start(hosts)?;
        step("Ansible installs a cluster", || install(&page.with("ARCHIVE", archive), &laptop, hosts))?;
        step("Ansible changes only what differs", || change(&page, &laptop, &hosts[0]))?;

        let agent = step("an agent joins by its user data", || boot_agent(&page, &laptop, &hosts[0], archive))?;
        step("it runs an application", || {
            wait_nodes(&hosts[0].kubectl()?, hosts, 5)?;
            notes::on_node(&hosts[0], &agent.name, || notes::deploy(&manual, &hosts[0], "local-path"))?;
            notes::until_served(&hosts[0])
        })?;
        page.run(&laptop, "Without either tool", 0)?;
        page.finish_sections(|heading| heading != SERVERS)
    })
}

/// The guide unpacks into `/opt`, and replaces `config.yaml`.
fn prepare(host: &Host) -> anyhow::Result<()> {
    let own = host.dir.join("opt");
    host.run(&format!("mkdir -p {} {HOME} /run/systemd/system", own.display()))?;
    host.run(&format!("mount --bind {} /opt", own.display()))?;
    host.write("etc/config.yaml.d/eviction.yaml", &EVICTION.trim_start_matches('-').replacen('=', ": ", 1))
}

fn install(page: &Page, laptop: &Host, hosts: &mut [Host]) -> anyhow::Result<()> {
    fs::write(laptop.path(HOME).join("ansible.cfg"), ANSIBLE_CONFIG.replace("WORK", &work_dir().to_string_lossy()))?;
    let mut page = page.with("SSH_USER", "admin");
    for (placeholder, host) in ["ADDRESS_1", "ADDRESS_2", "ADDRESS_3", "ADDRESS_4"].into_iter().zip(&*hosts) {
        page = page.with(placeholder, &host.address);
    }

    page.run(laptop, "1. Create the tokens", 0)?;
    page.run(laptop, "2. List the machines", 0)?;
    page.run_all(laptop, "3. Write the playbook", 0..2)?;
    page.run(laptop, RUN, 0)?;
    wait_nodes(&hosts[0].kubectl()?, hosts, 4)?;
    eventually(|| page.run(laptop, RUN, 1)).map(drop)
}

/// The new setting concerns only the servers.
fn change(page: &Page, laptop: &Host, server: &Host) -> anyhow::Result<()> {
    page.with("\nvip:", "\nsnapshot-retention: 17\nvip:").run(laptop, "3. Write the playbook", 0)?;
    let report = page.with(" -e create_on=server-1", "").run(laptop, RUN, 0)?;
    ensure!(report.lines().any(|line| line.starts_with("agent-1") && line.contains("changed=0")), "{report}");

    let retention = server.coracle("settings --get snapshot-retention")?;
    ensure!(retention == "17", "the server keeps {retention} snapshots");
    eventually(|| server.coracle("status --strict")).map(drop)
}

/// The first server has only `vip`, and a further one gets its token over SSH.
pub fn servers_boot() -> anyhow::Result<()> {
    if Path::new("/sys/fs/cgroup/cgroup.controllers").exists() {
        testkit::skip("all, since the stand-in for systemd needs control groups of version 1");
        return Ok(());
    }

    let checksum = installing::pack(&work_dir().join("dist"))?;
    let archive = checksum.split_whitespace().last().context("the checksum names the archive")?;
    let laptop = machine("laptop", 20)?;
    let page = Page::new(&Manual::read()?, PAGE);
    explained(hosts(3, 0)?, |hosts| {
        hosts.iter().try_for_each(prepare)?;
        let _logins = sshd::start(hosts)?;
        let (_web, page) = serve(&page, &laptop, archive)?;
        let first = page.with("      token: TOKEN\n", "").with("install.sh agent", "install.sh server");
        let further = first.with("    ./install.sh server\n", "");
        step("the first server creates the cluster", || {
            first.with("server: https://", "vip: ").with(":6443\n", "\n").run(&laptop, USER_DATA, 0)?;
            boot(&hosts[0], &laptop)
        })?;

        further.run(&laptop, USER_DATA, 0)?;
        laptop.stand_in("ssh", &SSH.replace("WORK", &work_dir().to_string_lossy()))?;
        for host in &hosts[1..] {
            step("a further server joins", || {
                boot(host, &laptop)?;
                page.with("FIRST_SERVER", &hosts[0].address).with("NEW", &host.address).run(&laptop, SERVERS, 0)
            })?;
        }
        wait_nodes(&hosts[0].kubectl()?, hosts, 3)?;
        eventually(|| {
            let status = hosts[2].coracle("status")?;
            ensure!(status.contains("Any one server may be stopped"), "{status}");
            Ok(())
        })
    })
}

/// Serves the archive, and returns the page with its address and checksum.
fn serve(page: &Page, laptop: &Host, archive: &str) -> anyhow::Result<(Outside, Page)> {
    let mut web = Command::new("python3");
    web.args(["-m", "http.server", "--bind", GATEWAY, "8000"]).current_dir(work_dir().join("dist"));
    let web = Outside::start("downloads", &mut web)?;
    let url = format!("http://{GATEWAY}:8000/{archive}");
    eventually(|| laptop.run(&format!("curl -fsSI {url}")))?;

    let checksum = page.run(laptop, "1. Serve the archive", 0)?;
    Ok((web, page.with("ARCHIVE_URL", &url).with("CHECKSUM", &checksum)))
}

fn boot(host: &Host, laptop: &Host) -> anyhow::Result<()> {
    host.stand_in("first-boot", FIRST_BOOT)?;
    host.run(&format!("first-boot {}", laptop.path(HOME).join("user-data").display())).map(drop)
}

fn boot_agent(page: &Page, laptop: &Host, server: &Host, archive: &str) -> anyhow::Result<Host> {
    let (_web, page) = serve(page, laptop, archive)?;
    page.with_token(&server.coracle("token create --ttl 1h")?).run(laptop, USER_DATA, 0)?;
    let unpacked = repository().join("build/unpacked/cloud-init");
    laptop.stand_in("cloud-init", &CLOUD_INIT.replace("ROOT", &unpacked.to_string_lossy()))?;
    page.run(laptop, "3. Check it and boot", 0)?;

    let agent = machine("agent-2", 12)?;
    prepare(&agent)?;
    boot(&agent, laptop)?;
    Ok(agent)
}
