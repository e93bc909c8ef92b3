//! Three servers with one store, of which one can be kept behind. The tests of the API server use them too.

use std::sync::Arc;
use std::time::Duration;

use storage::{Config, PEER_SERVER_NAME, PeerConfig, Storage};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::timeout;

pub const SOON: Duration = Duration::from_secs(30);

/// The network path to a server. Traffic to it can be held up.
pub struct Door {
    address: String,
    pub open: watch::Sender<bool>,
}

impl Door {
    async fn to(target: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let open = watch::Sender::new(true);
        let opened = open.subscribe();
        tokio::spawn(async move {
            while let Ok((from, _)) = listener.accept().await {
                let target = target.clone();
                let opened = opened.clone();
                tokio::spawn(async move {
                    let Ok(to) = TcpStream::connect(target).await else { return };
                    let (from_read, from_write) = from.into_split();
                    let (to_read, to_write) = to.into_split();
                    tokio::join!(pass(from_read, to_write, opened.clone()), pass(to_read, from_write, opened),);
                });
            }
        });
        Self { address, open }
    }
}

async fn pass(
    mut from: impl AsyncReadExt + Unpin,
    mut to: impl AsyncWriteExt + Unpin,
    mut opened: watch::Receiver<bool>,
) {
    let mut buffer = vec![0; 64 << 10];
    while let Ok(count @ 1..) = from.read(&mut buffer).await {
        if opened.wait_for(|open| *open).await.is_err() || to.write_all(&buffer[..count]).await.is_err() {
            return;
        }
    }
}

pub struct Servers {
    pub stores: Vec<Storage>,
    doors: Vec<Door>,
    _directories: Vec<TempDir>,
}

impl Servers {
    pub async fn three() -> Self {
        let authority = pki::CertificateAuthority::generate("peers").unwrap();
        let mut servers = Self { stores: Vec::new(), doors: Vec::new(), _directories: Vec::new() };
        for number in 0..3 {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let door = Door::to(listener.local_addr().unwrap().to_string()).await;
            let name = format!("server{number}");
            let roots = pki::tls::roots([authority.cert()]).unwrap();
            let sans = pki::Sans { hostnames: vec![PEER_SERVER_NAME.to_owned()], ..pki::Sans::default() };
            let serving = pki::TlsIdentity::new(&authority.issue_server(&name, &[], &sans).unwrap()).unwrap();
            let own = pki::TlsIdentity::new(&authority.issue_client(&name, &[]).unwrap()).unwrap();
            let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
            let mut config = Config::new(directory.path().join("db"));
            config.join = number > 0;
            config.peers = Some(PeerConfig {
                copies: Arc::default(),
                listener: Arc::new(listener),
                advertise: door.address.clone(),
                name: name.clone(),
                server: Arc::new(pki::tls::server_config(&serving, roots.clone()).unwrap()),
                client: Arc::new(pki::tls::client_config(roots, Some(&own)).unwrap()),
            });
            let store = Storage::open(config).await.unwrap();
            if let Some(first) = servers.stores.first() {
                first.add_member(store.node_id(), &name, &door.address).await.unwrap();
                store.ready(SOON).await.unwrap();
            }
            servers.stores.push(store);
            servers.doors.push(door);
            servers._directories.push(directory);
        }
        servers
    }

    /// A server that does not lead, the path to it, and the leader.
    pub fn behind(&self) -> (&Storage, &Door, &Storage) {
        let leader = self.stores[0].leader().unwrap();
        let leads = self.stores.iter().position(|store| store.node_id() == leader).unwrap();
        let other = (leads + 1) % 3;
        (&self.stores[other], &self.doors[other], &self.stores[leads])
    }

    pub async fn stop(self) {
        futures::future::join_all(self.stores.iter().map(Storage::shutdown)).await;
    }
}

/// Starts `work` while nothing reaches the server, and finishes it with the door open again.
pub async fn held_up<T>(door: &Door, work: impl Future<Output = T>) -> T {
    let mut work = Box::pin(work);
    assert!(
        timeout(Duration::from_millis(300), &mut work).await.is_err(),
        "it has to wait for the newer state of others"
    );
    door.open.send_replace(true);
    timeout(SOON, work).await.expect("it goes on")
}
