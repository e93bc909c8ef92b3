//! Debian's `pebble` as the CA, with its own DNS, on the switch. Names without an entry lead to a closed port there.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection, StreamOwned};
use serde_json::json;

use crate::host::{shell, work_dir};
use crate::hosts::{GATEWAY, Host};
use crate::kubectl::eventually;

const DNS: &str = "127.0.0.1:8053";
const DNS_CONTROL: &str = "127.0.0.1:8055";
const REQUEST_LIMIT: Duration = Duration::from_secs(10);

pub struct Pebble {
    ca: Child,
    dns: Child,
    log: PathBuf,
    /// That of its own port.
    identity: pki::Leaf,
    /// Trusts only the certificates that this CA issues.
    browser: Option<Arc<ClientConfig>>,
}

/// The answer to a request over trusted HTTPS.
pub struct Visit {
    pub status: u16,
    pub certificate: Vec<u8>,
}

impl Pebble {
    /// Lets the hosts trust the CA's own port. Its certificates last for `lifetime`.
    pub fn start(hosts: &mut [Host], lifetime: Duration) -> anyhow::Result<Self> {
        Self::start_with_dns(hosts, lifetime, DNS)
    }

    /// The same for a CA that asks the name server at this address and port.
    pub fn start_with_dns(hosts: &mut [Host], lifetime: Duration, name_server: &str) -> anyhow::Result<Self> {
        let file = |name: &str| work_dir().join(format!("pebble-{name}"));
        let authority = pki::CertificateAuthority::generate("pebble's port")?;
        let leaf =
            authority.issue_server("pebble", &[], &pki::Sans { hostnames: Vec::new(), ips: vec![GATEWAY.parse()?] })?;
        for host in hosts {
            host.write("etc/pebble.pem", &authority.cert_pem())?;
            host.environment.push(("SSL_CERT_FILE", "/etc/coracle/pebble.pem".into()));
        }

        let config = json!({"pebble": {
            "listenAddress": format!("{GATEWAY}:14000"), "managementListenAddress": format!("{GATEWAY}:15000"),
            "certificate": file("cert"), "privateKey": file("key"), "httpPort": 80,
            "certificateValidityPeriod": lifetime.as_secs(), "domainBlocklist": ["forbidden.example"],
        }});
        let files = [("ca", authority.cert_pem()), ("cert", leaf.cert_pem()), ("key", leaf.key_pem())];
        for (name, text) in files.into_iter().chain([("config", config.to_string())]) {
            fs::write(file(name), text)?;
        }

        let log = File::create(file("ca.log"))?;
        let mut dns = Command::new("pebble-challtestsrv");
        dns.args(["-dns01", DNS, "-management", DNS_CONTROL, "-defaultIPv4", GATEWAY]);
        dns.args(["-defaultIPv6=", "-http01=", "-https01=", "-tlsalpn01="]).stdout(File::create(file("dns.log"))?);
        let mut ca = Command::new("pebble");
        ca.arg("-config").arg(file("config")).args(["-dnsserver", name_server]).stdout(log.try_clone()?).stderr(log);
        // Its random faults and pauses would make the counts of orders a matter of luck.
        ca.envs([("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_WFE_NONCEREJECT", "0"), ("PEBBLE_AUTHZREUSE", "0")]);
        let dns = dns.spawn().context("install Debian's package pebble")?;
        let mut pebble = Self { ca: ca.spawn()?, dns, log: file("ca.log"), identity: leaf, browser: None };

        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(pki::tls::certs_from_pem(Self::root()?.as_bytes())?);
        let builder =
            ClientConfig::builder_with_provider(pki::tls::provider()).with_safe_default_protocol_versions()?;
        let mut browser = builder.with_root_certificates(roots).with_no_client_auth();
        browser.resumption = rustls::client::Resumption::disabled();
        pebble.browser = Some(Arc::new(browser));
        Ok(pebble)
    }

    /// The root of the certificates that the running CA issues, in PEM.
    pub fn root() -> anyhow::Result<String> {
        let ca = work_dir().join("pebble-ca");
        eventually(|| {
            shell(&format!("curl -fsS --noproxy * --cacert {} https://{GATEWAY}:15000/roots/0", ca.display()))
        })
    }

    pub fn directory() -> String {
        format!("https://{GATEWAY}:14000/dir")
    }

    /// For another port that the hosts trust.
    pub fn server_config(&self) -> anyhow::Result<Arc<ServerConfig>> {
        let builder =
            ServerConfig::builder_with_provider(pki::tls::provider()).with_safe_default_protocol_versions()?;
        let chain = vec![self.identity.cert.clone()];
        Ok(Arc::new(builder.with_no_client_auth().with_single_cert(chain, self.identity.key.to_rustls())?))
    }

    /// Starts another CA, which asks every client to return in a day. Returns its directory.
    pub fn start_busy_ca(&self) -> anyhow::Result<String> {
        const ANSWER: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\nRetry-After: 86400\r\nContent-Length: 0\r\n\r\n";
        let tls = self.server_config()?;
        let listener = TcpListener::bind((GATEWAY, 0))?;
        let directory = format!("https://{}/dir", listener.local_addr()?);

        let answer = move |socket: TcpStream| {
            socket.set_read_timeout(Some(REQUEST_LIMIT))?;
            let mut stream = StreamOwned::new(ServerConnection::new(tls.clone())?, socket);
            ensure!(stream.read(&mut [0; 4096])? > 0, "no request");
            Ok(stream.write_all(ANSWER)?)
        };
        // It ends with the scenario's process.
        std::thread::spawn(move || listener.incoming().flatten().for_each(|socket| drop(answer(socket))));
        Ok(directory)
    }

    /// Lets the CA find a name at this server alone.
    pub fn point(&self, name: &str, server: &Host) -> anyhow::Result<()> {
        let entry = json!({"host": name, "addresses": [server.address]});
        for action in ["clear-a", "add-a"] {
            eventually(|| shell(&format!("curl -fsS --noproxy * -d {entry} http://{DNS_CONTROL}/{action}")))?;
        }
        Ok(())
    }

    /// With `STOP`, validations hang until `CONT`.
    pub fn signal_dns(&self, signal: &str) -> anyhow::Result<()> {
        shell(&format!("kill -{signal} {}", self.dns.id())).map(drop)
    }

    /// The number of orders in which the CA has begun to validate this name. Even when told not to, Pebble reuses an
    /// earlier success in one order of 100, so count renewals with [`Self::signed`].
    pub fn validations(&self, name: &str) -> anyhow::Result<usize> {
        let log = fs::read_to_string(&self.log)?;
        let is_its_task = |line: &&str| line.contains("Pulled a task") && line.contains(&format!("\"{name}\""));
        Ok(log.lines().filter(is_its_task).count())
    }

    /// The number of certificates that the CA has signed.
    pub fn signed(&self) -> anyhow::Result<usize> {
        Ok(fs::read_to_string(&self.log)?.matches("Issued certificate").count())
    }

    /// Fails unless the server at `address` has a valid certificate of this CA for `name`.
    pub fn visit(&self, name: &str, address: &str) -> anyhow::Result<Visit> {
        let socket = TcpStream::connect_timeout(&SocketAddr::new(address.parse()?, 443), REQUEST_LIMIT)?;
        socket.set_read_timeout(Some(REQUEST_LIMIT))?;
        let browser = self.browser.clone().context("the CA has started")?;
        let mut stream = StreamOwned::new(ClientConnection::new(browser, name.to_owned().try_into()?)?, socket);

        let mut start = [0; "HTTP/1.1 200".len()];
        let request = format!("GET /hostname HTTP/1.1\r\nHost: {name}\r\nConnection: close\r\n\r\n");
        let exchanged = stream.write_all(request.as_bytes()).and_then(|()| stream.read_exact(&mut start));
        exchanged.with_context(|| format!("https://{name} at {address}"))?;

        let certificate = stream.conn.peer_certificates().and_then(<[_]>::first).context("no certificate")?.to_vec();
        Ok(Visit { status: String::from_utf8_lossy(&start["HTTP/1.1 ".len()..]).parse()?, certificate })
    }
}

impl Drop for Pebble {
    fn drop(&mut self) {
        for child in [&mut self.ca, &mut self.dns] {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
