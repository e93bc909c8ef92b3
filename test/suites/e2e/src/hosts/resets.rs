//! A reset or a recovery gives up the data of a volume only with proof that its machine is off, and with consent to the loss.

use anyhow::{Context as _, ensure};

use super::application::VIP;
use super::terminal::converse;
use super::together::step;
use super::two_machines::{AUTOMATIC, second_settings, start};
use super::volumes::application::{Application, class};
use super::volumes::{lean_host, lean_hosts, standby_class};
use super::{GATEWAY, Host, explained, s3, wait_members};
use crate::kubectl::eventually;

const NODES: &str = "get nodes -o jsonpath={.items[*].metadata.name}";
const WRITER: &str = "-n shop get pod db-0 -o jsonpath={.spec.nodeName}";
const MARKS: &str = "get node server-1 -o jsonpath={.metadata.labels.disk},{.spec.taints[*].key}";

/// Its first copy is the only one, and it leaves promotions to a person.
fn hourly_class() -> String {
    class("often", "parameters: {standbyInterval: 1h}")
}

fn database(server: &[Host]) -> anyhow::Result<Application<'_>> {
    Application::new(server, "shop", "often", &["data"])
}

/// Runs `coracle <line>` without a terminal. It must end with this code. Returns all output.
fn output_of(server: &Host, line: &str, code: i32) -> anyhow::Result<String> {
    let output = server.command(&server.program).args(line.split(' ')).output()?;
    let said = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
    println!("{said}");
    ensure!(output.status.code() == Some(code), "{line} has ended with {}", output.status);
    Ok(said)
}

/// Returns when the start after a reset has nothing left to do.
fn until_taken_over(server: &Host) -> anyhow::Result<()> {
    eventually(|| server.run("test ! -e /var/lib/coracle/server/dropped.json").map(drop))
}

fn bucket_settings(bucket: &bucket::Server, recipient: &str) -> String {
    format!("{}{recipient}\nvolume-backups: true\n", bucket.settings("one"))
}

pub fn starts_no_second_writer() -> anyhow::Result<()> {
    explained(lean_hosts(2, 0)?, |hosts| {
        step("a class allows promotions", || start(hosts, "", &standby_class(AUTOMATIC)))?;
        let k = hosts[1].kubectl()?;
        hosts[0].terminate()?;

        step("the pod of a stopped server stays the only one", || {
            let said = output_of(&hosts[1], "server --cluster-reset", 0)?;
            until_taken_over(&hosts[1])?;
            ensure!(k.until_ok(WRITER)? == "server-1" && k.run(NODES)? == "server-1 server-2", "its work was taken");
            ensure!(said.contains("coracle-killall"), "the plan lacks the way out");
            Ok(())
        })?;
        step("the advice moves it", || {
            hosts[0].power_off()?;
            k.until("get node server-1 --no-headers", |row| row.contains("NotReady"))?;
            hosts[1].coracle("recover --machine-is-off --yes")?;
            k.until(WRITER, |node| node == "server-2")?;
            database(&hosts[1..])?.expect("precious")
        })
    })
}

pub fn leaves_the_choice() -> anyhow::Result<()> {
    explained(lean_hosts(2, 0)?, |hosts| {
        step("a write follows the copy", || {
            start(hosts, "", &hourly_class())?;
            database(hosts)?.write("later")
        })?;
        let k = hosts[1].kubectl()?;
        k.run("label node server-1 disk=fast")?;
        k.run("taint node server-1 spare=true:PreferNoSchedule")?;
        hosts[0].switch_off()?;

        step("a server that has started without a quorum names the loss, and waits", || {
            hosts[1].kill()?;
            hosts[1].relaunch()?;
            k.until_ok("get --raw /livez")?;
            let said = output_of(&hosts[1], "server --cluster-reset", 0)?;
            until_taken_over(&hosts[1])?;
            ensure!(k.run(NODES)? == "server-2", "the Node stays");
            ensure!(database(&hosts[1..])?.row()?["node"] == "server-1", "the copy was promoted");
            let row = said.lines().find(|line| line.starts_with("shop/data-db-0")).context("the plan lacks the PVC")?;
            ensure!(row.contains("standby copy") && row.contains("the writes of the last"), "{row}");
            Ok(())
        })?;
        step("the machine returns with its writes, labels and taints", || {
            k.run("create configmap after-the-reset")?;
            hosts[0].boot()?;
            hosts[0].write("etc/config.yaml.d/second.yaml", &second_settings())?;
            let said = hosts[0].coracle("machine rejoin --yes")?;
            hosts[0].relaunch()?;
            wait_members(&hosts[0], 2)?;
            k.until(MARKS, |marks| marks == "fast,spare")?;
            database(&hosts[1..])?.expect("later")?;
            ensure!(said.contains("`coracle recover replaced-"), "{said}");
            Ok(())
        })?;
        step("its old store is brought back", || bring_back_old_store(hosts))
    })
}

fn bring_back_old_store(hosts: &[Host]) -> anyhow::Result<()> {
    let old = hosts[0].run("find /var/lib/coracle/snapshots -name replaced-* -printf %f")?;
    println!("{}", hosts[0].coracle(&format!("recover {old} --yes"))?);
    ensure!(hosts[0].coracle("backup ls")?.matches("replaced-").count() == 2, "a replaced store is gone");

    wait_members(&hosts[0], 2)?;
    hosts[0].kubectl_at(VIP)?.lacks("configmap after-the-reset")?;
    database(hosts)?.expect("later")
}

pub fn takes_a_newer_backup() -> anyhow::Result<()> {
    let all = lean_hosts(2, 0)?;
    let bucket = bucket::Server::start(GATEWAY.parse()?)?;
    let settings = bucket_settings(&bucket, &s3::recovery_key("reset.key")?.1);
    explained(all, |hosts| {
        step("a backup follows the copy", || {
            start(hosts, &settings, &hourly_class())?;
            database(hosts)?.write("later")?;
            hosts[0].coracle("backup now")?;
            hosts[1].kubectl()?.run("create configmap latest").map(drop)
        })?;
        hosts[0].switch_off()?;

        step("a person accepts the loss", || {
            let line = format!("{} server --cluster-reset", hosts[1].program.display());
            converse(hosts[1].command("script".as_ref()), &line, "y\ny", 0, &[])?;
            hosts[1].kubectl()?.until(WRITER, |node| node == "server-2")?;
            database(&hosts[1..])?.expect("later")
        })
    })
}

pub fn needs_no_bucket() -> anyhow::Result<()> {
    let all = lean_hosts(2, 0)?;
    let bucket = bucket::Server::start(GATEWAY.parse()?)?;
    let settings = bucket_settings(&bucket, &s3::recovery_key("no-bucket.key")?.1);
    explained(all, |hosts| {
        step("a class allows promotions", || start(hosts, &settings, &standby_class(AUTOMATIC)))?;
        hosts[1].kubectl()?.run("create configmap latest")?;
        hosts[0].switch_off()?;
        bucket.state().is_down = true;

        step("the standby copy takes over", || {
            let said = output_of(&hosts[1], "server --cluster-reset", 0)?;
            ensure!(said.contains("only standby copies count"), "the plan does not say that it lacks the backups");
            hosts[1].kubectl()?.until(WRITER, |node| node == "server-2")?;
            database(&hosts[1..])?.expect("precious")
        })
    })
}

pub fn recovery_starts_no_second_writer() -> anyhow::Result<()> {
    let all = vec![lean_host("server-1", 1)?, lean_host("spare", 4)?];
    let bucket = bucket::Server::start(GATEWAY.parse()?)?;
    let (key, recipient) = s3::recovery_key("second-writer.key")?;
    all[0].write("etc/config.yaml", &bucket_settings(&bucket, &recipient))?;
    all[1].write("etc/config.yaml", &bucket.settings("one"))?;
    explained(all, |hosts| {
        step("a database has a backup", || {
            hosts[0].launch("server")?;
            super::wait_nodes(&hosts[0].kubectl()?, hosts, 1)?;
            Application::start(hosts, "shop", "local-path", &["data"])?.write("precious")?;
            hosts[0].coracle("backup now").map(drop)
        })?;
        hosts[0].terminate()?;

        let recover = format!("recover {key} --yes");
        step("the pod of a stopped server stays the only one", || {
            let said = output_of(&hosts[1], &recover, 1)?;
            ensure!(said.contains("server-1 is on") && said.contains("coracle-killall"), "the error lacks a name");
            ensure!(hosts[1].kubectl()?.run(WRITER)? == "server-1", "its work was taken");
            Ok(())
        })?;
        step("the advice moves it", || {
            hosts[0].power_off()?;
            hosts[1].coracle(&format!("{recover} --machine-is-off"))?;
            database(&hosts[1..])?.expect("precious")
        })
    })
}
