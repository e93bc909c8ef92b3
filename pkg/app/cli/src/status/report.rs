//! Judges the servers by the leader's view of them and by their own reports.

use std::fmt;

use serde::Serialize;
use serde_json::Value;

use crate::store::state_of;

/// The output of `coracle status`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    servers: Vec<Server>,
    /// Whether writes go on if any one server stops.
    may_stop_one: bool,
    /// The check of the bucket that the server made for this report.
    #[serde(skip_serializing_if = "Value::is_null")]
    backups: Value,
    pub problems: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Server {
    name: String,
    address: String,
    role: &'static str,
    version: Option<String>,
    /// Log entries that the most advanced server has applied and this one has not.
    lag: Option<u64>,
    ready: bool,
    /// "ready", or why it is not.
    state: String,
    /// Whether the other ready voters are a majority.
    may_stop: bool,
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> Option<String> {
    value.as_str().filter(|text| !text.is_empty()).map(str::to_owned)
}

fn role_of(member: &Value) -> &'static str {
    let roles = [("leader", "leader"), ("voter", "voter"), ("nonVoting", "non-voting")];
    roles.into_iter().find(|(field, _)| member[*field] == true).map_or("learner", |(_, role)| role)
}

impl Server {
    fn votes(&self) -> bool {
        matches!(self.role, "leader" | "voter")
    }

    /// `doubt` is why the server may be unready although its own report is fine.
    fn new(member: &Value, store: &Value, doubt: Option<&str>) -> Self {
        let own = items(&store["members"]).find(|own| own["name"] == member["name"]).unwrap_or(&Value::Null);
        let newest = items(&store["members"]).filter_map(|other| other["applied"].as_u64()).max();
        let fault = match (own["reachable"] == true, member["silentMillis"].as_u64()) {
            (false, Some(silent @ 1000..)) => Some(format!("silent for {} s", silent / 1000)),
            (false, _) => Some("does not answer".to_owned()),
            (true, _) => state_of(own, store).or_else(|| text(&own["unready"])).or(doubt.map(str::to_owned)),
        };
        Self {
            name: text(&member["name"]).unwrap_or_else(|| "(this server)".to_owned()),
            address: text(&member["address"]).unwrap_or_else(|| "-".to_owned()),
            role: role_of(member),
            version: text(&own["version"]),
            lag: newest.zip(own["applied"].as_u64()).map(|(newest, applied)| newest - applied),
            ready: fault.is_none(),
            state: fault.unwrap_or_else(|| "ready".to_owned()),
            may_stop: false,
        }
    }
}

impl Report {
    /// `group` and `store` are the answers of one server, and `ready` is the result of its `/readyz`.
    pub fn new(group: &Value, store: &Value, ready: bool) -> Self {
        let voters = || items(&group["members"]).filter(|member| member["voter"] == true);
        let majority = voters().count() / 2 + 1;
        let has_leader = items(&group["members"]).any(|member| member["leader"] == true)
            && voters().filter(|member| member["reachable"] == true).count() >= majority;
        let doubt = |member: &Value| match () {
            () if !has_leader => Some("waits for a majority"),
            () if role_of(member) == "learner" => Some("is joining"),
            () if member["reachable"] != true => Some("does not answer the leader"),
            () if member["id"] == group["answeredBy"] && !ready => Some("fails /readyz"),
            () => None,
        };
        let mut servers: Vec<_> =
            items(&group["members"]).map(|member| Server::new(member, store, doubt(member))).collect();
        let serving = servers.iter().filter(|server| server.ready && server.votes()).count();
        let mut problems: Vec<_> = items(&group["warnings"]).filter_map(text).collect();
        if !has_leader {
            problems.push(format!("there is no leader: nothing can be written until {majority} servers work together"));
        }
        for server in &mut servers {
            server.may_stop = serving - usize::from(server.ready && server.votes()) >= majority;
            if !server.ready {
                problems.push(format!("{}: {}", server.name, server.state));
            }
        }
        for own in items(&store["members"]) {
            let name = own["name"].as_str().unwrap_or_default();
            problems.extend(items(&own["warnings"]).filter_map(text).map(|warning| format!("{name}: {warning}")));
        }
        Self { servers, may_stop_one: serving > majority, backups: Value::Null, problems }
    }

    /// Adds a check of the bucket, which replaces the leader's older one.
    pub fn with_backups(mut self, backups: Value) -> Self {
        if backups["checkedAt"].is_string() {
            self.problems.retain(|problem| !problem.contains(offsite::check::PREFIX));
        }
        self.problems.extend(items(&backups["problems"]).filter_map(text));
        Self { backups, ..self }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:<24} {:<24} {:<10} {:<28} {:>6}  STATE", "NAME", "ADDRESS", "ROLE", "VERSION", "LAG")?;
        for Server { name, address, role, version, lag, state, .. } in &self.servers {
            let (version, lag) = (version.as_deref().unwrap_or("-"), lag.map_or("-".to_owned(), |lag| lag.to_string()));
            writeln!(f, "{name:<24} {address:<24} {role:<10} {version:<28} {lag:>6}  {state}")?;
        }
        let spare: Vec<_> = self.servers.iter().filter(|server| server.may_stop).map(|server| &*server.name).collect();
        match (self.may_stop_one, spare.is_empty()) {
            (true, _) => writeln!(f, "Any one server may be stopped.")?,
            (false, false) => writeln!(f, "Only {} may be stopped: writes need all others.", spare.join(", "))?,
            (false, true) => writeln!(f, "No server can be spared: writes need a majority.")?,
        }
        let voters = self.servers.iter().filter(|server| server.votes()).count();
        if voters > 0 && voters % 2 == 0 {
            let fewer = voters - 1;
            writeln!(
                f,
                "{voters} servers vote: they tolerate no more failures than {fewer}. An odd number is better."
            )?;
        }
        if let Some((location, time)) = text(&self.backups["location"]).zip(text(&self.backups["restoresTo"])) {
            writeln!(f, "The backups in {location} reach {time}; their sizes and checksums were checked just now.")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Healthy servers as an earlier version describes them.
    fn answers(names: &[&str]) -> (Value, Value) {
        let member =
            |name: &&str| json!({ "id": name, "name": name, "voter": true, "leader": *name == "a", "reachable": true });
        let own = |name: &&str| json!({ "name": name, "reachable": true, "applied": 20, "revision": 9 });
        (
            json!({ "members": Value::from_iter(names.iter().map(member)), "answeredBy": "a" }),
            json!({ "members": Value::from_iter(names.iter().map(own)), "revision": 9 }),
        )
    }

    #[test]
    fn healthy_servers_are_no_problem() {
        for (names, may_stop) in [(&["a"][..], false), (&["a", "b"], false), (&["a", "b", "c"], true)] {
            let (group, store) = answers(names);
            let report = Report::new(&group, &store, true);
            assert!(report.problems.is_empty() && report.may_stop_one == may_stop, "{report}");
            assert_eq!(Report::new(&group, &store, false).problems, ["a: fails /readyz"]);
        }
    }

    #[test]
    fn a_follower_that_answers_heartbeats_need_not_be_ready() {
        for (field, value, expected) in [
            ("revision", json!(3), "b: does not catch up"),
            ("unready", json!("is starting"), "b: is starting"),
            ("diskProblem", json!("full"), "b: its disk refuses writes: full"),
            ("reachable", json!(false), "b: does not answer"),
        ] {
            let (group, mut store) = answers(&["a", "b", "c"]);
            store["members"][1][field] = value;
            store["members"][1]["applied"] = json!(14);
            let report = Report::new(&group, &store, true);
            assert_eq!(report.problems, [expected]);
            assert_eq!(report.servers[1].lag, Some(6));
            assert!(report.to_string().contains("Only b may be stopped"), "{report}");
        }
    }

    #[test]
    fn a_new_check_of_the_bucket_replaces_the_leaders_last_one() {
        let (group, mut store) = answers(&["a"]);
        store["members"][0]["warnings"] = json!([format!("{}it was empty", offsite::check::PREFIX)]);
        let problems = |backups| Report::new(&group, &store, true).with_backups(backups).problems;
        assert!(problems(Value::Null)[0].ends_with("it was empty"));
        assert!(problems(json!({ "checkedAt": "now", "problems": [] })).is_empty());
        assert_eq!(problems(json!({ "checkedAt": "now", "problems": ["it is damaged"] })), ["it is damaged"]);
    }

    #[test]
    fn a_leader_without_a_majority_is_none() {
        let (mut group, store) = answers(&["a", "b"]);
        group["members"][1]["reachable"] = json!(false);
        assert!(Report::new(&group, &store, false).problems[0].starts_with("there is no leader"));
    }

    #[test]
    fn a_server_without_a_vote_does_not_count_and_a_warning_is_a_problem() {
        let (mut group, mut store) = answers(&["a", "b", "c"]);
        (group["members"][2]["voter"], group["members"][2]["nonVoting"]) = (json!(false), json!(true));
        store["members"][1]["warnings"] = json!(["the upload failed"]);
        let report = Report::new(&group, &store, true);
        assert_eq!(report.problems, ["b: the upload failed"]);
        assert!(report.to_string().contains("Only c may be stopped") && report.servers[1].ready, "{report}");
    }
}
