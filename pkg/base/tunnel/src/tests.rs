//! Both ends on pipes, with a paused clock.

use std::sync::Arc;
use std::time::Duration;

use component_base::Shutdown;
use component_base::http::BoxStream;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::machine::MachineState::{self, Active, Refused, Starting};
use crate::{AgentEnd, Error, ServerConnector, TunnelHub, TunnelOwner};

const LONG: Duration = Duration::from_secs(120);

fn hub() -> Arc<TunnelHub> {
    let tls = rustls::ClientConfig::builder_with_provider(pki::tls::provider());
    let tls = tls.with_safe_default_protocol_versions().unwrap().with_root_certificates(rustls::RootCertStore::empty());
    Arc::new(TunnelHub::new(ServerConnector::new(tls.with_no_client_auth())))
}

/// Returns the agent's side of a new tunnel of the node `a`, and the task that holds it.
fn hold(hub: &Arc<TunnelHub>, key: u8) -> (BoxStream, JoinHandle<Result<(), Error>>) {
    let (near, far) = duplex(64 << 10);
    let hub = hub.clone();
    let owner = TunnelOwner { node: "a".into(), source: [192, 0, 2, 1].into(), public_key: vec![key] };
    (Box::new(far), tokio::spawn(async move { hub.hold(owner, Box::new(near)).await }))
}

struct TestAgent {
    end: AgentEnd,
    kubelet: mpsc::Receiver<BoxStream>,
    replaced: Shutdown,
}

impl TestAgent {
    fn new(state: MachineState) -> Self {
        let (inlet, kubelet) = mpsc::channel(8);
        Self { end: AgentEnd::new(state, inlet), kubelet, replaced: Shutdown::new() }
    }

    fn connect(&mut self, hub: &Arc<TunnelHub>, host: u8) -> JoinHandle<Result<(), Error>> {
        self.end.begin_opening(vec![[10, 0, 0, host].into()]);
        let (stream, holder) = hold(hub, host);
        std::mem::take(&mut self.replaced).trigger();
        tokio::spawn(self.end.serve(stream, self.replaced.clone()));
        holder
    }

    /// The state after everything has come to rest.
    async fn state(&self) -> MachineState {
        tokio::time::sleep(Duration::from_secs(5)).await;
        self.end.standing().borrow().claim.state
    }

    async fn stream(&mut self, hub: &TunnelHub) -> (BoxStream, BoxStream) {
        assert_eq!(self.state().await, Active);
        (hub.open_here("a").await.unwrap(), self.kubelet.recv().await.unwrap())
    }
}

#[tokio::test(start_paused = true)]
async fn a_paused_stream_blocks_no_other_and_a_half_closed_one_delivers_everything() {
    let hub = hub();
    let mut agent = TestAgent::new(Starting);
    agent.connect(&hub, 1);
    let (_unread, mut paused) = agent.stream(&hub).await;
    let flood = timeout(LONG, tokio::io::copy(&mut tokio::io::repeat(0).take(4 << 20), &mut paused)).await;
    assert!(flood.is_err(), "the window limits the buffers");

    let (mut server, mut kubelet) = agent.stream(&hub).await;
    server.shutdown().await.unwrap();
    tokio::spawn(async move { tokio::io::copy(&mut tokio::io::repeat(7).take(3 << 20), &mut kubelet).await });
    assert_eq!(server.read_to_end(&mut Vec::new()).await.unwrap(), 3 << 20);
    assert!(matches!(hub.open_here("b").await, Err(Error::NoTunnel)));
}

#[tokio::test(start_paused = true)]
async fn a_slow_server_gets_the_last_answer_of_a_kubelet() {
    let hub = hub();
    let mut agent = TestAgent::new(Starting);
    agent.connect(&hub, 1);
    let (mut server, mut kubelet) = agent.stream(&hub).await;

    server.write_u8(1).await.unwrap();
    assert_eq!(kubelet.read_u8().await.unwrap(), 1);
    kubelet.write_u8(2).await.unwrap();
    drop(kubelet);
    agent.state().await;

    server.flush().await.unwrap();
    assert_eq!(server.read_u8().await.unwrap(), 2);
    assert!(server.write_u8(3).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_stream_outlives_the_replacement_of_its_tunnel_but_not_its_revocation() {
    let hub = hub();
    let mut agent = TestAgent::new(Starting);
    let first = agent.connect(&hub, 1);
    let (mut server, mut kubelet) = agent.stream(&hub).await;

    let second = agent.connect(&hub, 2);
    let (mut revoked, _kubelet) = agent.stream(&hub).await;
    kubelet.write_u8(1).await.unwrap();
    assert_eq!(server.read_u8().await.unwrap(), 1);
    drop((server, kubelet));
    assert!(timeout(LONG, first).await.is_ok(), "the first tunnel ends with its last stream");

    second.abort();
    assert!(timeout(LONG, revoked.read_u8()).await.unwrap().is_err());
    assert!(matches!(hub.open_here("a").await, Err(Error::NoTunnel)));
}

#[tokio::test(start_paused = true)]
async fn a_replaced_machine_yields_to_its_successor() {
    let hub = hub();
    let [mut old, mut new] = [Active, Starting].map(TestAgent::new);
    old.connect(&hub, 1);
    old.stream(&hub).await;

    hub.set_key_check(Box::new(|owner| owner.public_key != [2]));
    new.connect(&hub, 2);
    new.stream(&hub).await;
    assert_eq!(old.state().await, Refused);
}

#[tokio::test(start_paused = true)]
async fn a_dead_tunnel_is_no_rival_and_ends() {
    let hub = hub();
    let (_silent, dead) = hold(&hub, 1);
    let mut rebooted = TestAgent::new(Starting);
    rebooted.connect(&hub, 1);
    rebooted.stream(&hub).await;
    assert!(timeout(LONG, dead).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn exactly_one_of_two_machines_stays_and_gets_the_streams() {
    for states in [[Active, Starting], [Starting, Starting], [Active, Active]] {
        let hub = hub();
        let [mut one, mut other] = states.map(TestAgent::new);
        one.connect(&hub, 1);
        other.connect(&hub, 2);
        let (mut winner, loser) = if one.state().await == Active { (one, other) } else { (other, one) };

        assert_eq!(loser.state().await, Refused, "{states:?}");
        winner.stream(&hub).await;
        assert!(loser.kubelet.is_empty());
        assert_eq!(hub.machines(None).await.len(), 2);
    }
}
