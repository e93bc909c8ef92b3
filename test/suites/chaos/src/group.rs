//! The servers under test, and operations on them.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::host;
use e2e::hosts::Host;
use e2e::http::Target;
use hyper::Method;
use parking_lot::Mutex;
use serde_json::Value;
use testkit::Wait;

use crate::caller::Caller;

const SERVERS_PATH: &str = "/v1-coracle/servers";
/// Time limit for starting a server on a busy machine.
pub const START_LIMIT: Duration = Duration::from_secs(90);

/// A machine with a server.
pub struct Server {
    pub name: String,
    pub address: String,
    pub host: Mutex<Host>,
    /// The file that its replaced C library calls read.
    wrong: File,
}

impl Server {
    fn new(name: &str, number: u8) -> anyhow::Result<Self> {
        let host = Host::start(name, number)?;
        let path = host::work_dir().join(name).join("etc/faults");
        let wrong = File::options().create(true).truncate(true).write(true).open(&path).context("the faults' file")?;
        wrong.write_all_at(&[0; 24], 0)?;
        let address = host.address.clone();
        Ok(Self { name: name.to_owned(), address, host: Mutex::new(host), wrong })
    }

    /// Sets the extra delay of each sync.
    pub fn slow_down(&self, micros: u64) -> anyhow::Result<()> {
        Ok(self.wrong.write_all_at(&micros.to_ne_bytes(), 8)?)
    }

    fn is_running(&self) -> bool {
        let mut host = self.host.lock();
        host.pid() != 0 && host.check_alive().is_ok()
    }
}

/// A member as the leader sees it.
pub struct Member {
    pub name: String,
    pub voter: bool,
    pub leader: bool,
    pub reachable: bool,
}

/// All machines.
pub struct Group {
    pub servers: Vec<Server>,
    pub agents: Vec<Mutex<Host>>,
    target: Target,
    token: String,
}

impl Group {
    /// Starts three voting servers, and agents.
    pub async fn start(agents: usize) -> anyhow::Result<Self> {
        let voters = 3;
        let names = (1..=voters).map(|number| (format!("server-{number}"), number as u8));
        let servers = names.map(|(name, number)| Server::new(&name, number)).collect::<anyhow::Result<Vec<_>>>()?;
        let names = (1..=agents).map(|number| (format!("agent-{number}"), number as u8));
        let agents = names.map(|(name, number)| Host::start(&name, 50 + number).map(Mutex::new));
        let agents = agents.collect::<anyhow::Result<Vec<_>>>()?;
        servers[0].host.lock().launch("server --cluster-init --disable-agent")?;
        let (token, target) = {
            let host = servers[0].host.lock();
            (host.token()?, host.target()?)
        };
        let group = Self { servers, agents, target, token };
        group.wait_voters(1).await?;
        for number in 1..voters {
            group.launch(number)?;
            group.wait_voters(number + 1).await?;
        }
        for agent in &group.agents {
            let line = format!("agent --server https://{}:6443 --token {}", group.servers[0].address, group.token);
            agent.lock().launch(&line)?;
        }
        Ok(group)
    }

    /// Returns the addresses of the servers.
    pub fn targets(&self) -> Vec<Target> {
        self.servers.iter().map(|server| self.target.at(&format!("{}:6443", server.address))).collect()
    }

    pub fn caller(&self, limit: Duration) -> Caller {
        Caller::new(self.targets(), limit)
    }

    /// Starts a server with its existing directory. With an empty directory, it joins through another running server.
    pub fn launch(&self, number: usize) -> anyhow::Result<()> {
        let others = self.servers.iter().enumerate().filter(|(other, _)| *other != number);
        let other = others.map(|(_, server)| server).find(|server| server.is_running()).unwrap_or(&self.servers[0]);
        let url = format!("https://{}:6443", other.address);
        let mut host = self.servers[number].host.lock();
        host.kill()?;
        host.launch(&format!("server --disable-agent --server {url} --token {}", self.token))
    }

    /// Returns the members as reported by the first server that responds.
    pub async fn members(&self) -> Vec<Member> {
        let answer = self.caller(Duration::from_secs(1)).ask(Method::GET, SERVERS_PATH, "").await;
        members(&answer.unwrap_or_default())
    }

    /// Returns the leader, if any server knows it.
    pub async fn leader(&self) -> Option<usize> {
        let members = self.members().await;
        let leader = members.iter().find(|member| member.leader)?;
        self.servers.iter().position(|server| server.name == leader.name)
    }

    pub async fn wait_voters(&self, count: usize) -> anyhow::Result<()> {
        let check = async || {
            let members = self.members().await;
            if let Err(ended) = self.servers[..count].iter().try_for_each(|server| server.host.lock().check_alive()) {
                return Ok(Err(ended));
            }
            let ready =
                members.iter().filter(|member| member.voter && (member.reachable || members.len() == 1)).count();
            ensure!(members.len() == count && ready == count, "{ready} of {} members vote, not {count}", members.len());
            Ok(Ok(()))
        };
        Wait::polling().until(check).await?
    }
}

fn members(servers: &Value) -> Vec<Member> {
    let is = |member: &Value, field: &str| member[field].as_bool().unwrap_or(false);
    let all = servers["members"].as_array().into_iter().flatten();
    let member = |member: &Value| Member {
        name: member["name"].as_str().unwrap_or_default().to_owned(),
        voter: is(member, "voter"),
        leader: is(member, "leader"),
        reachable: is(member, "reachable") || member["id"] == servers["answeredBy"],
    };
    all.map(member).collect()
}
