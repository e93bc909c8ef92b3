//! A front for Pebble that adds what it lacks: a failed download, and advice on renewals (RFC 9773).

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::ensure;
use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};

use super::pebble::Pebble;
use crate::host::work_dir;
use crate::hosts::GATEWAY;

const PORT: u16 = 14001;
const REQUEST_LIMIT: Duration = Duration::from_secs(10);

pub struct Front {
    pub fails_next_download: AtomicBool,
    /// Whether the next certificate that is asked about has to be renewed at once.
    pub revokes_next: AtomicBool,
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
}

impl Front {
    pub fn directory() -> String {
        format!("https://{GATEWAY}:{PORT}/dir")
    }

    /// It ends with the scenario's process.
    pub fn start(pebble: &Pebble) -> anyhow::Result<Arc<Self>> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(pki::tls::certs_from_pem(&std::fs::read(work_dir().join("pebble-ca"))?)?);
        let client = ClientConfig::builder_with_provider(pki::tls::provider()).with_safe_default_protocol_versions()?;
        let front = Arc::new(Self {
            fails_next_download: AtomicBool::new(false),
            revokes_next: AtomicBool::new(false),
            server: pebble.server_config()?,
            client: Arc::new(client.with_root_certificates(roots).with_no_client_auth()),
        });

        let (listener, own) = (TcpListener::bind((GATEWAY, PORT))?, front.clone());
        std::thread::spawn(move || listener.incoming().flatten().for_each(|socket| drop(own.serve(socket))));
        Ok(front)
    }

    fn serve(&self, socket: TcpStream) -> anyhow::Result<()> {
        socket.set_read_timeout(Some(REQUEST_LIMIT))?;
        let mut reader = BufReader::new(StreamOwned::new(ServerConnection::new(self.server.clone())?, socket));
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            ensure!(reader.read_line(&mut head)? > 0, "no request");
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap_or("0");
        let mut body = vec![0; length.parse()?];
        reader.read_exact(&mut body)?;

        let stream = reader.get_mut();
        stream.write_all(self.respond(&head, &body)?.as_bytes())?;
        stream.conn.send_close_notify();
        Ok(stream.flush()?)
    }

    fn respond(&self, head: &str, body: &[u8]) -> anyhow::Result<String> {
        let path = head.split(' ').nth(1).unwrap_or_default();
        if path.starts_with("/certZ/") && self.fails_next_download.swap(false, Ordering::Relaxed) {
            return Ok("HTTP/1.0 503 Service Unavailable\r\n\r\n".to_owned());
        }
        if path.starts_with("/renewal-info/") {
            let year = if self.revokes_next.swap(false, Ordering::Relaxed) { 2000 } else { 2200 };
            let [start, end] = [1, 2].map(|day| format!("{year}-01-0{day}T00:00:00Z"));
            return Ok(with_json(&json!({"suggestedWindow": {"start": start, "end": end}})));
        }

        let response = self.forward(head, body)?;
        if path != "/dir" {
            return Ok(response);
        }
        let mut directory: Value = serde_json::from_str(response.split_once("\r\n\r\n").unwrap_or_default().1)?;
        directory["renewalInfo"] = format!("https://{GATEWAY}:{PORT}/renewal-info").into();
        Ok(with_json(&directory))
    }

    /// Pebble makes its URLs from the header `Host`, so they lead to the front. HTTP/1.0 spares chunks.
    fn forward(&self, head: &str, body: &[u8]) -> anyhow::Result<String> {
        let socket = TcpStream::connect((GATEWAY, 14000))?;
        socket.set_read_timeout(Some(REQUEST_LIMIT))?;
        let mut stream = StreamOwned::new(ClientConnection::new(self.client.clone(), GATEWAY.try_into()?)?, socket);
        stream.write_all(&[head.replacen("HTTP/1.1", "HTTP/1.0", 1).as_bytes(), body].concat())?;

        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        Ok(response)
    }
}

fn with_json(value: &Value) -> String {
    format!("HTTP/1.0 200 OK\r\nContent-Type: application/json\r\n\r\n{value}")
}
