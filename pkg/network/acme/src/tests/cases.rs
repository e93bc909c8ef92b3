//! Plays hours and months of single cases against the pretend CA.

use super::model::{DAY, HOUR, START, World};
use crate::history::{OrderFailure, PlannedOrder};
use crate::plan::{SPARE_RECORDS_MAX, decide};
use crate::records::{HostRecord, SignedCertificate};
use crate::requests::StoredCertificate;

impl World {
    /// Each text has the hosts of one Secret, and is its name.
    fn with(secrets: &[&str]) -> Self {
        let mut world = Self::new(0);
        secrets.iter().for_each(|hosts| world.ask("team", hosts, hosts));
        world
    }

    /// The seconds since the start at which a host was in an order.
    fn times(&self, host: &str) -> Vec<i64> {
        let own = self.orders.iter().filter(|order| order.hosts.iter().any(|name| name == host));
        own.map(|order| order.start - START).collect()
    }

    fn most_within(&self, seconds: i64, host: &str) -> usize {
        let times = self.times(host);
        times
            .iter()
            .map(|from| times.iter().filter(|time| (*from..=from + seconds).contains(time)).count())
            .max()
            .unwrap()
    }

    fn certified(&self, secret: &str) -> String {
        let copy = self.store.secrets.get(&("team".to_owned(), secret.to_owned()));
        copy.map(|copy| copy.facts.hosts.join(" ")).unwrap_or_default()
    }

    fn messages(&self) -> Vec<String> {
        self.status(|delay| delay.message())
    }

    fn begin(&mut self, running: &[PlannedOrder]) -> Vec<PlannedOrder> {
        decide(&self.requests(), &self.store.records, running, &mut self.store.history, self.now).orders
    }
}

#[test]
fn a_second_host_does_not_take_the_secret_from_one_that_was_just_issued() {
    let mut world = World::with(&["a"]);
    world.play(1);
    // The gateway reads the second Ingress before the new Secret.
    world.ask("team", "a", "b");
    world.store.secrets.clear();
    world.play(HOUR);

    assert_eq!(Vec::from_iter(world.orders.iter().map(|order| order.hosts.join(" "))), ["a", "a b"]);
}

#[test]
fn a_certificate_is_renewed_with_a_third_of_its_time_left() {
    let mut world = World::with(&["a b"]);
    assert_eq!(world.messages(), ["a has no certificate yet", "b has no certificate yet"]);

    world.play(130 * DAY);
    assert_eq!(world.times("a"), [0, 60 * DAY, 120 * DAY]);
    assert!(world.messages().is_empty());
}

#[test]
fn a_certificate_is_renewed_when_the_ca_asks_for_it() {
    let mut world = World::with(&["a"]);
    world.play(HOUR);
    world.issued.values_mut().for_each(|issued| issued.is_revoked = true);
    world.play(3 * DAY);

    assert_eq!(world.times("a"), [0, DAY]);
    assert_eq!(world.orders[1].replaces.as_deref(), Some("1"));
}

#[test]
fn short_certificates_do_not_count_for_a_week() {
    let mut record = HostRecord::default();
    let hosts = vec!["a".to_owned()];
    for start in (0..10).map(|number| number * 16 * HOUR) {
        assert!(record.weekly_limit_end(&hosts, start) <= start);
        let facts = StoredCertificate { hosts: hosts.clone(), not_before: start, not_after: start + DAY };
        record.adopt(&SignedCertificate { facts, chain: start.to_string(), recorded_at: start, ..Default::default() });
    }
}

#[test]
fn a_bad_host_has_five_orders_in_an_hour_at_most_and_holds_up_no_other() {
    for secrets in [&["bad", "good"][..], &["bad good"]] {
        let mut world = World::with(secrets);
        world.probe_result = Some(false);
        world.play(1);
        assert_eq!(world.certified(secrets[secrets.len() - 1]), "good");

        world.play(HOUR + 1);
        assert_eq!(world.times("bad"), [0, 10, 70, 430, HOUR + 1]);
        assert_eq!(world.messages(), ["bad has no certificate: no answer"]);

        world.play(400 * DAY);
        assert!(world.times("bad").len() < 550);

        world.bad.clear();
        world.play(DAY + HOUR);
        assert!(world.messages().is_empty() && world.broken.is_empty());
    }
}

#[test]
fn a_mended_name_is_ordered_at_once_at_any_time() {
    for mended_after in [5, 90, 480, 2600, HOUR + 2, 3 * DAY] {
        let mut world = World::with(&["bad"]);
        world.play(mended_after);
        world.bad.clear();
        world.play(1);
        assert_eq!((world.certified("bad").as_str(), world.broken.len()), ("bad", 0), "after {mended_after} s");
    }
}

#[test]
fn a_probe_that_sees_more_than_the_ca_spends_few_orders() {
    let mut world = World::with(&["bad"]);
    world.probe_result = Some(true);
    world.play(HOUR);
    assert_eq!(world.times("bad"), [0, 0, 60, 420]);

    for round in 0..2000 {
        world.probe_result = Some(round % 2 == 0);
        world.play(30);
    }
    assert!(world.most_within(HOUR, "bad") <= 5 && world.times("bad").len() < 32);
}

#[test]
fn leaders_that_die_forget_no_order() {
    let mut world = World::with(&["good"]);
    world.deaths = 1.0;
    world.play(DAY);
    assert_eq!(world.most_within(HOUR, "good"), 5);
}

#[test]
fn new_ingresses_secrets_and_namespaces_reset_no_limit() {
    for (host, orders) in [("bad", 4), ("good", 5)] {
        let mut world = World::with(&[]);
        for round in 0..150 {
            world.ask(&format!("team-{round}"), "tls", host);
            world.play(10);
            world.store.ingresses.clear();
            world.play(10);
        }
        assert_eq!(world.orders.len(), orders, "{host}");
    }
}

#[test]
fn a_refused_or_deleted_secret_causes_no_order() {
    let mut world = World::with(&["a"]);
    world.full.insert("team".to_owned());
    world.play(DAY);
    assert_eq!(world.messages(), ["a has no certificate: the Secret a cannot be written: no quota"]);

    world.full.clear();
    world.play(1);
    assert_eq!(world.certified("a"), "a");

    world.store.ingresses.clear();
    world.store.secrets.clear();
    world.ask("team", "renamed", "a");
    world.play(1);
    assert_eq!((world.certified("renamed").as_str(), world.orders.len()), ("a", 1));
}

#[test]
fn the_sixth_host_of_a_secret_does_not_wait() {
    let mut world = World::with(&[]);
    for number in 1..=9 {
        world.ask("team", "shared", &format!("app{number}"));
        world.play(16);
        assert_eq!((world.messages(), world.orders.len()), (vec![], number));
    }
}

#[test]
fn a_host_that_waits_for_another_names_it() {
    let mut world = World::with(&["a"]);
    world.play(DAY);
    world.bad.insert("a".to_owned());
    world.ask("team", "a", "b");
    world.play(HOUR);
    assert_eq!(world.messages(), ["b has no certificate: it waits for a, which has the same Secret: no answer"]);
}

#[test]
fn a_certificate_without_a_record_is_adopted_and_a_short_history_opens() {
    let mut world = World::with(&["a"]);
    world.play(60);
    world.store.records.clear();
    let hosts = serde_json::json!({
        "a": {"namespace": "team", "orders": vec![START; 5], "failures": 0, "retryAt": START + 10, "cause": ""},
        "bad": {"namespace": "team", "orders": [START], "failures": 3, "retryAt": START + 400, "cause": "the CA cannot validate it: 404"},
    });
    world.store.history = serde_json::from_value(serde_json::json!({"hosts": hosts, "pausedUntil": 0})).unwrap();
    world.play(1);
    world.store.secrets.clear();
    world.play(1);

    assert_eq!((world.certified("a").as_str(), world.orders.len()), ("a", 1));
    assert_eq!(world.store.history.failures("bad"), 3);
}

#[test]
fn a_failed_renewal_shows_at_once_and_keeps_the_certificate_until_it_nears_its_end() {
    let mut world = World::with(&["a b"]);
    world.play(DAY);
    world.bad.insert("b".to_owned());

    world.play(59 * DAY + 1);
    assert_eq!(
        world.messages()[1],
        "the certificate of b ends at 2027-04-15 08:00:00 UTC and is not renewed: no answer"
    );

    world.play(20 * DAY);
    assert_eq!(world.certified("a b"), "a b");
    world.play(2 * DAY);
    assert_eq!(world.certified("a b"), "a");
}

#[test]
fn the_ca_names_the_time_of_the_next_order() {
    for (pauses_all, of_other) in [(false, 60), (true, DAY)] {
        let mut world = World::with(&["bad"]);
        world.refusal = OrderFailure { retry_at: START + DAY, pauses_all, ..OrderFailure::default() };
        world.play(60);
        world.bad.clear();
        world.ask("team", "other", "other");

        world.play(DAY - 59);
        assert_eq!((world.times("bad"), world.times("other")), (vec![0, DAY], vec![of_other]));
    }
}

#[test]
fn a_clock_that_was_ahead_blocks_nothing() {
    for ahead in [2 * HOUR, 3 * DAY, 365 * DAY] {
        let mut world = World::with(&["bad"]);
        (world.now, world.probe_result) = (START + ahead, Some(false));
        world.play(HOUR);
        world.now = START;
        world.bad.clear();

        world.play(1);
        assert_eq!(world.certified("bad"), "bad", "{ahead} s ahead");
    }
}

#[test]
fn a_namespace_with_countless_hosts_leaves_room_for_others() {
    let mut world = World::with(&["good"]);
    (0..220).map(|number| format!("host-{number}")).for_each(|host| world.ask("flood", &host, &host));

    world.play(1);
    assert_eq!((world.orders.len(), world.times("good")), (201, vec![0]));
    assert!(world.messages()[0].ends_with("too many other hosts were ordered lately"));

    world.play(2 * HOUR);
    assert!(world.messages().is_empty());
}

#[test]
fn many_failing_hosts_do_not_spend_the_orders_of_the_account() {
    let mut world = World::with(&[]);
    for host in (0..100).map(|number| format!("host-{number}")) {
        world.ask("flood", &host, &host);
        world.bad.insert(host);
    }
    world.play(4 * HOUR);
    assert!(world.broken.is_empty(), "{:?}", world.broken);
}

#[test]
fn records_that_nobody_wants_have_a_limit() {
    let mut world = World::with(&["0"]);
    world.store.records.extend((0..SPARE_RECORDS_MAX + 2).map(|number| (number.to_string(), HostRecord::default())));
    let plan = decide(&world.requests(), &world.store.records, &[], &mut world.store.history, START);
    assert_eq!(plan.surplus, ["1"]);
}

#[test]
fn a_host_is_in_one_order_at_a_time() {
    let mut world = World::with(&["a", "a b", "c"]);
    let running = world.begin(&[]);
    assert_eq!(running.iter().map(|order| order.secret.as_str()).collect::<Vec<_>>(), ["a", "c"]);

    world.now += 60;
    assert!(world.begin(&running).is_empty());
}

#[test]
fn slow_orders_of_one_namespace_leave_room_for_another() {
    let mut world = World::with(&[]);
    (0..40).map(|number| format!("slow-{number}")).for_each(|host| world.ask("rival", &host, &host));
    let running = world.begin(&[]);

    world.ask("team", "good", "good");
    assert_eq!(world.begin(&running).iter().map(|order| order.secret.as_str()).collect::<Vec<_>>(), ["good"]);
}
