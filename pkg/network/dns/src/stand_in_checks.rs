//! Tries the stand-ins now and then. Otherwise a closed port between nodes would show only when this server is away.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use component_base::clock::until_beat;
use futures::future::join_all;
use hickory_proto::rr::{Name, RecordType};

use crate::exchange::{self, Question, Transport};
use crate::nodes::PORT;

/// The pause after a round in which all have answered, and after another one.
const PERIOD: Duration = Duration::from_secs(20);
const PERIOD_IN_DOUBT: Duration = Duration::from_secs(2);
const ANSWER_LIMIT: Duration = Duration::from_secs(3);
const MISSES: u32 = 5;

/// Passes the stand-ins that give no answer to `report` after each round. `domain` is the cluster's.
pub async fn follow(domain: Name, stand_ins: impl Fn() -> Vec<IpAddr>, report: impl Fn(Vec<IpAddr>)) {
    let question = Question { name: domain, kind: RecordType::SOA, dnssec: false };
    let mut misses: BTreeMap<IpAddr, u32> = BTreeMap::new();
    loop {
        tokio::time::sleep(if misses.is_empty() { until_beat(PERIOD) } else { PERIOD_IN_DOUBT }).await;
        let asked = stand_ins();
        let answers = join_all(asked.iter().map(|address| answers(*address, &question))).await;

        let missed = asked.into_iter().zip(answers).filter(|(_, has_answered)| !has_answered);
        misses = missed
            .map(|(address, _)| (address, misses.get(&address).map_or(1, |count| MISSES.min(count + 1))))
            .collect();
        report(misses.iter().filter(|(_, count)| **count == MISSES).map(|(address, _)| *address).collect());
    }
}

async fn answers(address: IpAddr, question: &Question) -> bool {
    let answer = exchange::ask(SocketAddr::new(address, PORT), Transport::Udp, question, false);
    matches!(tokio::time::timeout(ANSWER_LIMIT, answer).await, Ok(Ok(_)))
}
