//! A node without pods that only runs jobs on volumes, and reports their data. As a kubelet does, it starts the program's worker for each job
//! and passes its messages on. All paths of volumes lie below one directory.

use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use pki::{CertificateAuthority, Sans};
use rustls::{ServerConnection, StreamOwned};
use serde_json::{Value, json};
use volume_api::inventory::{self, InventoryRequest, NodeInventory};
use volume_api::job::{PATH, PROTOCOL};
use volume_api::wire::JobMessage;
use volume_copy::holdings;

pub struct VolumeNode {
    port: u16,
    root: PathBuf,
}

impl VolumeNode {
    /// `authority` is the cluster's CA for servers.
    pub fn start(authority: &CertificateAuthority, root: PathBuf) -> Self {
        let sans = Sans { hostnames: Vec::new(), ips: vec![Ipv4Addr::LOCALHOST.into()] };
        let identity = pki::TlsIdentity::new(&authority.issue_server("node", &[], &sans).unwrap()).unwrap();
        let mut tls = pki::tls::api_server_config(&identity).unwrap();
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];
        let tls = Arc::new(tls);
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let node = Self { port: listener.local_addr().unwrap().port(), root: root.clone() };

        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let stream = StreamOwned::new(ServerConnection::new(tls.clone()).unwrap(), stream);
                let root = root.clone();
                std::thread::spawn(move || {
                    if let Err(error) = answer(&mut BufReader::new(stream), &root) {
                        eprintln!("a request to the node has failed: {error}");
                    }
                });
            }
        });
        node
    }

    /// The Node as a kubelet would register it.
    pub fn object(&self, name: &str) -> Value {
        let status = json!({
            "conditions": [{ "type": "Ready", "status": "True" }],
            "addresses": [{ "type": "InternalIP", "address": "127.0.0.1" }],
            "daemonEndpoints": { "kubeletEndpoint": { "Port": self.port } },
        });
        json!({ "metadata": { "name": name, "labels": { "kubernetes.io/hostname": name } }, "status": status })
    }

    /// Where a path of this node lies on the machine.
    pub fn path(&self, path: &str) -> PathBuf {
        below(&self.root, path)
    }
}

fn below(root: &Path, path: &str) -> PathBuf {
    root.join(path.trim_start_matches('/'))
}

fn answer(server: &mut BufReader<impl Read + Write>, root: &Path) -> io::Result<()> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") && server.read_line(&mut head)? > 0 {}
    if head.starts_with(&format!("POST {} ", inventory::PATH)) {
        // A request is short enough for one chunk.
        if head.to_lowercase().contains("transfer-encoding: chunked") {
            server.skip_until(b'\n')?;
        }
        let request = serde_json::Deserializer::from_reader(&mut *server).into_iter::<InventoryRequest>().next();
        let body = serde_json::to_string(&report(&request.expect("a request has a body")?, root)?)?;
        write!(
            server.get_mut(),
            "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        )?;
        return io::copy(server, &mut io::sink()).map(drop);
    }
    if !head.starts_with(&format!("POST {PATH} ")) {
        let not_found = "HTTP/1.1 404 Not Found\r\nConnection: close\r\nContent-Length: 18\r\n\r\n404 page not found";
        server.get_mut().write_all(not_found.as_bytes())?;
        // An unread body would reset the connection.
        return io::copy(server, &mut io::sink()).map(drop);
    }
    write!(server.get_mut(), "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: {PROTOCOL}\r\n\r\n")?;

    let mut start = serde_json::to_value(JobMessage::read_blocking(server)?)?;
    move_roots(&mut start, root);

    let (mut socket, theirs) = UnixStream::pair()?;
    let mut worker = Command::new(env!("CARGO_BIN_EXE_coracle"))
        .arg(volume_copy::worker::COMMAND)
        .stdin(OwnedFd::from(theirs))
        .spawn()?;
    let outcome = relay(serde_json::from_value(start)?, &mut socket, server);
    drop(socket);
    worker.wait()?;
    outcome
}

/// The data of the requested volumes, under the paths that the server knows.
fn report(request: &InventoryRequest, root: &Path) -> io::Result<NodeInventory> {
    let mut held = Vec::new();
    for location in &request.volumes {
        let mut moved = location.clone();
        moved.root = below(root, &location.root.to_string_lossy());
        let _lock = holdings::lock_root(&moved.root)?;
        for mut found in holdings::list(&moved.root, std::slice::from_ref(&moved), false)? {
            found.held.location = location.clone();
            held.push(found.held);
        }
    }
    Ok(NodeInventory { cluster: None, held })
}

/// Puts the node's directory for volumes below `root`, wherever a job names it.
fn move_roots(job: &mut Value, root: &Path) {
    if let Some(path) = job.get("root").and_then(Value::as_str) {
        let path = below(root, path);
        std::fs::create_dir_all(&path).unwrap();
        job["root"] = json!(path);
    }
    match job {
        Value::Object(members) => members.values_mut().for_each(|member| move_roots(member, root)),
        Value::Array(items) => items.iter_mut().for_each(|item| move_roots(item, root)),
        _ => {}
    }
}

/// Passes messages until the server has the result.
fn relay(start: JobMessage, worker: &mut UnixStream, server: &mut BufReader<impl Read + Write>) -> io::Result<()> {
    start.write_blocking(worker)?;
    loop {
        match JobMessage::read_blocking(worker)? {
            // No pod has to be frozen or waited for.
            JobMessage::Call(_) => JobMessage::CallReply(Ok(Vec::new())).write_blocking(worker)?,
            request @ JobMessage::File(_) => {
                request.write_blocking(server.get_mut())?;
                JobMessage::read_blocking(server)?.write_blocking(worker)?;
            }
            done @ JobMessage::Done(_) => return done.write_blocking(server.get_mut()),
            other => other.write_blocking(server.get_mut())?,
        }
    }
}
