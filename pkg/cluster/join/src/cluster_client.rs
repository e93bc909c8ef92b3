//! Requests to a cluster that this machine joins, authenticated by a token.

use std::path::PathBuf;
use std::time::Duration;

use admin_api::paths::{AUTHORITY_PATH, CONFIG_PATH, JOIN_SETTINGS_PATH, SERVERS_PATH, server_path};
use client::balanced::server_address;
use client::{Client, ServerBalancer, ServerList, raw};
use futures::future::BoxFuture;
use pki::{JoinToken, TokenChallenge};
use serde_json::Value;

use crate::error::{Error, ServerProblem, TokenProblem};
use crate::protocol::messages::ReleaseSigns;
use crate::protocol::{ClusterInfo, ClusterInfoResponse, ClusterMismatch, KeysRequest, MemberRequest, SharedKeys};

const USER_AGENT: &str = "coracle-join";
/// How long to wait for a server that is starting, and the pause between attempts.
const STARTING_LIMIT: Duration = Duration::from_secs(60);
const STARTING_PAUSE: Duration = Duration::from_millis(200);
/// How long a single request may take. A server's port is open before it serves, and the server may be waiting for
/// others itself. The slowest request is a change of members.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Anything larger is not a certificate file.
const AUTHORITY_BYTES_MAX: usize = 64 << 10;

pub(crate) fn parse(token: &str) -> Result<JoinToken, Error> {
    JoinToken::parse(token).map_err(|why| Error::Token(TokenProblem::Form(why)))
}

fn address_in(url: &str) -> Result<String, Error> {
    server_address(url).map_err(|why| Error::server(url, ServerProblem::Address(why)))
}

/// A cluster that this machine joins.
#[derive(Clone)]
pub struct ClusterClient {
    servers: ServerList,
    /// That CA at first, and later those of the cluster info.
    roots: pki::Roots,
    /// The certificate of the servers' CA, PEM.
    ca_pem: String,
    url: String,
    /// A machine that has joined needs none.
    token: Option<JoinToken>,
}

impl ClusterClient {
    /// Gets the certificate of the servers' CA from the server at `url` and checks it against the hash in the
    /// token. For a short token, the server has to prove that it knows it. The list of servers is kept in `servers_file`.
    pub fn find<'a>(url: &'a str, token: &'a str, servers_file: Option<PathBuf>) -> BoxFuture<'a, Result<Self, Error>> {
        Box::pin(async move {
            let address = address_in(url)?;
            let token = parse(token)?;
            let servers = ServerList::new(&address, servers_file);
            let tls = pki::tls::unverified_client()?.with_no_client_auth();
            let unverified = ServerBalancer::new(servers.clone(), tls).client(USER_AGENT);
            let answer = retry_while_starting(url, || raw::get(&unverified, AUTHORITY_PATH)).await;
            let ca_pem = answer.map_err(|error| explain_missing_authority(url, &error))?;
            if ca_pem.len() > AUTHORITY_BYTES_MAX || pki::tls::certs_from_pem(ca_pem.as_bytes()).is_err() {
                return Err(Error::server(url, ServerProblem::NotCoracle));
            }
            let found = pki::fingerprint(ca_pem.as_bytes());
            match &token.ca_hash {
                Some(expected) if *expected != found => {
                    let problem =
                        TokenProblem::NotThisServer { url: url.to_owned(), expected: expected.clone(), found };
                    return Err(Error::Token(problem));
                }
                Some(_) => {}
                None => demand_proof(&unverified, url, &token, &ca_pem).await?,
            }
            Ok(Self { servers, roots: roots_of(&ca_pem)?, ca_pem, url: url.to_owned(), token: Some(token) })
        })
    }

    /// Refuses a URL or a token that no cluster could accept. It asks nobody.
    pub fn check_form(url: Option<&str>, token: Option<&str>) -> Result<(), Error> {
        url.map(address_in).transpose()?;
        token.map(parse).transpose().map(drop)
    }

    /// Connects to a cluster that this machine joined earlier, whose CA it knows.
    pub fn known(url: &str, servers_file: Option<PathBuf>, ca_pem: String) -> Result<Self, Error> {
        let address = address_in(url)?;
        Ok(Self {
            servers: ServerList::new(&address, servers_file),
            roots: roots_of(&ca_pem)?,
            ca_pem,
            url: url.to_owned(),
            token: None,
        })
    }

    /// The servers in `servers_file`, trusted only by the hash in `token`. The connections are separate from this client's,
    /// which closes all of its own when it meets an unknown authority.
    pub(crate) async fn vouched_for_by(&self, token: &JoinToken, servers_file: PathBuf) -> Result<Self, Error> {
        Self::find(&self.url, &token.to_string(), Some(servers_file)).await
    }

    /// The same servers and CAs, with a token.
    pub(crate) fn using(&self, token: JoinToken) -> Self {
        Self { token: Some(token), ..self.clone() }
    }

    /// Whether the server proves that the CAs known here were replaced: one of them vouches for its certificate,
    /// but it names another as the one that signs.
    pub async fn has_replaced_authorities(&self) -> bool {
        let certs = |pem: &str| pki::tls::certs_from_pem(pem.as_bytes()).unwrap_or_default();
        let named = certs(&self.current_authority().await.unwrap_or_default());
        named.first().is_some_and(|signer| !certs(&self.roots.to_pem()).contains(signer))
    }

    /// The CA that signs now, according to a trusted server. PEM.
    pub(crate) async fn current_authority(&self) -> Result<String, Error> {
        let anonymous = self.connect(None)?.client(USER_AGENT);
        let answer = retry_while_starting(&self.url, || raw::get(&anonymous, AUTHORITY_PATH)).await;
        answer.map_err(|error| explain_missing_authority(&self.url, &error))
    }

    /// Trusts the servers' CAs in `info` from now on.
    pub(crate) fn follow(&self, info: &ClusterInfo) -> Result<(), Error> {
        if !info.server_ca.is_empty() {
            self.roots.replace(pki::tls::certs_from_pem(info.server_ca.as_bytes())?, "")?;
        }
        Ok(())
    }

    /// The cluster's servers.
    pub fn servers(&self) -> &ServerList {
        &self.servers
    }

    /// The certificate of the servers' CA, PEM.
    pub fn ca_pem(&self) -> &str {
        &self.ca_pem
    }

    /// Connections to the cluster's servers that present `identity`, if there is one.
    pub fn connect(&self, identity: Option<&pki::TlsIdentity>) -> Result<ServerBalancer, Error> {
        Ok(ServerBalancer::new(self.servers.clone(), pki::tls::client_config(self.roots(), identity)?))
    }

    /// The CAs of servers and kubelets.
    pub fn roots(&self) -> pki::Roots {
        self.roots.clone()
    }

    /// A client that authenticates with the token.
    pub fn with_token(&self) -> Result<Client, Error> {
        let token = self.token.as_ref().ok_or(Error::TokenNeeded)?;
        let client = self.connect(None)?.client_with_token(USER_AGENT, &token.secret);
        client.ok_or(Error::Token(TokenProblem::Characters))
    }

    /// Reads what the server says about the cluster. Fails if its release is too old.
    pub async fn cluster_info(&self) -> Result<ClusterInfoResponse, Error> {
        self.cluster_info_as(None).await
    }

    /// The same with a node's certificate, if there is one, instead of the token.
    pub(crate) async fn cluster_info_as(&self, node: Option<&pki::TlsIdentity>) -> Result<ClusterInfoResponse, Error> {
        let client = match node {
            Some(identity) => self.connect(Some(identity))?.client(USER_AGENT),
            None => self.with_token()?,
        };
        let answer = retry_while_starting(&self.url, || raw::get(&client, CONFIG_PATH)).await;
        let text = answer.map_err(|error| self.explain(&error))?;

        let unreadable = |cause| Error::Response { path: CONFIG_PATH, cause };
        let signs: ReleaseSigns = apimachinery::json::from_str(&text).map_err(unreadable)?;
        signs.check(format!("a server of {}", JoinToken::hide_in(&self.url))).map_err(ClusterMismatch::from)?;
        apimachinery::json::from_str(&text).map_err(unreadable)
    }

    /// Sends a request of a joining server. A release that is too old would grant it, so this side looks first.
    async fn request_as_server(&self, path: &str, body: Value) -> Result<Value, Error> {
        self.cluster_info().await?;
        self.send("POST", path, body).await
    }

    /// Gets the settings that all servers of the cluster share.
    pub async fn request_settings(&self) -> Result<Value, Error> {
        self.request_as_server(JOIN_SETTINGS_PATH, Value::Object(serde_json::Map::new())).await
    }

    /// Gets the keys that all servers of the cluster share.
    pub async fn request_keys(&self, request: &KeysRequest) -> Result<SharedKeys, Error> {
        let response = self.request_as_server(SERVERS_PATH, serde_json::to_value(request)?).await?;
        apimachinery::json::from_value(&response).map_err(|cause| Error::Response { path: SERVERS_PATH, cause })
    }

    /// Asks the cluster to make the server `name` a member.
    pub async fn request_membership(&self, name: &str, request: &MemberRequest) -> Result<(), Error> {
        self.send("POST", &server_path(name), serde_json::to_value(request)?).await.map(drop)
    }

    /// Fails unless the token lets in a server. The cluster checks the token before it refuses the empty request.
    pub async fn check_server_token(&self) -> Result<(), Error> {
        match self.send("POST", SERVERS_PATH, Value::Object(serde_json::Map::new())).await {
            Err(Error::Server { problem: ServerProblem::Refusal(_), .. }) => Ok(()),
            answer => answer.map(drop),
        }
    }

    /// Whether the cluster at `url` can take a server with this token now. Fails if waiting would not help.
    pub fn is_open_to_server<'a>(url: &'a str, token: &'a str) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let asking = async {
                let cluster = Self::find(url, token, None).await?;
                cluster.check_server_token().await?;
                let client = cluster.with_token()?;
                let ready = retry_while_starting(url, || raw::get(&client, "/readyz")).await;
                ready.map_err(|error| cluster.explain(&error))
            };
            match asking.await {
                Err(Error::Server {
                    problem: problem @ (ServerProblem::Unreachable(_) | ServerProblem::Refusal(_)),
                    ..
                }) => {
                    if client::should_log(("cluster to join", std::mem::discriminant(&problem))) {
                        let advice = match problem {
                            ServerProblem::Unreachable(_) => {
                                "waiting for the cluster; only if this is the first server of a new one, start it once \
                                 with --cluster-init"
                            }
                            _ => {
                                "waiting until the cluster has a quorum and can take this server; if this lasts, \
                                 `coracle status` on a running server names the remedy"
                            }
                        };
                        tracing::warn!(url, %problem, "{advice}");
                    }
                    Ok(false)
                }
                answer => answer.map(|_| true),
            }
        })
    }

    async fn send(&self, method: &str, path: &str, body: Value) -> Result<Value, Error> {
        let client = self.with_token()?;
        let answer = retry_while_starting(&self.url, || raw::send(&client, method, path, &body)).await;
        answer.map_err(|error| self.explain(&error))
    }

    /// Describes a failed request to this cluster.
    pub fn explain(&self, error: &kube::Error) -> Error {
        explain(&self.url, error)
    }
}

/// Fails unless a server with the CA `ca_pem` knows the token. The token itself stays here.
async fn demand_proof(unverified: &Client, url: &str, token: &JoinToken, ca_pem: &str) -> Result<(), Error> {
    let challenge = TokenChallenge::new(&token.secret, ca_pem)?;
    let ask = async || {
        let request = http::Request::get(AUTHORITY_PATH).header(TokenChallenge::HEADER, challenge.to_string());
        client::request::<()>(unverified, request.body(Vec::new()).map_err(kube::Error::HttpError)?).text().await
    };
    match retry_while_starting(url, ask).await {
        Ok(answer) if challenge.is_answered_by(&answer, &token.secret, ca_pem) => Ok(()),
        Ok(_) => Err(Error::Token(TokenProblem::Unproven(url.to_owned()))),
        Err(error) => Err(explain(url, &error)),
    }
}

fn roots_of(pem: &str) -> Result<pki::Roots, Error> {
    Ok(pki::Roots::new(pki::tls::certs_from_pem(pem.as_bytes())?)?)
}

/// Repeats a request while the server says that it is starting, within a limit.
async fn retry_while_starting<T, Response>(url: &str, request: impl Fn() -> Response) -> Result<T, kube::Error>
where
    Response: Future<Output = Result<T, kube::Error>>,
{
    let deadline = tokio::time::Instant::now() + STARTING_LIMIT;
    let mut logged = false;
    loop {
        let answer = tokio::time::timeout(REQUEST_TIMEOUT, request()).await;
        match answer.unwrap_or_else(|_| Err(kube::Error::Service("no answer in time".into()))) {
            Err(error) if is_starting(&error) && tokio::time::Instant::now() < deadline => {
                if !std::mem::replace(&mut logged, true) {
                    tracing::info!(server = url, "waiting for the server to start");
                }
                tokio::time::sleep(STARTING_PAUSE).await;
            }
            answer => return answer,
        }
    }
}

/// A server that is starting says when to retry; one that cannot do what was asked does not.
fn is_starting(error: &kube::Error) -> bool {
    let kube::Error::Api(status) = error else { return false };
    status.code == 503 && status.details.as_ref().is_some_and(|details| details.retry_after_seconds > 0)
}

/// Describes why the certificate of the servers' CA could not be read. That request has no token.
fn explain_missing_authority(url: &str, error: &kube::Error) -> Error {
    match error {
        kube::Error::Api(status) if status.code != 503 => Error::server(url, ServerProblem::NotCoracle),
        error => explain(url, error),
    }
}

fn explain(url: &str, error: &kube::Error) -> Error {
    // TLS errors show their reason only in the Debug form.
    let reasons = format!("{error:?}");
    let problem = match error {
        kube::Error::Api(status) => match status.code {
            401 => return Error::Token(TokenProblem::Unknown(url.to_owned())),
            403 => return Error::Token(TokenProblem::ForAgents),
            404 => ServerProblem::NotCoracle,
            _ => ServerProblem::Refusal(status.message.clone()),
        },
        _ if reasons.contains("NotValidYet") || reasons.contains("Expired") => ServerProblem::Clock,
        _ if reasons.contains("InvalidCertificate") => ServerProblem::Certificate,
        _ => ServerProblem::Unreachable(raw::root_cause(error).to_string()),
    };
    Error::server(url, problem)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use kube::core::Status;
    use kube::core::response::StatusDetails;

    use super::*;

    fn refusal(code: u16, retry_after_seconds: u32) -> kube::Error {
        let details = StatusDetails {
            name: String::new(),
            group: String::new(),
            kind: String::new(),
            uid: String::new(),
            causes: Vec::new(),
            retry_after_seconds,
        };
        let status = Status { code, details: Some(details), message: "why".to_owned(), ..Status::default() };
        kube::Error::Api(Box::new(status))
    }

    /// Asks a server that refuses the first `refusals` requests. Returns the number of requests and the outcome.
    async fn asked(refusals: usize, code: u16, retry_after: u32) -> (usize, Result<(), u16>) {
        let count = Cell::new(0);
        let answer = retry_while_starting("https://s:6443", || {
            count.set(count.get() + 1);
            let refused = count.get() <= refusals;
            async move { if refused { Err(refusal(code, retry_after)) } else { Ok(()) } }
        });
        let answer = answer.await.map_err(|error| match error {
            kube::Error::Api(status) => status.code,
            _ => 0,
        });
        (count.get(), answer)
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_starting_server_is_asked_again() {
        assert_eq!(asked(3, 503, 1).await, (4, Ok(())));
        for (code, retry_after) in [(503, 0), (403, 0), (429, 1)] {
            assert_eq!(asked(1, code, retry_after).await, (1, Err(code)), "{code}");
        }
        let (times, outcome) = asked(usize::MAX, 503, 1).await;
        let most = (STARTING_LIMIT.as_millis() / STARTING_PAUSE.as_millis()) as usize + 1;
        assert!(outcome == Err(503) && (most / 2..=most).contains(&times), "{times} {outcome:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_server_is_given_up() {
        let silence = retry_while_starting("https://s:6443", std::future::pending::<Result<(), kube::Error>>);
        let error = tokio::time::timeout(2 * REQUEST_TIMEOUT, silence).await.expect("it ends").expect_err("no answer");
        let said = explain("https://s:6443", &error).to_string();
        assert!(said.contains("no server answers") && said.contains("no answer in time"), "{said}");
    }

    #[test]
    fn errors_name_the_flag() {
        let url = "https://s:6443";
        for (code, expected) in [
            (401, "--token: the cluster of --server https://s:6443 does not know it"),
            (403, "--token: it is for agents, not servers"),
            (404, "--server https://s:6443: this is not a Coracle server"),
            (409, "--server https://s:6443: why"),
            (503, "--server https://s:6443: why"),
        ] {
            let said = explain(url, &refusal(code, 0)).to_string();
            assert!(said.starts_with(expected), "{code}: {said}");
        }
        for code in [401, 403, 404] {
            let said = explain_missing_authority(url, &refusal(code, 0)).to_string();
            assert_eq!(said, "--server https://s:6443: this is not a Coracle server", "{code}");
        }
        assert_eq!(explain_missing_authority(url, &refusal(503, 1)).to_string(), "--server https://s:6443: why");
    }
}
