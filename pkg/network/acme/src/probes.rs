//! Asks for the challenge path of failing hosts as the CA would, so that a mended name, port or route is noticed soon.
//!
//! Behind a router without hairpin NAT a probe never works, and the schedule of the history decides alone.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use component_base::http::{BoxError, body, full_body, open_http1};
use futures::FutureExt as _;
use futures::future::join_all;
use http::Request;
use http::header::{HOST, USER_AGENT};
use http_body_util::{BodyExt as _, Limited};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use crate::cause::CauseKind;
use crate::challenges::ChallengeAnswers;
use crate::history::Probe;
use crate::order::Orderer;
use crate::transport::CaTransport;

const PAUSE: Duration = Duration::from_secs(5);
const PROBE_LIMIT: Duration = Duration::from_secs(4);
/// Each look-up of a name takes a thread.
const AT_A_TIME: usize = 16;
const ANSWER_BYTES_MAX: usize = 256;

/// Sends each probe whose result is no longer the one that it has.
pub async fn run(orderer: Arc<Orderer>, mut wanted: watch::Receiver<Vec<Probe>>, changes: mpsc::Sender<Vec<Probe>>) {
    let salt = pki::random_secret().unwrap_or_default();
    loop {
        let probes = wanted.borrow_and_update().clone();
        let (of_hosts, of_ca): (Vec<_>, Vec<_>) = probes.iter().partition(|probe| probe.kind == CauseKind::Validation);
        let answers: ChallengeAnswers =
            of_hosts.iter().map(|probe| (probe.host.clone(), answer(&salt, probe))).collect();

        match orderer.board.publish_probes(&answers).await {
            Ok(()) => {
                for group in of_hosts.chunks(AT_A_TIME) {
                    let results = join_all(group.iter().map(|probe| reaches_host(&probe.host, answer(&salt, probe))));
                    let results = results.await;
                    report(group, results, &changes).await;
                }
            }
            Err(error) => tracing::debug!(%error, "cannot publish the answers to probes; trying again"),
        }
        if !of_ca.is_empty() {
            let results = vec![reaches_ca(&orderer.directory).await; of_ca.len()];
            report(&of_ca, results, &changes).await;
        }

        if probes.is_empty() && wanted.changed().await.is_err() {
            return;
        }
        sleep(PAUSE).await;
    }
}

/// It has the form of a key authorization. Each order changes it, so that the gateways have to confirm it anew.
fn answer(salt: &str, probe: &Probe) -> String {
    format!("{:.32}.probe", pki::fingerprint(format!("{salt} {} {}", probe.host, probe.failures).as_bytes()))
}

async fn report(probes: &[&Probe], results: Vec<bool>, changes: &mpsc::Sender<Vec<Probe>>) {
    let changed = probes.iter().zip(results).filter(|(probe, is_reachable)| probe.is_reachable != *is_reachable);
    let changed: Vec<_> = changed.map(|(probe, is_reachable)| Probe { is_reachable, ..(*probe).clone() }).collect();
    if !changed.is_empty() {
        // The receiver goes with the term, as this loop does.
        drop(changes.send(changed).await);
    }
}

async fn reaches_ca(directory: &str) -> bool {
    let Ok(transport) = CaTransport::new() else { return false };
    matches!(timeout(PROBE_LIMIT, transport.get(directory)).await, Ok(Ok(_)))
}

async fn reaches_host(host: &str, answer: String) -> bool {
    let token = answer.split('.').next().unwrap_or_default();
    matches!(timeout(PROBE_LIMIT, fetch(host, token)).await, Ok(Ok(found)) if found == answer.as_bytes())
}

/// Users choose the host, so this follows no redirect, and nothing of the response is shown to anybody.
async fn fetch(host: &str, token: &str) -> Result<Bytes, BoxError> {
    let request = Request::get(format!("/.well-known/acme-challenge/{token}"))
        .header(HOST, host.as_bytes())
        .header(USER_AGENT, "coracle-acme")
        .body(full_body(Bytes::new()))?;
    let mut sender = open_http1(Box::new(TcpStream::connect((host, 80)).await?)).await?;
    let response = sender.send_request(request).await?;
    Ok(Limited::new(body(response.into_body()), ANSWER_BYTES_MAX).collect().boxed().await?.to_bytes())
}
