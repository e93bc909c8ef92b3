//! Authentication with tokens of another issuer, which runs in the test.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use pki::{CertificateAuthority, KeyPair, Sans};
use rustls::{ClientConnection, ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};
use testkit::{Wait, ensure};

use crate::running::{CONFIG, Server};

const PATIENCE: Duration = Duration::from_secs(30);

/// An issuer that publishes its public key, which can be replaced.
struct Issuer {
    url: String,
    authority: CertificateAuthority,
    key: Arc<Mutex<KeyPair>>,
}

impl Issuer {
    fn start() -> Self {
        let authority = CertificateAuthority::generate("issuers").unwrap();
        let sans = Sans { hostnames: vec!["localhost".to_owned()], ips: Vec::new() };
        let identity = pki::TlsIdentity::new(&authority.issue_server("issuer", &[], &sans).unwrap()).unwrap();
        let mut tls = pki::tls::server_config(&identity, pki::tls::roots([authority.cert()]).unwrap()).unwrap();
        // The server below speaks only HTTP/1.1.
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];
        let tls = Arc::new(tls);
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("https://localhost:{}", listener.local_addr().unwrap().port());
        let key = Arc::new(Mutex::new(KeyPair::generate().unwrap()));
        let own = url.clone();
        let published = key.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // A client that does not trust the certificate disconnects.
                let _ = answer(stream, &tls, &own, &published);
            }
        });
        Self { url, authority, key }
    }

    fn exchange_key(&self) {
        *self.key.lock().unwrap() = KeyPair::generate().unwrap();
    }

    fn token(&self, name: &str) -> String {
        let key = self.key.lock().unwrap();
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
        let claims = json!({ "iss": self.url, "aud": "coracle", "sub": name, "groups": ["dev"], "exp": now + 600 });
        let part = |value: Value| URL_SAFE_NO_PAD.encode(value.to_string());
        let message = format!("{}.{}", part(json!({ "alg": "ES256", "kid": id(&key) })), part(claims));
        let signature = URL_SAFE_NO_PAD.encode(key.sign_jose(message.as_bytes()).unwrap());
        format!("{message}.{signature}")
    }

    /// Writes a configuration for the issuers at these paths. User names get `prefix`.
    fn configure(&self, file: &Path, paths: &[&str], prefix: &str) {
        let one = |path: &&str| {
            json!({
                "issuer": {
                    "url": format!("{}{path}", self.url), "audiences": ["coracle"],
                    "certificateAuthority": self.authority.cert_pem(),
                },
                "claimMappings": {
                    "username": { "claim": "sub", "prefix": prefix },
                    "groups": { "expression": "claims.groups" },
                },
            })
        };
        let configuration = json!({
            "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration",
            "jwt": paths.iter().map(one).collect::<Vec<_>>(),
        });
        std::fs::write(file, configuration.to_string()).unwrap();
    }
}

fn id(key: &KeyPair) -> String {
    auth::token::jwks(&[verifying(key)])["keys"][0]["kid"].as_str().unwrap().to_owned()
}

fn verifying(key: &KeyPair) -> auth::token::VerifyingKey {
    auth::token::VerifyingKey::of(key)
}

fn answer(stream: TcpStream, tls: &Arc<ServerConfig>, url: &str, key: &Mutex<KeyPair>) -> std::io::Result<()> {
    let session = ServerConnection::new(tls.clone()).map_err(std::io::Error::other)?;
    let mut stream = BufReader::new(StreamOwned::new(session, stream));
    let mut line = String::new();
    stream.read_line(&mut line)?;
    let body = if line.contains("/.well-known/openid-configuration ") {
        json!({ "issuer": url, "jwks_uri": format!("{url}/moved") })
    } else {
        auth::token::jwks(&[verifying(&key.lock().unwrap())])
    };
    let (status, body) = match () {
        () if line.contains("/away/") => (format!("302 Found\r\nLocation: {url}/away/again"), String::new()),
        () if line.contains("/moved ") => (format!("302 Found\r\nLocation: {url}/keys"), String::new()),
        () if line.contains("/large/") => ("200 OK".to_owned(), " ".repeat(2 << 20)),
        () => ("200 OK".to_owned(), body.to_string()),
    };
    let head = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", body.len());
    while line != "\r\n" {
        line.clear();
        stream.read_line(&mut line)?;
    }
    let stream = stream.get_mut();
    stream.write_all((head + &body).as_bytes())?;
    stream.conn.send_close_notify();
    stream.flush()
}

/// Returns the user name and groups that the server sees in a token, or the status code of its refusal.
fn who(port: u16, token: &str) -> Result<String, String> {
    let config = pki::tls::unverified_client().unwrap().with_no_client_auth();
    let session = ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap()).unwrap();
    let stream = TcpStream::connect(("127.0.0.1", port)).map_err(|error| error.to_string())?;
    let mut stream = BufReader::new(StreamOwned::new(session, stream));
    let request = format!(
        "POST /apis/authentication.k8s.io/v1/selfsubjectreviews HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
         Authorization: Bearer {token}\r\nContent-Type: application/json\r\nContent-Length: 2\r\n\r\n{{}}"
    );
    let failed = |error: std::io::Error| error.to_string();
    stream.get_mut().write_all(request.as_bytes()).map_err(failed)?;
    let mut text = String::new();
    // The server may close the connection without a TLS close_notify.
    while stream.read_line(&mut text).unwrap_or_default() > 0 {}
    let code = text.split(' ').nth(1).unwrap_or_default().to_owned();
    let body = text.split_once("\r\n\r\n").map(|(_, body)| body).unwrap_or_default();
    let review: Value = serde_json::from_str(body).map_err(|_| code.clone())?;
    let user = &review["status"]["userInfo"];
    user["username"].as_str().map(|name| format!("{name} {}", user["groups"])).ok_or(code)
}

/// Waits for this answer.
fn until(port: u16, token: &str, wanted: Result<&str, &str>) {
    let check = || {
        let found = who(port, token);
        ensure!(found.as_deref().map_err(String::as_str) == wanted, "{found:?} instead of {wanted:?}");
        Ok(())
    };
    Wait::polling().within(PATIENCE).until_blocking(check).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn people_of_another_issuer_are_let_in() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("authentication.yaml");
    std::fs::write(directory.path().join(CONFIG), "authentication-config: authentication.yaml\n").unwrap();
    let issuer = Issuer::start();
    issuer.configure(&file, &[""], "oidc:");
    let mut server = Server::start(directory.path(), &directory.path().join("data"));
    server.client(directory.path()).await;
    let port = server.port;
    let groups = "[\"dev\",\"system:authenticated\"]";

    let first = issuer.token("jane");
    until(port, &first, Ok(&format!("oidc:jane {groups}")));
    assert_eq!(who(port, &format!("{}A", issuer.token("eve"))), Err("401".to_owned()));

    issuer.configure(&file, &[""], "new:");
    until(port, &first, Ok(&format!("new:jane {groups}")));
    std::fs::write(&file, "jwt: [").unwrap();
    issuer.exchange_key();
    until(port, &issuer.token("joe"), Ok(&format!("new:joe {groups}")));
    assert_eq!(who(port, &first), Err("401".to_owned()), "its key is gone");
}

#[tokio::test(flavor = "multi_thread")]
async fn issuers_that_redirect_in_circles_or_send_too_much_are_named() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join(CONFIG), "authentication-config: authentication.yaml\n").unwrap();
    Issuer::start().configure(&directory.path().join("authentication.yaml"), &["/away", "/large"], "");
    let mut server = Server::start(directory.path(), &directory.path().join("data"));
    server.client(directory.path()).await;
    for wanted in ["stopped after 10 redirects", "/large/.well-known/openid-configuration\\\": length limit"] {
        let is_logged = || {
            let log = std::fs::read_to_string(directory.path().join("log"))?;
            ensure!(log.contains(wanted), "{log}");
            Ok(())
        };
        Wait::polling().within(PATIENCE).until_blocking(is_logged).unwrap();
    }
}
