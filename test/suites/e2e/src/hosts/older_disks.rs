//! Servers with an older past stand back, and the way out leads to the newer data.

use anyhow::ensure;
use rand::SeedableRng as _;
use rand::distr::{Alphanumeric, SampleString as _};
use rand::rngs::StdRng;

use super::application::{VIP, pod_processes};
use super::joining::refused;
use super::remedies::{follow, until_clean, verdict};
use super::together::{hosts, start, step};
use super::tunnels::run_pods;
use super::two_machines::second_settings;
use super::{Host, explained, wait_members, wait_nodes};
use crate::kubectl::eventually;

const REPLACED: &str = "reset or restored without this server";
const WENT_BACK: &str = "gone back to older data";

/// Starts the servers of the guide to two machines, with a pod on the first.
fn start_two(hosts: &mut [Host]) -> anyhow::Result<()> {
    for server in &*hosts {
        server.write("etc/config.yaml", &format!("vip: {VIP}\ntoken: secret\n"))?;
    }
    hosts[1].write("etc/config.yaml.d/second.yaml", &second_settings())?;
    hosts[0].launch_once("server", "--cluster-init")?;
    let k = hosts[0].kubectl_at(VIP)?;
    wait_nodes(&k, hosts, 1)?;
    hosts[1].launch("server")?;
    wait_nodes(&k, hosts, 2)?;
    run_pods(&k, &["server-1"])
}

/// Waits until a server has ended for this reason, and checks that it leaves neither pods nor the virtual IP.
fn stands_back(host: &mut Host, reason: &str) -> anyhow::Result<()> {
    eventually(|| {
        ensure!(host.check_alive().is_err(), "{} goes on", host.name);
        Ok(())
    })?;
    ensure!(host.log_tail(3).contains(reason), "{}", host.log_tail(10));
    ensure!(pod_processes(host).is_empty(), "pods go on on {}", host.name);
    ensure!(!host.run("ip -brief address")?.contains(VIP), "{} keeps the virtual IP", host.name);
    host.kill()
}

pub fn replaced_server_keeps_its_verdict() -> anyhow::Result<()> {
    explained(hosts(2, 0)?, |hosts| {
        start_two(hosts)?;
        let [first, second] = hosts else { anyhow::bail!("two hosts are needed") };
        step("a server that was only cut off stops its pods when it learns of the takeover", || {
            first.unplug()?;
            second.terminate()?;
            second.coracle("server --cluster-reset")?;
            second.relaunch()?;
            wait_members(second, 1)?;
            ensure!(pod_processes(first).len() == 1, "the pod has ended too early");
            first.plug_in()?;
            stands_back(first, REPLACED)
        })?;
        step("it does not serve while the other one is off", || {
            second.switch_off()?;
            first.reboot()?;
            refused(first, "server", &[REPLACED, "machine rejoin"])?;
            verdict(first, "server-1", REPLACED).map(drop)
        })?;
        step("a reset goes on with its data if nothing else is left", || {
            first.coracle("server --cluster-reset")?;
            first.relaunch()?;
            first.kubectl_at(VIP)?.create_config_map(testkit::HANG_LIMIT, "alone")
        })
    })
}

/// The log keeps 64 MiB, and drops the rest at a checkpoint, which comes every 16 MiB.
fn outgrow_log(server: &Host) -> anyhow::Result<()> {
    let blob = server.dir.join("blob").display().to_string();
    std::fs::write(&blob, Alphanumeric.sample_string(&mut StdRng::seed_from_u64(1), 1_000_000))?;
    let k = server.kubectl()?;
    k.until_ok(&format!("create configmap large --from-file={blob}"))?;
    (0..105).try_for_each(|number| k.run(&format!("annotate --overwrite configmap large round={number}")).map(drop))
}

pub fn only_voter_stands_back() -> anyhow::Result<()> {
    explained(hosts(2, 0)?, |hosts| {
        start_two(hosts)?;
        let [first, second] = hosts else { anyhow::bail!("two hosts are needed") };
        step("a rejoin of the only voter is refused before it stops", || {
            let line = format!("machine rejoin --yes --server https://{}:6443", second.address);
            refused(first, &line, &["nothing was changed", "no quorum without this one"])?;
            first.check_alive()
        })?;
        first.back_up_disk()?;
        second.kubectl()?.run("create configmap after-the-backup")?;

        step("the restored server outgrows its log, and stands back all the same, also at its next start", || {
            second.terminate()?;
            first.restore_disk()?;
            first.relaunch()?;
            outgrow_log(first)?;
            second.relaunch()?;
            stands_back(first, WENT_BACK)?;
            second.unplug()?;
            refused(first, "server", &[WENT_BACK, "server-2"])?;
            second.plug_in()
        })?;
        step("the remedy leads to the newer data", || {
            let own = verdict(first, "server-1", WENT_BACK)?;
            let found = verdict(second, "server-1", WENT_BACK)?;
            follow(second, &found.remedy, "coracle server")?;
            wait_members(second, 1)?;
            first.write("etc/config.yaml.d/second.yaml", &second_settings())?;
            follow(first, &own.remedy.replace("rejoin", "rejoin --yes"), "coracle machine")?;
            first.relaunch()?;
            wait_members(first, 2)?;
            first.kubectl()?.until_ok("get configmap after-the-backup")?;
            until_clean(second)
        })
    })
}

pub fn old_server_starts_no_pod() -> anyhow::Result<()> {
    explained(hosts(2, 0)?, |hosts| {
        start_two(hosts)?;
        let [first, second] = hosts else { anyhow::bail!("two hosts are needed") };
        first.reboot()?;
        second.terminate()?;
        second.coracle("server --cluster-reset")?;
        second.relaunch()?;
        wait_members(second, 1)?;

        step("the old server has its quorum, but waits for the answer of the survivor", || {
            second.signal("STOP")?;
            first.relaunch_until(&["the API server is ready"])?;
            second.signal("CONT")?;
            eventually(|| {
                if !pod_processes(first).is_empty() {
                    return Ok(Err(anyhow::anyhow!("it has started a pod")));
                }
                ensure!(first.check_alive().is_err(), "it goes on");
                Ok(Ok(()))
            })??;
            stands_back(first, REPLACED)
        })
    })
}

/// Takes the images of three servers, with a ConfigMap that only the last one has, and restores all.
fn restore_three(hosts: &mut [Host], only_in_last: &str) -> anyhow::Result<()> {
    let k = hosts[2].kubectl()?;
    hosts[..2].iter_mut().try_for_each(Host::back_up_disk)?;
    for name in [only_in_last.to_owned(), format!("{only_in_last}-2"), format!("{only_in_last}-3")] {
        k.create_config_map(testkit::HANG_LIMIT, &name)?;
    }
    hosts[2].back_up_disk()?;
    hosts.iter_mut().try_for_each(Host::restore_disk)
}

pub fn quorum_stands_back() -> anyhow::Result<()> {
    explained(hosts(3, 0)?, |hosts| {
        start(hosts, 3, "")?;
        step("servers that meet the newest one in time follow it", || {
            restore_three(hosts, "first")?;
            hosts[2].relaunch()?;
            hosts[0].relaunch()?;
            hosts[0].kubectl()?.until_ok("get configmap first")?;
            hosts[1].relaunch()?;
            until_clean(&hosts[1])
        })?;
        step("those that have gone on without it stand back", || {
            restore_three(hosts, "second")?;
            hosts[..2].iter_mut().try_for_each(Host::relaunch)?;
            hosts[0].kubectl()?.create_config_map(testkit::HANG_LIMIT, "on-the-older-timeline")?;
            hosts[2].relaunch()?;
            hosts[..2].iter_mut().try_for_each(|host| stands_back(host, WENT_BACK))
        })?;
        step("they join the newest one", || {
            hosts[2].terminate()?;
            hosts[2].coracle("server --cluster-reset")?;
            hosts[2].relaunch()?;
            wait_members(&hosts[2], 1)?;
            let rejoin = format!("machine rejoin --server https://{}:6443 --yes", hosts[2].address);
            for host in &mut hosts[..2] {
                host.coracle(&rejoin)?;
                host.relaunch()?;
                host.kubectl()?.until_ok("get configmap second")?;
            }
            until_clean(&hosts[2])
        })
    })
}

fn runs_only(agent: &Host, pod: &str) -> anyhow::Result<()> {
    eventually(|| {
        let running = Vec::from_iter(pod_processes(agent).into_iter().map(|process| process.pod));
        ensure!(running == [pod], "the agent runs {running:?}");
        Ok(())
    })
}

pub fn agents_follow() -> anyhow::Result<()> {
    explained(hosts(1, 1)?, |hosts| {
        start(hosts, 1, "")?;
        let [server, agent] = hosts else { anyhow::bail!("two hosts are needed") };
        let k = server.kubectl()?;
        let run = |pod: &str| {
            k.run(&format!(
                r#"run {pod} --image=coracle.invalid/web:v1 '--overrides={{"spec":{{"nodeName":"agent-1"}}}}'"#
            ))
        };
        run("earlier")?;
        k.run("wait pod/earlier --for=condition=Ready")?;
        server.back_up_disk()?;
        k.run("delete pod earlier")?;
        run("later")?;
        runs_only(agent, "later")?;

        step("the agent runs the pods of the older timeline, which is all that is left", || {
            server.restore_disk()?;
            server.relaunch()?;
            runs_only(agent, "earlier")?;
            k.until_ok("exec earlier -- hostname")?;
            until_clean(server)
        })
    })
}
