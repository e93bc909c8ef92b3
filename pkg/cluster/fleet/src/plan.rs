//! Compares the file with the facts of the machines. Pure.

use std::fmt;
use std::path::Path;

use crate::facts::{MachineFacts, StoreIds};
use crate::file::Machine;
use crate::release::{self, Release};
use crate::timelines;

/// A machine keeps these for its whole life.
const FIXED: [&str; 2] = ["data-dir", "node-name"];
const FIXED_ON_SERVERS: [&str; 2] = ["cluster-cidr", "service-cidr"];
/// The file beside which `remote.sh` writes the settings.
const CONFIG: &str = "/etc/coracle/config.yaml";
/// Certificates and joins need clocks that agree. The answers of the machines also take some seconds.
const CLOCKS_APART_MAX: i64 = 60;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MachineAction {
    Nothing,
    /// It begins a new cluster.
    Found,
    Join,
    /// It is a member that does not run.
    Start,
    Restart,
    /// It is a server whose data the cluster no longer accepts. It sets that aside, and joins.
    Rejoin,
}

/// The cluster's view of a machine that runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MachineHealth {
    Unchecked,
    Working,
    Failing(String),
}

pub(crate) struct PlanStep<'a> {
    pub machine: &'a Machine,
    pub facts: MachineFacts,
    /// The one for its architecture.
    pub release: Release,
    pub action: MachineAction,
    /// It needs the archive.
    pub installs: bool,
    pub health: MachineHealth,
}

impl PlanStep<'_> {
    pub fn store_ids(&self) -> Option<&StoreIds> {
        self.facts.store.as_ref()?.ids.as_ref()
    }

    pub fn is(&self, action: MachineAction, is_server: bool) -> bool {
        (self.action, self.machine.is_server) == (action, is_server)
    }

    pub fn changed_files(&self) -> impl Iterator<Item = (&String, &Vec<u8>)> {
        self.machine.files.iter().filter(|(target, _)| self.facts.changed_files.contains(target))
    }

    /// The keys whose values change. The values may be secret.
    fn changed_keys(&self) -> Vec<String> {
        let old = &self.facts.settings;
        let new = &self.machine.settings_text();
        let only_in = |one: &'_ str, other: &str| -> Vec<String> {
            let lines = one.lines().filter(|line| !other.lines().any(|same| same == *line));
            lines.filter_map(|line| Some(line.split_once(':')?.0.to_owned())).collect()
        };
        let mut keys = [only_in(old, new), only_in(new, old)].concat();
        keys.sort();
        keys.dedup();
        keys
    }

    fn problems(&self) -> Vec<String> {
        let Self { machine, facts, .. } = self;
        let mut problems = Vec::new();
        let role = if facts.store.is_some() && facts.role.is_empty() { "server" } else { &facts.role };
        if !role.is_empty() && role != machine.role() {
            problems.push(format!(
                "it is installed as {role}; to change its role, first apply the file without it, which moves its volumes, and then install it anew"
            ));
        }
        // A stopped machine opens the data of any release.
        if facts.running.is_some() {
            problems.extend(facts.check_release().err().map(|refusal| refusal.to_string()));
        }
        if facts.is_package && facts.installed != self.release.digest {
            problems.push("it has the Debian package of another build; upgrade it with apt-get".to_owned());
        }
        if facts.places.config != CONFIG && (!machine.settings.is_empty() || !facts.is_member()) {
            problems
                .push(format!("its service reads {}, and would ignore settings beside {CONFIG}", facts.places.config));
        }
        if self.action == MachineAction::Rejoin && facts.flags.iter().any(|flag| flag == "cluster-init") {
            problems
                .push("it has to join anew, but its service has the flag --cluster-init; remove the flag".to_owned());
        }
        let changed = self.changed_keys();
        // A stopped machine may have data, too. It would start without.
        let leaves_data = match machine.setting("data-dir") {
            Some(wanted) => Path::new(wanted) != Path::new(&facts.data_dir),
            None => facts.is_member() && changed.iter().any(|key| key == "data-dir"),
        };
        if leaves_data {
            problems.push(format!("data-dir cannot change on an installed machine; its data is in {}", facts.data_dir));
        }
        for key in changed.into_iter().filter(|key| !leaves_data || key != "data-dir") {
            if facts.flags.contains(&key) && machine.settings.contains_key(&key) {
                problems.push(format!(
                    "its service has the flag --{key}, which would override the setting; remove the flag"
                ));
            }
            // A machine that was installed by hand may have the same value in its own file.
            if (FIXED.contains(&key.as_str()) || (machine.is_server && FIXED_ON_SERVERS.contains(&key.as_str())))
                && facts.is_member()
                && facts.running.is_some()
                && !facts.settings.is_empty()
            {
                problems.push(format!("{key} cannot change on an installed machine"));
            }
        }
        problems
    }
}

impl fmt::Display for PlanStep<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (changed, removed): (Vec<_>, Vec<_>) =
            self.changed_keys().into_iter().partition(|key| self.machine.settings.contains_key(key));
        let changes = [
            self.installs.then(|| "install the archive".to_owned()),
            (!changed.is_empty()).then(|| format!("change {}", changed.join(", "))),
            (!removed.is_empty()).then(|| format!("remove {}", removed.join(", "))),
            (!self.facts.changed_files.is_empty()).then(|| format!("copy {}", self.facts.changed_files.join(", "))),
            self.facts.pending.as_ref().map(|_| "finish an interrupted change".to_owned()),
        ];
        let changes: String = changes.into_iter().flatten().map(|change| format!("{change}, ")).collect();
        match (self.action, &self.health) {
            (MachineAction::Nothing, MachineHealth::Working) => f.write_str("up to date"),
            (MachineAction::Nothing, MachineHealth::Unchecked) => {
                f.write_str("no change; no server answers, so its state is unknown")
            }
            (MachineAction::Nothing | MachineAction::Restart, MachineHealth::Failing(why))
                if !self.machine.is_server =>
            {
                write!(f, "{why}: {changes}restart, with a new token in case it is locked out")
            }
            (MachineAction::Nothing, MachineHealth::Failing(why)) => f.write_str(why),
            (MachineAction::Restart, MachineHealth::Failing(why)) => write!(f, "{why}: {changes}restart"),
            (MachineAction::Restart, _) => write!(f, "{changes}restart"),
            (MachineAction::Found, _) => f.write_str("install as the first server"),
            (MachineAction::Join, _) => write!(f, "install and join as {}", self.machine.role()),
            (MachineAction::Start, _) => write!(f, "{changes}start"),
            (MachineAction::Rejoin, _) => {
                write!(f, "its data is outdated: {changes}set the data aside and join anew, after a confirmation")
            }
        }
    }
}

/// One step for each machine, or all problems.
pub(crate) fn steps<'a>(
    found: Vec<(&'a Machine, MachineFacts)>,
    releases: &[Release],
) -> Result<Vec<PlanStep<'a>>, Vec<String>> {
    let mut steps = own_steps(found, releases)?;
    let mut problems = Vec::new();
    if !steps.iter().any(|step| step.machine.is_server && step.facts.is_member()) {
        if let Some(old) = steps.iter().find(|step| step.facts.is_member() || step.facts.is_joining()) {
            let why = "no server of the file has its cluster; add one that does, or restore a snapshot on one";
            problems.push(format!("{}: Coracle is installed, but {why}", old.machine.address()));
        }
        steps
            .iter_mut()
            .filter(|step| step.machine.can_found())
            .take(1)
            .for_each(|step| step.action = MachineAction::Found);
    }
    let found: Vec<_> = steps.iter().map(|step| (step.machine, &step.facts)).collect();
    match timelines::current_cluster(&found) {
        Ok(current) => {
            let is_outdated =
                |step: &&mut PlanStep<'_>| step.store_ids().is_some_and(|ids| Some(ids.timeline.id.0) != current);
            steps.iter_mut().filter(is_outdated).for_each(|step| step.action = MachineAction::Rejoin);
        }
        Err(doubt) => problems.push(doubt),
    }
    for (at, step) in steps.iter().enumerate() {
        let mut own = step.problems();
        if let Some(twin) = steps[..at].iter().find(|other| other.facts.name == step.facts.name) {
            let name = &step.facts.name;
            let twin = twin.machine.address();
            own.push(format!("it has the name {name:?}, like {twin}; set node-name, unless both are the same machine"));
        }
        let apart = (step.facts.clock - steps[0].facts.clock).abs();
        if apart > CLOCKS_APART_MAX {
            own.push(format!("its clock differs from that of {} by {apart} s", steps[0].machine.address()));
        }
        problems.extend(own.iter().map(|problem| format!("{}: {problem}", step.machine.address())));
    }
    if problems.is_empty() { Ok(steps) } else { Err(problems) }
}

/// What each machine needs, without a look at the others. Fails for those that have no archive.
fn own_steps<'a>(
    found: Vec<(&'a Machine, MachineFacts)>,
    releases: &[Release],
) -> Result<Vec<PlanStep<'a>>, Vec<String>> {
    let mut steps = Vec::new();
    let mut problems = Vec::new();
    for (machine, facts) in found {
        match release::choose(releases, &facts.processor) {
            Ok(release) => steps.push(step(machine, facts, release.clone())),
            Err(problem) => problems.push(format!("{}: {problem}", machine.address())),
        }
    }
    if problems.is_empty() { Ok(steps) } else { Err(problems) }
}

fn step(machine: &Machine, facts: MachineFacts, release: Release) -> PlanStep<'_> {
    let digest = release.digest.as_str();
    // An interrupted installation may lack any file.
    let installs = !facts.is_package && (facts.installed != digest || facts.role.is_empty() || facts.pending.is_some());
    let is_current = facts.running.as_deref() == Some(digest)
        && facts.settings == machine.settings_text()
        && facts.changed_files.is_empty();
    let action = match () {
        () if !facts.is_member() => MachineAction::Join,
        () if facts.running.is_none() => MachineAction::Start,
        () if installs || !is_current || facts.pending.is_some() => MachineAction::Restart,
        () => MachineAction::Nothing,
    };
    PlanStep { machine, facts, release, action, installs, health: MachineHealth::Unchecked }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)] // A failed expectation is what a test is for.
mod tests {
    use super::*;
    use crate::facts::{CHANGING, JOINING, StoreFacts};
    use crate::places::ServiceSettings;

    fn store(cluster: u64, earlier: &[u64]) -> Option<StoreFacts> {
        Some(StoreFacts {
            ids: Some(StoreIds { member: 1, timeline: timeline::Timeline::new(cluster, earlier) }),
            ..StoreFacts::default()
        })
    }

    fn running(role: &str) -> MachineFacts {
        MachineFacts {
            role: role.to_owned(),
            installed: "new".into(),
            running: Some("new".into()),
            store: store(1, &[]).filter(|_| role == "server"),
            has_joined: role == "agent",
            ..MachineFacts::default()
        }
    }

    /// The plan for a server and an agent with the setting `vip`, or its problems.
    fn plan(facts: [MachineFacts; 2], vip: Option<&str>) -> Vec<String> {
        let settings: serde_json::Map<_, _> = vip.map(|vip| ("vip".to_owned(), vip.into())).into_iter().collect();
        let machines =
            [true, false].map(|is_server| Machine { is_server, settings: settings.clone(), ..Machine::default() });
        plan_of(&machines, facts, &MachineHealth::Working)
    }

    fn plan_of(machines: &[Machine; 2], facts: [MachineFacts; 2], health: &MachineHealth) -> Vec<String> {
        let places = ServiceSettings { config: CONFIG.to_owned(), ..ServiceSettings::default() };
        let named = machines.iter().zip(facts).zip(["a", "b"]);
        let named = named.map(|((machine, facts), name)| {
            let processor = if facts.processor.is_empty() { "x86_64".to_owned() } else { facts.processor };
            (machine, MachineFacts { name: name.into(), processor, places: places.clone(), ..facts })
        });
        let line = |step| PlanStep { health: health.clone(), ..step }.to_string();
        let releases = [("amd64", "new"), ("arm64", "new for ARM")].map(|(architecture, digest)| Release {
            architecture: Some(architecture),
            digest: digest.to_owned(),
            ..Release::default()
        });
        steps(named.collect(), &releases)
            .map_or_else(|problems| problems, |steps| steps.into_iter().map(line).collect())
    }

    #[test]
    fn only_a_machine_that_the_cluster_sees_working_is_up_to_date() {
        let machines = [true, false].map(|is_server| Machine { is_server, ..Machine::default() });
        let lines = |health| plan_of(&machines, [running("server"), running("agent")], &health);
        let expected = ["NotReady", "NotReady: restart, with a new token in case it is locked out"];
        assert_eq!(lines(MachineHealth::Failing("NotReady".into())), expected);
        assert!(lines(MachineHealth::Unchecked).iter().all(|line| line.contains("its state is unknown")));
    }

    #[test]
    fn an_old_release_is_replaced_only_while_no_machine_runs_it() {
        let release = component_base::release::Release::parse("0.5.0");
        let old = |role| MachineFacts { release, installed: "old".into(), ..running(role) };
        let stopped = |role| MachineFacts { running: None, ..old(role) };

        let problems = plan([stopped("server"), old("agent")], None);
        assert!(problems.len() == 1 && problems[0].contains("it runs a release of Coracle before"), "{problems:?}");
        assert_eq!(plan([stopped("server"), stopped("agent")], None), ["install the archive, start"; 2]);
    }

    #[test]
    fn a_server_with_outdated_data_or_none_joins() {
        let machines = [true; 2].map(|is_server| Machine { is_server, ..Machine::default() });
        let stopped = |store| MachineFacts { running: None, store, ..running("server") };
        let lines = |first, second| plan_of(&machines, [stopped(first), stopped(second)], &MachineHealth::Unchecked);
        let expected = ["its data is outdated: set the data aside and join anew, after a confirmation", "start"];
        assert_eq!(lines(store(1, &[]), store(2, &[1])), expected);
        assert_eq!(lines(None, store(2, &[1])), ["install and join as server", "start"]);
        assert_eq!(lines(None, None), ["install as the first server", "install and join as server"]);
    }

    #[test]
    fn a_machine_is_compared_with_the_archive_of_its_architecture() {
        let agent = |processor: &str, digest: &str| MachineFacts {
            processor: processor.into(),
            installed: digest.into(),
            running: Some(digest.into()),
            ..running("agent")
        };
        let lines = |agent| plan([running("server"), agent], None);
        assert_eq!(lines(agent("aarch64", "new for ARM")), ["up to date", "up to date"]);
        assert_eq!(lines(agent("aarch64", "old for ARM")), ["up to date", "install the archive, restart"]);
        let problems = lines(agent("armv7l", ""));
        assert!(problems.len() == 1 && problems[0].contains("it needs an archive for armv7l"), "{problems:?}");
    }

    #[test]
    fn an_agent_loses_the_settings_of_servers() {
        let settings = "cluster-cidr: \"10.0.0.0/16\"\netcd-s3-secret-key: \"SECRET\"\n".to_owned();
        let lines = plan([running("server"), MachineFacts { settings, ..running("agent") }], None);
        assert_eq!(lines[1], "remove cluster-cidr, etcd-s3-secret-key, restart");
    }

    #[test]
    fn only_differences_cause_steps() {
        let server = || running("server");
        let agent = || running("agent");
        let none = MachineFacts::default;
        assert_eq!(plan([none(), none()], None), ["install as the first server", "install and join as agent"]);
        assert_eq!(plan([server(), agent()], None), ["up to date", "up to date"]);
        assert_eq!(plan([server(), agent()], Some("secret")), ["change vip, restart", "change vip, restart"]);
        let old = MachineFacts { running: Some("old".into()), ..server() };
        let stopped = MachineFacts { running: None, ..agent() };
        assert_eq!(plan([old, stopped], None), ["restart", "start"]);
        let restored = MachineFacts { store: store(2, &[1]), ..none() };
        assert_eq!(plan([restored, agent()], None), ["install the archive, start", "up to date"]);
        let pending = |mark: &str, facts| MachineFacts { pending: Some(mark.to_owned()), ..facts };
        let expected = ["install the archive, finish an interrupted change, restart", "install and join as agent"];
        assert_eq!(plan([pending(CHANGING, server()), pending(JOINING, agent())], None), expected);
    }

    #[test]
    fn a_plan_never_replaces_a_cluster_or_ignores_a_setting() {
        let refused = |facts, vip, part: &str| {
            let problems = plan(facts, vip);
            assert!(problems.len() == 1 && problems[0].contains(part), "{problems:?}");
        };
        let server = || running("server");
        let agent = || running("agent");
        refused([MachineFacts::default(), agent()], None, "no server of the file has its cluster");
        refused([server(), server()], None, "it is installed as server");
        refused([MachineFacts { flags: vec!["vip".into()], ..server() }, agent()], Some("x"), "the flag --vip");
        refused(
            [MachineFacts { settings: "data-dir: \"/a\"\n".into(), ..server() }, agent()],
            None,
            "data-dir cannot change",
        );
        let stopped = MachineFacts { settings: "data-dir: \"/a\"\n".into(), running: None, ..server() };
        refused([stopped, agent()], None, "data-dir cannot change");
        refused([server(), MachineFacts { clock: 100, ..agent() }], None, "by 100 s");
    }
}
