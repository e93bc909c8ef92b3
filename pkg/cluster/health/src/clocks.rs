//! Compares the clocks of the nodes with that of the servers.

use admin_api::problem::{CLOCK_SECONDS_MAX, Problem, area};
use k8s_openapi::api::coordination::v1::Lease;

/// The seconds by which the node is ahead. A heartbeat has two times: the node wrote one, and the server noted the other
/// with the field's manager.
pub fn lead_of(lease: &Lease) -> Option<i64> {
    let sent = lease.spec.as_ref()?.renew_time.as_ref()?.0;
    let mut managers = lease.metadata.managed_fields.iter().flatten();
    let renewer =
        managers.find(|it| it.fields_v1.as_ref().is_some_and(|it| it.0["f:spec"]["f:renewTime"].is_object()))?;
    Some(sent.duration_since(renewer.time.as_ref()?.0).as_secs())
}

/// The time of the most machines counts as the right one, and in a tie that of the `servers`, which must agree.
pub fn judge(leads: &[(&str, i64)], servers: &[&str]) -> Vec<Problem> {
    let agents = || leads.iter().filter(|(name, _)| !servers.contains(name));
    let near = |time: i64| agents().filter(|(_, lead)| lead.abs_diff(time) <= CLOCK_SECONDS_MAX).count();
    let rival = agents()
        .map(|(_, lead)| *lead)
        .filter(|lead| lead.unsigned_abs() > CLOCK_SECONDS_MAX)
        .max_by_key(|lead| near(*lead));

    let Some(usual) = rival.filter(|lead| near(*lead) > near(0) + servers.len()) else {
        let against_servers =
            |(name, lead): &(&str, i64)| Problem::of_clock(area::NODES, name, *lead, "the servers' clocks");
        return leads.iter().filter_map(against_servers).collect();
    };
    let all = servers.iter().map(|name| (*name, 0)).chain(agents().copied());
    all.filter_map(|(name, lead)| Problem::of_clock(area::NODES, name, lead - usual, "the clocks of most nodes"))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn only_the_write_of_a_heartbeat_shows_a_clock() {
        let managers = json!([
            {"time": "2027-01-01T15:00:00Z", "fieldsV1": {"f:metadata": {}}},
            {"time": "2027-01-01T12:00:00Z", "fieldsV1": {"f:spec": {"f:renewTime": {}}}},
        ]);
        let lease =
            json!({"metadata": {"managedFields": managers}, "spec": {"renewTime": "2027-01-01T11:50:00.000000Z"}});
        assert_eq!(lead_of(&from_value(lease).unwrap()), Some(-600));
    }

    #[test]
    fn the_majority_has_the_right_time() {
        let messages = |leads: &[(&str, i64)]| Vec::from_iter(judge(leads, &["s"]).into_iter().map(|it| it.message));
        assert!(messages(&[("s", 0), ("a", -10)]).is_empty());
        assert_eq!(messages(&[("s", 0), ("a", -600)]), ["the clock of a is 600 s behind the servers' clocks"]);
        assert_eq!(
            messages(&[("s", 0), ("a", -601), ("b", -600)]),
            ["the clock of s is 600 s ahead of the clocks of most nodes"]
        );
    }
}
