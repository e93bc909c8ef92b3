//! Notifications about changes of links, addresses, routes and forwarding.

use component_base::task;
use futures::StreamExt as _;
use rtnetlink::packet_core::NetlinkPayload;
use rtnetlink::packet_route::RouteNetlinkMessage;
use rtnetlink::sys::{AsyncSocket as _, AsyncSocketExt as _, TokioSocket, protocols};
use rtnetlink::{Handle, MulticastGroup};
use tokio::sync::mpsc;
use tokio::task::AbortHandle;

use crate::{Error, address, link, route};

/// The number of queued events; any beyond that are reported as one [`Event::Missed`].
const QUEUE: usize = 64;

#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Event {
    /// A link was created, changed or removed.
    Link { index: u32, name: String },
    /// An address was added, removed or deprecated. Link-local IPv6 addresses are left out: each link has one.
    Address { index: u32 },
    /// A route with this protocol number was removed.
    RouteGone { protocol: u8 },
    /// Events were lost because the queue was full.
    Missed,
}

/// Events of the network namespace of the thread that opened it.
pub struct Watch {
    events: mpsc::Receiver<Event>,
    tasks: [AbortHandle; 2],
    /// The connection closes when its last handle is dropped.
    _handle: Handle,
}

impl Watch {
    /// Keeps only the events for which `matters` returns true; most of the kernel's events are about pods.
    pub fn open(matters: impl Fn(&Event) -> bool + Send + 'static) -> Result<Self, Error> {
        let groups = [
            MulticastGroup::Link,
            MulticastGroup::Ipv4Ifaddr,
            MulticastGroup::Ipv4Route,
            MulticastGroup::Ipv6Ifaddr,
            MulticastGroup::Ipv6Route,
        ];
        let (connection, handle, mut messages) = rtnetlink::new_multicast_connection(&groups).map_err(Error::Open)?;
        let (sender, events) = mpsc::channel(QUEUE);
        let reading = task::spawn(async move {
            while let Some((message, _)) = messages.next().await {
                let event = match message.payload {
                    NetlinkPayload::InnerMessage(message) => event_of(&message),
                    NetlinkPayload::Overrun(_) => Some(Event::Missed),
                    _ => None,
                };
                let Some(event) = event.filter(|event| *event == Event::Missed || matters(event)) else { continue };
                // If the queue is full, the reader already knows that it must look again.
                if let Err(mpsc::error::TrySendError::Closed(_)) = sender.try_send(event) {
                    return;
                }
            }
        });
        let tasks = [task::spawn(connection).abort_handle(), reading.abort_handle()];
        Ok(Self { events, tasks, _handle: handle })
    }

    /// The next event; `None` if the kernel closed the socket.
    pub async fn next(&mut self) -> Option<Event> {
        self.events.recv().await
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.tasks.iter().for_each(AbortHandle::abort);
    }
}

/// Notices changes of the few sysctls that the kernel reports, among them forwarding. rtnetlink cannot decode these
/// messages, so they have a socket of their own.
pub struct ForwardingWatch(TokioSocket);

impl ForwardingWatch {
    pub fn open() -> Result<Self, Error> {
        let mut socket = TokioSocket::new(protocols::NETLINK_ROUTE).map_err(Error::Open)?;
        socket.socket_mut().bind_auto().map_err(Error::Open)?;
        for group in [MulticastGroup::Ipv4Netconf, MulticastGroup::Ipv6Netconf] {
            socket.socket_mut().add_membership(group as u32).map_err(Error::Open)?;
        }
        Ok(Self(socket))
    }

    /// Returns when forwarding may have changed. Safe to cancel.
    pub async fn changed(&mut self) {
        // An error means that events were lost.
        let _ = self.0.recv_from_full().await;
        while self.0.socket_ref().recv_from_full().is_ok() {}
    }
}

fn event_of(message: &RouteNetlinkMessage) -> Option<Event> {
    match message {
        RouteNetlinkMessage::NewLink(message) | RouteNetlinkMessage::DelLink(message) => {
            let link = link::describe(message);
            Some(Event::Link { index: link.index, name: link.name })
        }
        RouteNetlinkMessage::NewAddress(message)
            if address::is_renewal(message) && !address::is_of_former_prefix(message) =>
        {
            None
        }
        RouteNetlinkMessage::NewAddress(message) | RouteNetlinkMessage::DelAddress(message) => {
            (!link::is_link_local(message)).then_some(Event::Address { index: message.header.index })
        }
        RouteNetlinkMessage::DelRoute(message) => Some(Event::RouteGone { protocol: route::protocol_of(message) }),
        _ => None,
    }
}
