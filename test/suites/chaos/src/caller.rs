//! A client of all servers with one persistent connection to each. It classifies every result by its certainty.

use std::time::Duration;

use bytes::Bytes;
use e2e::http::{Connection, Target};
use hyper::Method;
use serde_json::Value;
use tokio::time::timeout;

/// Time limit for connecting.
const CONNECT_LIMIT: Duration = Duration::from_secs(1);

/// The result of a request.
#[derive(Debug)]
pub enum Answer {
    /// The server's response: the status, and the body if it is JSON.
    Said(u16, Value),
    /// The request was certainly not sent.
    Unsent,
    /// The request may have been executed.
    Unknown,
}

impl Answer {
    /// Returns the body of a success.
    pub fn success(self) -> Option<Value> {
        match self {
            Self::Said(200..=299, body) => Some(body),
            _ => None,
        }
    }
}

/// The connections of one client.
pub struct Caller {
    targets: Vec<Target>,
    connections: Vec<Option<Connection>>,
    /// Time limit for a response.
    limit: Duration,
}

impl Caller {
    pub fn new(targets: Vec<Target>, limit: Duration) -> Self {
        let connections = targets.iter().map(|_| None).collect();
        Self { targets, connections, limit }
    }

    /// Returns the number of servers.
    pub fn servers(&self) -> usize {
        self.targets.len()
    }

    pub async fn call(&mut self, server: usize, method: Method, path: &str, body: impl Into<Bytes>) -> Answer {
        let mut connection = match self.connections[server].take() {
            Some(connection) => connection,
            None => match timeout(CONNECT_LIMIT, self.targets[server].connect()).await {
                Ok(Ok(connection)) => connection,
                _ => return Answer::Unsent,
            },
        };
        // Broken or late connections are not used again.
        let Ok(Ok((status, body))) = timeout(self.limit, connection.exchange(method, path, body)).await else {
            return Answer::Unknown;
        };
        self.connections[server] = Some(connection);
        Answer::Said(status.as_u16(), serde_json::from_slice(&body).unwrap_or(Value::Null))
    }

    /// Tries the servers in turn until one responds with a success.
    pub async fn ask(&mut self, method: Method, path: &str, body: &str) -> Option<Value> {
        for server in 0..self.servers() {
            if let Some(body) = self.call(server, method.clone(), path, body.to_owned()).await.success() {
                return Some(body);
            }
        }
        None
    }
}
