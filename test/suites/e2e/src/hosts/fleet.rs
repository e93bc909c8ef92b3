//! `coracle cluster` over real SSH servers.

pub mod closing;
pub mod obstacles;
pub mod old_release;
pub mod replacements;
pub mod restores;

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};
use testkit::{HANG_LIMIT, Wait};

use super::application::{self, LOAD_BALANCER_IP, VIP};
use super::installing::pack_program;
use super::scenarios::explained;
use super::together::step;
use super::{Host, sshd, terminal, traffic};
use crate::host::binary;
use crate::host::{EVICTION, shell, work_dir};
use crate::kubectl::{Kubectl, eventually};

/// The pause between looks at a run, whose steps are short.
const GLANCE: Duration = Duration::from_millis(5);
/// Variable with the archive of an earlier release, whose binary needs the scripts beside it. Without it, the upgrade
/// starts from another build of this one.
const PREVIOUS: &str = "CORACLE_PREVIOUS_ARCHIVE";
/// Where runs keep the sockets of their connections. The path must be short.
const SOCKETS: &str = "/run/coracle/operator";

pub fn applied() -> anyhow::Result<()> {
    explained(application::hosts()?, |hosts| {
        let _servers = sshd::start(hosts)?;
        let (old, new) = step("archives are packed", archives)?;
        step("mistakes change nothing", || mistakes(hosts, &file(&old, hosts)))?;
        write(&file(&old, hosts))?;
        let said = step("five machines are installed", || cluster("apply"))?;
        let k = Kubectl::new(&work_dir().join("cluster.kubeconfig"));
        ensure!(k.run("get nodes -l node-role.kubernetes.io/gpu=1.10 -o name")?.trim() == "node/agent-2", "{said}");
        k.apply(include_str!("application.yaml"))?;
        k.run("rollout status deployment/web statefulset/db")?;
        step("a second run changes nothing", || unchanged(hosts))?;
        write(&file(&new, hosts))?;
        step("an upgrade fails no request", || upgrade(hosts, &k))?;
        step("a wrong value stops nothing, and a failed start stops the run", || {
            failed_start(hosts, &file(&new, hosts))
        })?;
        step("a run that is killed at each machine goes on", || {
            write(&file(&new, hosts).replace("settings:\n", "settings:\n  max-pods: 77\n"))?;
            interrupted(hosts)?;
            k.until("get nodes -o jsonpath={..allocatable.pods}", |pods| pods == "77 77 77 77 77").map(drop)
        })?;
        step("a machine that left the file goes after a confirmation", || {
            write(&file(&new, &hosts[..4]).replace("settings:\n", "settings:\n  max-pods: 77\n"))?;
            ensure!(
                cluster("apply")?.contains("agent-2 is not in the file, but stays")
                    && k.run("get node agent-2").is_ok()
            );
            ensure!(cluster("apply --yes")?.contains("agent-2 is removed"));
            k.lacks("node agent-2")
        })?;
        step("a reset removes everything", || {
            write(&file(&new, hosts))?;
            refused("reset", &["give --yes"])?;
            cluster("reset --yes")?;
            hosts.iter().try_for_each(is_empty)
        })?;
        step("a server that was installed by hand is adopted", || adopted(hosts, &new))
    })
}

/// Returns the path of the archive in the run's directory.
fn pack(directory: &str, program: &Path) -> anyhow::Result<String> {
    let sum = pack_program(&work_dir().join(directory), program)?;
    Ok(format!("{directory}/{}", sum.split_whitespace().last().unwrap_or_default()))
}

/// Returns the command that installs the archive on a host.
fn unpack(archive: &str) -> anyhow::Result<String> {
    let directory = work_dir().join("unpacked");
    fs::create_dir_all(&directory)?;
    shell(&format!("tar -C {} --strip-components=1 -xzf {}/{archive}", directory.display(), work_dir().display()))?;
    Ok(format!("env PATH=/usr/local/sbin:/usr/sbin:/usr/bin:/sbin:/bin {}/install.sh", directory.display()))
}

/// The paths of an earlier archive and of this build's.
fn archives() -> anyhow::Result<(String, String)> {
    let new = pack("new", &binary())?;
    if let Some(previous) = std::env::var_os(PREVIOUS) {
        let old = "previous.tar.gz";
        fs::copy(previous, work_dir().join(old)).context(PREVIOUS)?;
        return Ok((old.to_owned(), new));
    }

    let other = work_dir().join("other-build");
    // A further section changes the checksum, and survives when `hack/dist` strips the program.
    let section = work_dir().join("other-section");
    fs::write(&section, "other")?;
    shell(&format!("objcopy --add-section .other={} {} {}", section.display(), binary().display(), other.display()))?;
    Ok((pack("old", &other)?, new))
}

fn file(archive: &str, hosts: &[Host]) -> String {
    file_with(archive, hosts, &format!("  vip: {VIP}\n  load-balancer-addresses: {LOAD_BALANCER_IP}/32\n"))
}

fn file_with(archive: &str, hosts: &[Host], settings: &str) -> String {
    let eviction = EVICTION.trim_start_matches("--eviction-hard=");
    let mut text = format!(
        "archive: {archive}\nssh: {{user: admin, config: ssh_config}}\nsettings:\n{settings}  eviction-hard: {eviction}\nmachines:\n"
    );
    for host in hosts {
        let more = match host.name.as_str() {
            "agent-1" => ", ssh: {user: root}",
            "agent-2" => ", labels: {node-role.kubernetes.io/gpu: 1.10}, taints: ['gpu=yes:PreferNoSchedule']",
            _ => "",
        };
        text += &format!(
            "- {{address: {}, role: {}{more}}}\n",
            host.address,
            host.name.trim_end_matches(['-', '1', '2', '3'])
        );
    }
    text
}

/// Saves the file as Windows does.
fn write(text: &str) -> anyhow::Result<()> {
    Ok(fs::write(work_dir().join("cluster.yaml"), format!("\u{feff}{}", text.replace('\n', "\r\n")))?)
}

fn start(line: &str) -> anyhow::Result<Child> {
    let mut command = Command::new(binary());
    fs::create_dir_all(SOCKETS)?;
    command.env("XDG_RUNTIME_DIR", SOCKETS);
    command.arg("cluster").args(line.split(' ')).current_dir(work_dir()).process_group(0);
    Ok(command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?)
}

fn finish(run: Child) -> anyhow::Result<String> {
    let output = run.wait_with_output()?;
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(!said.contains("K10"), "it shows a token");
    if output.status.success() { Ok(said) } else { bail!(said) }
}

fn cluster(line: &str) -> anyhow::Result<String> {
    finish(start(line)?).inspect(|said| println!("{said}"))
}

fn at_terminal(line: &str, answers: &str, code: i32, parts: &[&str]) -> anyhow::Result<()> {
    let mut script = Command::new("script");
    script.current_dir(work_dir()).env("XDG_RUNTIME_DIR", SOCKETS);
    terminal::converse(script, &format!("{} cluster {line}", binary().display()), answers, code, parts)
}

fn refused(line: &str, parts: &[&str]) -> anyhow::Result<()> {
    let said = cluster(line).err().with_context(|| format!("{line} is not refused"))?.to_string();
    println!("{said}");
    ensure!(parts.iter().all(|part| said.contains(part)), "it does not say {parts:?}");
    Ok(())
}

fn is_empty(host: &Host) -> anyhow::Result<()> {
    let files = host.run("find /usr/local/bin /usr/local/lib /etc/coracle /etc/systemd/system -mindepth 1")?;
    ensure!(files.is_empty(), "{} has {files}", host.name);
    Ok(())
}

fn mistakes(hosts: &[Host], good: &str) -> anyhow::Result<()> {
    write(&good.replace("  vip:", "  vipp:").replace(&hosts[1].address, &hosts[0].address))?;
    refused("apply", &["2 problems", "did you mean \"vip\"", "is that of machines[0] too"])?;
    let known = work_dir().join("known_hosts");
    let before = fs::read_to_string(&known)?;
    fs::write(
        &known,
        format!("172.30.8.*,!{} {}{0} {}", hosts[3].address, &before["172.30.8.* ".len()..], sshd::new_key("other")?.1),
    )?;
    write(&good.replace(&hosts[1].address, "172.30.8.99"))?;
    refused("apply", &["2 problems", "172.30.8.99: ssh: connect to host", "host key has changed"])?;
    fs::write(known, before)?;
    hosts.iter().try_for_each(is_empty)
}

/// The processes of Coracle, and the files of its configuration with their times.
fn traces(hosts: &[Host]) -> anyhow::Result<String> {
    let of = |host: &Host| host.run("find /etc/coracle /run/units /usr/local/bin -type f -printf %p_%T@\\n");
    hosts.iter().map(of).collect()
}

/// Whether a file below the directory matches the pattern. A search that fails is an error.
fn has_text(host: &Host, pattern: &str, directory: &str) -> anyhow::Result<bool> {
    let output = host.command("grep".as_ref()).args(["-rqE", pattern, directory]).output()?;
    ensure!(matches!(output.status.code(), Some(0 | 1)), "grep: {}", String::from_utf8_lossy(&output.stderr));
    Ok(output.status.success())
}

fn unchanged(hosts: &[Host]) -> anyhow::Result<()> {
    let before = traces(hosts)?;
    let said = cluster("plan")? + &cluster("apply")?;
    ensure!(
        said.matches("up to date").count() == 2 * hosts.len() && !said.contains("labels") && traces(hosts)? == before
    );
    for host in hosts {
        ensure!(!has_text(host, "K10", "/etc/coracle/config.yaml.d")?, "{} keeps a token", host.name);
    }
    Ok(())
}

fn upgrade(hosts: &[Host], k: &Kubectl) -> anyhow::Result<()> {
    eventually(|| traffic::ask(LOAD_BALANCER_IP, 80).and_then(|_| traffic::ask(VIP, 80)))?;
    let pods = || hosts.iter().flat_map(application::pod_processes).collect::<Vec<_>>();
    let before = pods();
    let is_done = AtomicBool::new(false);
    let load = |ask: &dyn Fn() -> anyhow::Result<String>| {
        let mut count = 0;
        let mut failures = Vec::new();
        while !is_done.load(Ordering::Relaxed) {
            count += 1;
            failures.extend(ask().err().map(|error| format!("{error:#}")));
            std::thread::sleep(Duration::from_millis(20));
        }
        println!("  {count} requests, {} failed", failures.len());
        failures
    };
    let (said, failures) = std::thread::scope(|scope| {
        let clients = [
            scope.spawn(|| load(&|| traffic::ask(LOAD_BALANCER_IP, 80))),
            scope.spawn(|| load(&|| traffic::ask(VIP, 80))),
            scope.spawn(|| load(&|| k.run("annotate namespace default --overwrite coracle.io/test=load"))),
        ];
        let said = start("apply").and_then(|first| {
            Wait::every(GLANCE).until_blocking(|| pending(hosts).next().context("nothing changes"))?;
            refused("apply", &["another run works on this cluster"])?;
            finish(first)
        });
        is_done.store(true, Ordering::Relaxed);
        (said, clients.map(|client| client.join().unwrap_or_else(|_| vec!["a client panicked".to_owned()])).concat())
    });
    let said = said?;
    println!("{said}");
    ensure!(!before.is_empty() && pods() == before, "pods have restarted: {before:?} became {:?}", pods());
    ensure!(failures.is_empty(), "{failures:?}");
    let steps: Vec<&str> = said
        .lines()
        .filter(|line| !line.contains("  warning: "))
        .filter_map(|line| line.split_whitespace().nth(1))
        .collect();
    let expected = [vec!["saved"], ["restarting", "ready"].repeat(hosts.len())].concat();
    ensure!(steps[hosts.len()..].starts_with(&expected), "it does not go one at a time, after a snapshot");
    Ok(())
}

fn pending(hosts: &[Host]) -> impl Iterator<Item = &Host> {
    hosts.iter().filter(|host| host.dir.join("etc/cluster-pending").exists())
}

fn failed_start(hosts: &[Host], good: &str) -> anyhow::Result<()> {
    let before = traces(hosts)?;
    write(&good.replace("settings:\n", "settings:\n  max-pods: $(touch /etc/coracle/x)'\n"))?;
    refused("apply", &["5 problems", "invalid value '$(touch /etc/coracle/x)''"])?;
    write(&good.replace("settings:\n", "settings:\n  vip-interface: none0\n"))?;
    refused("apply", &["nothing was changed", "none0"])?;
    ensure!(traces(hosts)? == before, "a machine was changed");

    // Root seems allowed to write there, so only the start finds this mistake.
    write(&good.replace("settings:\n", "settings:\n  write-kubeconfig: /proc/none0/kubeconfig\n"))?;
    refused("apply", &["did not start", "none0", "run `coracle cluster apply` again"])?;
    ensure!(pending(hosts).count() == 1, "it went on");
    write(good)?;
    cluster("apply").map(drop)
}

/// Kills each run, with its connections, when it begins with a further machine.
fn interrupted(hosts: &[Host]) -> anyhow::Result<()> {
    let mut reached = Vec::new();
    let deadline = Instant::now() + HANG_LIMIT * 2;
    loop {
        let mut run = start("apply")?;
        ensure!(Instant::now() < deadline, "it does not end");
        let next = Wait::every(GLANCE).until_blocking(|| {
            let next = pending(hosts).find(|host| !reached.contains(&&host.name));
            ensure!(next.is_some() || run.try_wait()?.is_some(), "it reaches no further machine");
            Ok(next)
        })?;
        match next {
            Some(host) => {
                shell(&format!("kill -KILL -- -{}", run.id()))?;
                run.wait()?;
                reached.push(&host.name);
            }
            None => match finish(run) {
                // The servers have not noticed the end of the last run yet.
                Err(error) if error.to_string().contains("another run") => {}
                Err(error) => return Err(anyhow!("after kills at {reached:?}: {error}")),
                Ok(_) => break,
            },
        }
    }
    println!("  killed at {reached:?}");
    ensure!(pending(hosts).count() == 0 && reached.len() >= 4, "it was killed at {reached:?}");
    unchanged(hosts)
}

/// The others join it in runs that are killed.
fn adopted(hosts: &[Host], archive: &str) -> anyhow::Result<()> {
    hosts[1].run(&format!("{} server --node-name=by-hand", unpack(archive)?))?;
    let k = hosts[1].kubectl()?;
    k.run("create configmap kept")?;
    interrupted(hosts)?;
    k.run("get configmap/kept node/by-hand")?;
    ensure!(k.run("get nodes -o name")?.lines().count() == hosts.len(), "nodes are missing");
    Ok(())
}
