//! With `ingress-on-agents`, clients get the same at an agent's ports 80 and 443 as at a server's.

use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{anyhow, ensure};

use super::application::{self, SERVERS};
use super::life::{heartbeat, restart};
use super::remedies::{follow, until_clean, verdict};
use super::together::step;
use super::{GATEWAY, Host, explained, traffic};
use crate::host::{binary, shell};
use crate::kubectl::eventually;

const AGENT: usize = SERVERS;
const ALLOWLIST: &str = "annotate --overwrite ingress web nginx.ingress.kubernetes.io/whitelist-source-range";

pub fn answer() -> anyhow::Result<()> {
    explained(application::hosts()?, |hosts| {
        step("the application runs", || application::start(hosts, ""))?;
        step("agents leave their ports alone", || is_closed(&hosts[AGENT]))?;
        step("the setting opens them, and the status names a taken one", || turn_on(hosts))?;
        step("a load balancer leaves them to Ingresses", || ports_are_reserved(hosts))?;
        step("a closed way to the servers is named", || closed_way_is_named(hosts))?;
        step("no request fails while the agent restarts", || restart_under_load(&mut hosts[AGENT]))?;
        step("allowlists judge the client", || allowlist_holds(hosts))?;
        step("completion knows the cluster", || completes(&hosts[0]))?;
        step("no request fails after the loss of a server", || servers_are_lost(hosts))?;
        step("the setting closes them", || {
            hosts[0].coracle("settings unset ingress-on-agents")?;
            eventually(|| is_closed(&hosts[AGENT]))
        })
    })
}

fn get(host: &Host, scheme: &str, path: &str) -> anyhow::Result<String> {
    let target = format!("--connect-to ::{}: {scheme}://web.example/{path}", host.address);
    shell(&format!("curl -fksS -m 10 {target}"))
}

fn is_closed(agent: &Host) -> anyhow::Result<()> {
    let listening = agent.run("ss -Hltn")?;
    ensure!(!listening.contains(":80 ") && !listening.contains(":443 "), "{listening}");
    Ok(())
}

fn turn_on(hosts: &mut [Host]) -> anyhow::Result<()> {
    let other = &hosts[AGENT + 1];
    let program = traffic::from(&other.proc_dir(), || Ok(TcpListener::bind("0.0.0.0:443")?))?;
    hosts[0].coracle("settings set ingress-on-agents=true")?;
    eventually(|| get(&hosts[AGENT], "http", "hostname"))?;
    names_client(&hosts[AGENT])?;
    for scheme in ["http", "https"] {
        ensure!(get(&hosts[AGENT], scheme, "bytes/3000000")?.len() == 3_000_000, "a response is cut short");
    }

    let found = verdict(&hosts[0], "agent-2", "port 443: another program has it")?;
    let shown = follow(&mut hosts[AGENT + 1], &found.remedy, "ss")?;
    ensure!(shown.contains(&format!("pid={}", std::process::id())), "{shown}");
    drop(program);
    until_clean(&hosts[0])?;
    get(&hosts[AGENT + 1], "https", "hostname").map(drop)
}

fn ports_are_reserved(hosts: &[Host]) -> anyhow::Result<()> {
    let k = hosts[0].kubectl()?;
    let local = r#"--overrides='{"spec":{"externalTrafficPolicy":"Local"}}'"#;
    k.run(&format!("expose deployment web --name=late --type=LoadBalancer --port=80 --target-port=8080 {local}"))?;
    k.until("get events --field-selector=involvedObject.name=late", |it| {
        it.contains("used by the Ingress controller")
    })?;
    let addresses = k.run("get service late -o jsonpath={.status..ip}")?;
    ensure!(!addresses.contains(&hosts[AGENT].address), "the Service has {addresses}");
    k.run("delete service late").map(drop)
}

fn closed_way_is_named(hosts: &[Host]) -> anyhow::Result<()> {
    let agent = &hosts[AGENT];
    let chain = "add chain inet fault out { type filter hook output priority 0 ; }";
    agent.run(&format!("nft add table inet fault ; {chain} ; add rule inet fault out tcp dport 80 reject"))?;
    ensure!(get(agent, "http", "hostname").is_err(), "the agent answers without a server");
    verdict(&hosts[0], "agent-1", "no server takes the clients of its port 80")?;
    agent.run("nft delete table inet fault")?;
    until_clean(&hosts[0])
}

/// Clients with new connections, and clients that keep theirs. curl repeats no POST.
fn restart_under_load(agent: &mut Host) -> anyhow::Result<()> {
    let is_over = AtomicBool::new(false);
    let target = format!("--connect-to ::{}: -o /dev/null", agent.address);
    let client = |request: &str| {
        while !is_over.load(Ordering::Relaxed) {
            shell(&format!("curl -fksS --fail-early -m 30 -d x {target} {request}"))?;
        }
        anyhow::Ok(())
    };

    std::thread::scope(|scope| {
        let requests =
            ["http://web.example/echo", "http://web.example/delay/50?[1-40]", "https://web.example/delay/50?[1-40]"];
        let clients = requests.map(|request| scope.spawn(|| client(request)));
        let restarted = (0..2).try_for_each(|_| restart(agent, false).and_then(|()| forwards_again(agent)));
        is_over.store(true, Ordering::Relaxed);
        clients.into_iter().try_for_each(|client| client.join().map_err(|_| anyhow!("a client panicked"))?)?;
        restarted
    })
}

fn forwards_again(agent: &Host) -> anyhow::Result<()> {
    eventually(|| {
        ensure!(!agent.run("nft list tables")?.contains("coracle_gateway"), "the detour stays");
        Ok(())
    })
}

/// While an agent or a server is stopped, its clients keep their addresses.
fn allowlist_holds(hosts: &mut [Host]) -> anyhow::Result<()> {
    let k = hosts[0].kubectl()?;
    k.run(&format!("{ALLOWLIST}={}/32", hosts[AGENT].address))?;
    hosts[..=AGENT].iter().try_for_each(|host| eventually(|| is_forbidden(host)))?;
    hosts[AGENT].terminate()?;
    is_forbidden(&hosts[AGENT])?;
    hosts[AGENT].relaunch()?;
    heartbeat(&k, "agent-1")?;

    k.run(&format!("{ALLOWLIST}={GATEWAY}/32"))?;
    hosts.iter().try_for_each(|host| eventually(|| get(host, "http", "hostname")).map(drop))?;
    hosts[1].terminate()?;
    names_client(&hosts[1])?;
    hosts[1].relaunch()?;
    until_clean(&hosts[0])
}

fn is_forbidden(host: &Host) -> anyhow::Result<()> {
    let answer = traffic::ask(&host.address, 80).err().map(|error| error.to_string()).unwrap_or_default();
    ensure!(answer.contains("403"), "{} answers {answer:?}", host.name);
    Ok(())
}

fn names_client(host: &Host) -> anyhow::Result<()> {
    for scheme in ["http", "https"] {
        let headers = get(host, scheme, "headers")?.to_lowercase();
        let has = |line: String| headers.lines().any(|own| own == line);
        ensure!(has(format!("x-forwarded-for: {GATEWAY}")) && has(format!("x-forwarded-proto: {scheme}")), "{headers}");
    }
    Ok(())
}

fn completes(server: &Host) -> anyhow::Result<()> {
    for (line, expected) in [("volume ls -n kube-s", "kube-system"), ("machine remove agent-", "agent-1 agent-2")] {
        let offered = server.run(&format!("env CORACLE_COMPLETE=fish {} -- coracle {line}", binary().display()))?;
        ensure!(Vec::from_iter(offered.lines()).join(" ") == expected, "{line}: {offered:?}");
    }
    Ok(())
}

/// Each server is cut off in turn, because the agent sends one client always to the same one.
fn servers_are_lost(hosts: &mut [Host]) -> anyhow::Result<()> {
    for lost in 0..SERVERS {
        hosts[lost].unplug()?;
        for _ in 0..20 {
            get(&hosts[AGENT], "http", "hostname")?;
        }
        hosts[lost].plug_in()?;
        until_clean(&hosts[lost])?;
    }
    Ok(())
}
