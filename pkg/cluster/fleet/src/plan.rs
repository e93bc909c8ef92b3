//! Compares the file with the facts of the machines. Pure.

use std::fmt;

use crate::facts::Facts;
use crate::file::Machine;

/// A machine keeps these for its whole life.
const FIXED: [&str; 4] = ["cluster-cidr", "service-cidr", "data-dir", "node-name"];
/// Certificates and joins need clocks that agree. The answers of the machines also take some seconds.
const CLOCKS_APART_MAX: i64 = 60;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Nothing,
    /// It begins a new cluster.
    Found,
    Join,
    /// It is a member that does not run.
    Start,
    Restart,
}

pub(crate) struct Step<'a> {
    pub machine: &'a Machine,
    pub facts: Facts,
    pub action: Action,
    /// It needs the archive.
    pub installs: bool,
}

impl Step<'_> {
    pub fn is(&self, action: Action, is_server: bool) -> bool {
        (self.action, self.machine.is_server) == (action, is_server)
    }

    /// The keys whose values change. The values may be secret.
    fn changed_keys(&self) -> Vec<String> {
        let (old, new) = (&self.facts.settings, &self.machine.settings_text());
        let only_in = |one: &'_ str, other: &str| -> Vec<String> {
            let lines = one.lines().filter(|line| !other.lines().any(|same| same == *line));
            lines.filter_map(|line| Some(line.split_once(':')?.0.to_owned())).collect()
        };
        let mut keys = [only_in(old, new), only_in(new, old)].concat();
        keys.sort();
        keys.dedup();
        keys
    }

    fn problems(&self, digest: &str) -> Vec<String> {
        let Self { machine, facts, .. } = self;
        let mut problems = Vec::new();
        let role = if facts.has_store && facts.role.is_empty() { "server" } else { &facts.role };
        if !role.is_empty() && role != machine.role() {
            problems.push(format!(
                "it is installed as {role}; take it out of the file and uninstall it to change its role"
            ));
        }
        if facts.is_package && facts.installed != digest {
            problems.push("it has the Debian package of another build; upgrade it with apt-get".to_owned());
        }
        for key in self.changed_keys() {
            if facts.flags.contains(&key) {
                problems.push(format!(
                    "its service has the flag --{key}, which would override the setting; remove the flag"
                ));
            }
            // A machine that was installed by hand may have the same value in its own file.
            if FIXED.contains(&key.as_str())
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

impl fmt::Display for Step<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys = self.changed_keys().join(", ");
        let changes = [
            self.installs.then(|| "install the archive".to_owned()),
            (!keys.is_empty()).then(|| format!("change {keys}")),
            self.facts.pending.as_ref().map(|_| "finish an interrupted change".to_owned()),
        ];
        let changes: String = changes.into_iter().flatten().map(|change| format!("{change}, ")).collect();
        match self.action {
            Action::Nothing => f.write_str("up to date"),
            Action::Found => f.write_str("install as the first server"),
            Action::Join => write!(f, "install and join as {}", self.machine.role()),
            Action::Start => write!(f, "{changes}start"),
            Action::Restart => write!(f, "{changes}restart"),
        }
    }
}

/// One step for each machine, or all problems. `digest` is that of the archive's program.
pub(crate) fn steps<'a>(found: Vec<(&'a Machine, Facts)>, digest: &str) -> Result<Vec<Step<'a>>, Vec<String>> {
    let mut steps: Vec<Step<'_>> = found.into_iter().map(|(machine, facts)| step(machine, facts, digest)).collect();
    let mut problems = Vec::new();
    if !steps.iter().any(|step| step.machine.is_server && step.facts.is_member()) {
        if let Some(old) = steps.iter().find(|step| !step.facts.role.is_empty()) {
            let why =
                "no server of the file has its cluster; add one that does, restore a snapshot on one, or uninstall";
            problems.push(format!("{}: Coracle is installed, but {why}", old.machine.address()));
        }
        steps.iter_mut().filter(|step| step.machine.can_found()).take(1).for_each(|step| step.action = Action::Found);
    }
    for (at, step) in steps.iter().enumerate() {
        let mut own = step.problems(digest);
        if let Some(twin) = steps[..at].iter().find(|other| other.facts.name == step.facts.name) {
            let (name, twin) = (&step.facts.name, twin.machine.address());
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

fn step<'a>(machine: &'a Machine, facts: Facts, digest: &str) -> Step<'a> {
    // An interrupted installation may lack any file.
    let installs = !facts.is_package && (facts.installed != digest || facts.role.is_empty() || facts.pending.is_some());
    let is_current = facts.running.as_deref() == Some(digest) && facts.settings == machine.settings_text();
    let action = match () {
        () if !facts.is_member() => Action::Join,
        () if facts.running.is_none() => Action::Start,
        () if installs || !is_current || facts.pending.is_some() => Action::Restart,
        () => Action::Nothing,
    };
    Step { machine, facts, action, installs }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)] // A failed expectation is what a test is for.
mod tests {
    use super::*;
    use crate::facts::{CHANGING, JOINING};

    fn running(role: &str) -> Facts {
        Facts { role: role.to_owned(), installed: "new".into(), running: Some("new".into()), ..Facts::default() }
    }

    /// The plan for a server and an agent with the setting `vip`, or its problems.
    fn plan(facts: [Facts; 2], vip: Option<&str>) -> Vec<String> {
        let settings: serde_json::Map<_, _> = vip.map(|vip| ("vip".to_owned(), vip.into())).into_iter().collect();
        let machines =
            [true, false].map(|is_server| Machine { is_server, settings: settings.clone(), ..Machine::default() });
        let named = machines
            .iter()
            .zip(facts)
            .map(|(machine, facts)| (machine, Facts { name: machine.role().into(), ..facts }));
        steps(named.collect(), "new")
            .map_or_else(|problems| problems, |steps| steps.iter().map(Step::to_string).collect())
    }

    #[test]
    fn only_differences_cause_steps() {
        let (server, agent, none) = (|| running("server"), || running("agent"), Facts::default);
        assert_eq!(plan([none(), none()], None), ["install as the first server", "install and join as agent"]);
        assert_eq!(plan([server(), agent()], None), ["up to date", "up to date"]);
        assert_eq!(plan([server(), agent()], Some("secret")), ["change vip, restart", "change vip, restart"]);
        let (old, stopped) = (Facts { running: Some("old".into()), ..server() }, Facts { running: None, ..agent() });
        assert_eq!(plan([old, stopped], None), ["restart", "start"]);
        let restored = Facts { has_store: true, ..none() };
        assert_eq!(plan([restored, agent()], None), ["install the archive, start", "up to date"]);
        let pending = |mark: &str, facts| Facts { pending: Some(mark.to_owned()), ..facts };
        let expected = ["install the archive, finish an interrupted change, restart", "install and join as agent"];
        assert_eq!(plan([pending(CHANGING, server()), pending(JOINING, agent())], None), expected);
    }

    #[test]
    fn a_plan_never_replaces_a_cluster_or_ignores_a_setting() {
        let refused = |facts, vip, part: &str| {
            let problems = plan(facts, vip);
            assert!(problems.len() == 1 && problems[0].contains(part), "{problems:?}");
        };
        let (server, agent) = (|| running("server"), || running("agent"));
        refused([Facts::default(), agent()], None, "no server of the file has its cluster");
        refused([server(), server()], None, "it is installed as server");
        refused([Facts { flags: vec!["vip".into()], ..server() }, agent()], Some("x"), "the flag --vip");
        refused([Facts { settings: "data-dir: \"/a\"\n".into(), ..server() }, agent()], None, "data-dir cannot change");
        refused([server(), Facts { clock: 100, ..agent() }], None, "by 100 s");
    }
}
