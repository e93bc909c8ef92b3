//! The agent's end: it passes streams to the kubelet, and tells the server which machine it is.

use std::net::IpAddr;
use std::pin::pin;
use std::time::Duration;

use component_base::Shutdown;
use component_base::clock::{Clock as _, SystemClock};
use component_base::http::{Body, BoxStream, Handler};
use component_base::task::spawn;
use futures::future::BoxFuture;
use http::{Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::sync::{mpsc, watch};

use crate::machine::{ConnectedMachine, MachineClaim, MachineState, MachineVerdict, judge};
use crate::wire::{self, CONNECTION_WINDOW, Error, PING_TIMEOUT, STREAM_WINDOW, STREAMS_MAX};

/// The pings also keep the connection in the tables of routers and balancers.
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// The servers ask for the claim several times a minute. After a longer silence, as in a suspension, another machine may
/// rightly have taken the node's place.
const AWAY_AFTER: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
pub struct MachineStanding {
    pub claim: MachineClaim,
    /// The machine to which this one has yielded since the start.
    pub winner: Option<ConnectedMachine>,
    /// The wall clock at the last question of a server.
    asked_at: Duration,
    was_away: bool,
}

impl MachineStanding {
    fn note_silence(&mut self, now: Duration) {
        self.was_away |= now.abs_diff(self.asked_at) > AWAY_AFTER;
    }
}

/// Serves the tunnels of one agent. Clones share its state.
#[derive(Clone)]
pub struct AgentEnd {
    standing: watch::Sender<MachineStanding>,
    kubelet: mpsc::Sender<BoxStream>,
}

impl AgentEnd {
    pub fn new(state: MachineState, kubelet: mpsc::Sender<BoxStream>) -> Self {
        let claim = MachineClaim { state, since: 0, opening: (0, 0), addresses: Vec::new() };
        Self {
            standing: watch::Sender::new(MachineStanding {
                claim,
                winner: None,
                asked_at: SystemClock.wall(),
                was_away: false,
            }),
            kubelet,
        }
    }

    pub fn standing(&self) -> watch::Receiver<MachineStanding> {
        self.standing.subscribe()
    }

    /// Lets a starting machine act as the node, because no server can compare it with others now.
    pub fn proceed_unchecked(&self) {
        self.standing.send_modify(|standing| {
            if standing.claim.state == MachineState::Starting {
                standing.claim.state = MachineState::Active;
            }
        });
    }

    /// Makes a new claim. Call it before each attempt to open a tunnel. A machine that was away, or has new addresses,
    /// loses its precedence.
    pub fn begin_opening(&self, addresses: Vec<IpAddr>) {
        let now = SystemClock.wall();
        let micros = u64::try_from(now.as_micros()).unwrap_or(u64::MAX);
        self.standing.send_modify(|standing| {
            standing.note_silence(now);
            if std::mem::take(&mut standing.was_away) || standing.claim.addresses != addresses {
                standing.claim.since = micros;
            }
            standing.claim.opening = (micros, rand::random());
            standing.claim.addresses = addresses;
        });
    }

    /// Serves a tunnel until it breaks, or until it is `replaced` and its streams have ended.
    pub fn serve(&self, stream: BoxStream, replaced: Shutdown) -> BoxFuture<'static, Result<(), Error>> {
        let opening = self.standing.borrow().claim.opening;
        let end = self.clone();
        let handler = Handler::new(move |request| end.clone().answer(request, opening));
        let connection = http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_concurrent_streams(STREAMS_MAX)
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .serve_connection(TokioIo::new(stream), handler);

        Box::pin(async move {
            let mut connection = pin!(connection);
            if let Some(ended) = replaced.race(connection.as_mut()).await {
                return Ok(ended?);
            }
            connection.as_mut().graceful_shutdown();
            Ok(connection.await?)
        })
    }

    async fn answer(self, request: Request<Incoming>, opening: (u64, u32)) -> Response<Body> {
        match *request.method() {
            Method::CONNECT => return empty(self.pass_to_kubelet(request)),
            Method::POST => match wire::decode::<Vec<ConnectedMachine>>(request.into_body()).await {
                Ok(machines) => self.compare(&machines, opening),
                Err(_) => return empty(StatusCode::BAD_REQUEST),
            },
            Method::GET => self.standing.send_modify(|standing| {
                let now = SystemClock.wall();
                standing.note_silence(now);
                standing.asked_at = now;
            }),
            _ => return empty(StatusCode::METHOD_NOT_ALLOWED),
        }

        let claim = wire::encode(&self.standing.borrow().claim);
        claim.map_or_else(|_| empty(StatusCode::INTERNAL_SERVER_ERROR), Response::new)
    }

    fn pass_to_kubelet(self, request: Request<Incoming>) -> StatusCode {
        if self.standing.borrow().claim.state != MachineState::Active {
            return StatusCode::CONFLICT;
        }
        let Ok(place) = self.kubelet.try_reserve_owned() else { return StatusCode::SERVICE_UNAVAILABLE };

        spawn(async move {
            if let Ok(stream) = hyper::upgrade::on(request).await {
                place.send(Box::new(TokioIo::new(stream)));
            }
        });
        StatusCode::OK
    }

    fn compare(&self, machines: &[ConnectedMachine], opening: (u64, u32)) {
        self.standing.send_modify(|MachineStanding { claim, winner, .. }| {
            // A list from an older tunnel may have an earlier claim of this machine, which would look like a rival.
            if claim.opening != opening || claim.state == MachineState::Refused {
                return;
            }

            match judge(claim, machines) {
                MachineVerdict::Proceed => claim.state = MachineState::Active,
                MachineVerdict::Wait => {}
                MachineVerdict::YieldTo(rival) => {
                    claim.state = MachineState::Refused;
                    *winner = Some(rival.clone());
                }
            }
        });
    }
}

fn empty(status: StatusCode) -> Response<Body> {
    let mut response = Response::default();
    *response.status_mut() = status;
    response
}
