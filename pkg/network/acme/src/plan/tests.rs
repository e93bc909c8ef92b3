//! Plays hours and months against a pretend CA.

use super::*;
use crate::history::OrderFailure;
use crate::requests::StoredCertificate;

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;
const START: i64 = 1_800_000_000;

#[derive(Default)]
struct World {
    now: i64,
    requests: Vec<CertificateRequest>,
    /// As it is stored.
    history: String,
    /// The hosts that the CA cannot validate.
    bad: Vec<&'static str>,
    /// The CA's answer for those.
    refusal: OrderFailure,
    /// Whether each leader dies before its orders end.
    leaders_die: bool,
    orders: Vec<PlannedOrder>,
}

fn request(namespace: &str, hosts: &str) -> CertificateRequest {
    let names = hosts.split(' ').map(|host| (host.to_owned(), Vec::new())).collect();
    CertificateRequest { namespace: namespace.to_owned(), secret: hosts.to_owned(), hosts: names, stored: None }
}

impl World {
    /// Each text has the hosts of one Secret.
    fn new(secrets: &[&str]) -> Self {
        let requests = secrets.iter().map(|hosts| request("team", hosts)).collect();
        Self { now: START, requests, history: "{}".to_owned(), bad: vec!["bad"], ..Self::default() }
    }

    fn history(&self) -> OrderHistory {
        serde_json::from_str(&self.history).unwrap()
    }

    /// Every round has a new leader, which knows only what is stored.
    fn play(&mut self, seconds: i64) {
        let end = self.now + seconds;
        while self.now < end {
            let mut history = self.history();
            history.forget_old(self.now);
            let orders = begin_orders(&self.requests, &[], &mut history, self.now);
            for order in &orders {
                if !self.leaders_die {
                    history.finish(order, self.answer(order).as_ref(), self.now);
                }
            }

            if orders.is_empty() {
                self.now = next_look(&self.requests, &history, self.now).map_or(end, |next| next.min(end));
            }
            self.orders.extend(orders);
            self.history = serde_json::to_string(&history).unwrap();
        }
    }

    fn answer(&mut self, order: &PlannedOrder) -> Option<OrderFailure> {
        let bad = order.hosts.iter().filter(|host| self.bad.contains(&host.as_str()));
        let causes: std::collections::BTreeMap<_, _> = bad.map(|host| (host.clone(), "no answer".to_owned())).collect();
        if !causes.is_empty() {
            return Some(OrderFailure { causes, ..self.refusal.clone() });
        }

        let stored =
            StoredCertificate { hosts: order.hosts.clone(), not_before: self.now, not_after: self.now + 90 * DAY };
        self.requests.iter_mut().find(|request| request.secret == order.secret).unwrap().stored = Some(stored);
        None
    }

    /// The seconds since the start at which a host was in an order.
    fn times(&self, host: &str) -> Vec<i64> {
        let own = self.orders.iter().filter(|order| order.hosts.iter().any(|name| name == host));
        own.map(|order| order.start - START).collect()
    }

    fn most_in_an_hour(&self, host: &str) -> usize {
        let times = self.times(host);
        times.iter().map(|from| times.iter().filter(|time| (*from..=from + HOUR).contains(time)).count()).max().unwrap()
    }

    fn certified(&self, request: usize) -> String {
        self.requests[request].stored.as_ref().map(|stored| stored.hosts.join(" ")).unwrap_or_default()
    }

    fn messages(&self) -> Vec<String> {
        find_delays(&self.requests, &self.history(), self.now).iter().map(HostDelay::message).collect()
    }
}

#[test]
fn a_second_host_does_not_take_the_secret_from_one_that_was_just_issued() {
    let mut world = World::new(&["a"]);
    world.play(1);
    // The gateway reads the second Ingress before the new Secret.
    world.requests[0].hosts.insert("b".to_owned(), Vec::new());
    world.requests[0].stored = None;
    world.play(HOUR);

    assert_eq!(Vec::from_iter(world.orders.iter().map(|order| order.hosts.join(" "))), ["a", "a b"]);
}

#[test]
fn a_certificate_is_renewed_with_a_third_of_its_time_left() {
    let mut world = World::new(&["a b"]);
    assert_eq!(world.messages(), ["a has no certificate yet", "b has no certificate yet"]);

    world.play(130 * DAY);
    assert_eq!(world.times("a"), [0, 60 * DAY, 120 * DAY]);
    assert!(world.messages().is_empty());
}

#[test]
fn a_bad_host_has_five_orders_in_an_hour_and_holds_up_no_other() {
    for secrets in [&["bad", "good"][..], &["bad good"]] {
        let mut world = World::new(secrets);
        world.play(1);
        assert_eq!(world.certified(secrets.len() - 1), "good");

        world.play(HOUR);
        assert_eq!(world.times("bad"), [0, 10, 70, 430, 2590]);
        assert_eq!(world.messages(), ["bad has no certificate: no answer"]);

        world.play(61 * DAY);
        assert_eq!(world.most_in_an_hour("bad"), 5);
        assert!(world.times("bad").len() < 300);
        assert_eq!(world.requests.last().unwrap().stored.as_ref().unwrap().not_before, START + 60 * DAY);

        world.bad.clear();
        world.play(7 * HOUR);
        assert!(world.messages().is_empty());
    }
}

#[test]
fn leaders_that_die_forget_no_order() {
    let mut world = World { leaders_die: true, ..World::new(&["good"]) };
    world.play(DAY);
    assert_eq!(world.most_in_an_hour("good"), 5);
}

#[test]
fn new_ingresses_secrets_and_namespaces_reset_no_limit() {
    for host in ["bad", "good"] {
        let mut world = World::new(&[]);
        for round in 0..500 {
            world.requests = vec![request(&format!("team-{round}"), host)];
            world.play(10);
            world.requests.clear();
            world.play(10);
        }
        assert_eq!(world.most_in_an_hour(host), 5, "{host}");
    }
}

#[test]
fn a_failed_renewal_shows_at_once_and_keeps_the_certificate_until_it_nears_its_end() {
    let mut world = World::new(&["a b"]);
    world.play(DAY);
    world.bad.push("b");

    world.play(59 * DAY + 1);
    assert_eq!(
        world.messages(),
        ["the certificate of b ends at 2027-04-15 08:00:00 UTC and is not renewed: no answer"]
    );

    world.play(20 * DAY);
    assert_eq!(world.certified(0), "a b");
    world.play(2 * DAY);
    assert_eq!(world.certified(0), "a");
}

#[test]
fn the_ca_names_the_time_of_the_next_order() {
    for (pauses_all, of_other) in [(false, 60), (true, DAY)] {
        let refusal = OrderFailure { retry_at: START + DAY, pauses_all, ..OrderFailure::default() };
        let mut world = World { refusal, ..World::new(&["bad"]) };
        world.play(60);
        world.requests.push(request("team", "other"));

        world.play(DAY - 59);
        assert_eq!((world.times("bad"), world.times("other")), (vec![0, DAY], vec![of_other]));
    }
}

#[test]
fn a_clock_that_was_ahead_blocks_nothing() {
    for ahead in [2 * HOUR, 3 * DAY, 365 * DAY] {
        let mut world = World { now: START + ahead, ..World::new(&["bad"]) };
        world.play(HOUR);
        world.now = START;
        world.bad.clear();

        world.play(1);
        assert_eq!(world.certified(0), "bad", "{ahead} s ahead");
    }
}

#[test]
fn a_namespace_with_countless_hosts_leaves_room_for_others() {
    let mut world = World::new(&[]);
    world.requests.extend((0..220).map(|number| request("flood", &format!("host-{number}"))));
    world.requests.push(request("team", "good"));

    world.play(1);
    assert_eq!((world.orders.len(), world.times("good")), (201, vec![0]));
    assert!(world.messages()[0].ends_with("too many other hosts were ordered lately"));

    world.play(2 * HOUR);
    assert!(world.messages().is_empty());
}

#[test]
fn a_host_is_in_one_order_at_a_time() {
    let requests = [request("team", "a"), request("team", "a b"), request("team", "c")];
    let mut history = OrderHistory::default();
    let running = begin_orders(&requests, &[], &mut history, START);

    assert_eq!(running.iter().map(|order| order.secret.as_str()).collect::<Vec<_>>(), ["a", "c"]);
    assert!(begin_orders(&requests, &running, &mut history, START + 60).is_empty());
}

#[test]
fn slow_orders_of_one_namespace_leave_room_for_another() {
    let mut requests: Vec<_> = (0..40).map(|number| request("rival", &format!("slow-{number}"))).collect();
    let mut history = OrderHistory::default();
    let running = begin_orders(&requests, &[], &mut history, START);

    requests.push(request("team", "good"));
    let later = begin_orders(&requests, &running, &mut history, START + 1);
    assert_eq!(later.iter().map(|order| order.secret.as_str()).collect::<Vec<_>>(), ["good"]);
}
