//! A DNS server outside of the cluster. Every name has the server's own address.

use std::net::{ToSocketAddrs, UdpSocket};
use std::thread::JoinHandle;

use hickory_proto::op::Message;
use hickory_proto::rr::{RData, Record, RecordType};
use serde_json::json;

/// It is in the cluster's domain, so that no query for it goes to the machine's resolvers before the manifest takes effect.
pub const FORWARDED_NAME: &str = "outside.cluster.local.";

pub struct OutsideResolver {
    socket: UdpSocket,
    thread: Option<JoinHandle<anyhow::Result<()>>>,
}

impl OutsideResolver {
    pub fn start(address: impl ToSocketAddrs) -> anyhow::Result<Self> {
        let socket = UdpSocket::bind(address)?;
        let served = socket.try_clone()?;
        Ok(Self { socket, thread: Some(std::thread::spawn(move || serve(&served))) })
    }

    /// The manifest that makes the cluster ask this server for [`FORWARDED_NAME`].
    pub fn manifest(&self) -> anyhow::Result<String> {
        let data = json!({
            "test.server": format!("outside.test:53 {{\n  forward . {}\n}}", self.socket.local_addr()?),
            "test.override": format!("rewrite name {FORWARDED_NAME} a.outside.test"),
        });
        let metadata = json!({"name": "coredns-custom", "namespace": "kube-system"});
        Ok(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}).to_string())
    }
}

/// Ends with a datagram that is no query.
fn serve(socket: &UdpSocket) -> anyhow::Result<()> {
    let own = socket.local_addr()?.ip().to_string().parse()?;
    let mut buffer = [0; 1500];
    loop {
        let (length, client) = socket.recv_from(&mut buffer)?;
        let query = Message::from_vec(&buffer[..length])?;
        let mut response = Message::response(query.metadata.id, query.metadata.op_code);
        for question in query.queries {
            if question.query_type() == RecordType::A {
                response.add_answer(Record::from_rdata(question.name().clone(), 1, RData::A(own)));
            }
            response.add_query(question);
        }
        socket.send_to(&response.to_vec()?, client)?;
    }
}

impl Drop for OutsideResolver {
    fn drop(&mut self) {
        if self.socket.local_addr().and_then(|own| self.socket.send_to(&[], own)).is_ok() {
            drop(self.thread.take().map(JoinHandle::join));
        }
    }
}
