//! A client: `extension get [--authority FILE] [--credentials FILE] [--header 'NAME: VALUE'] URL` prints the response
//! of an HTTPS URL.
//!
//! By default it trusts the CA of the pod's cluster. The credentials file contains a key with its certificates.

use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Uri, header};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

const USAGE: &str = "usage: extension get [--authority FILE] [--credentials FILE] [--header 'NAME: VALUE'] URL";
const CLUSTER: &str = "/var/run/secrets/kubernetes.io/serviceaccount/ca.crt";
/// Maximum size of a response.
const BODY_MAX: usize = 16 << 20;

struct Question<'a> {
    authority: &'a str,
    credentials: Option<&'a str>,
    headers: Vec<(&'a str, &'a str)>,
    url: Uri,
}

fn why(error: impl Display) -> String {
    error.to_string()
}

impl<'a> Question<'a> {
    fn read(arguments: &'a [String]) -> Result<Self, String> {
        let (url, options) = arguments.split_last().ok_or(USAGE)?;
        let url = url.parse().map_err(|error| format!("{url:?}: {error}"))?;
        let mut question = Self { authority: CLUSTER, credentials: None, headers: Vec::new(), url };
        for option in options.chunks(2) {
            match option {
                [name, file] if name == "--authority" => question.authority = file,
                [name, file] if name == "--credentials" => question.credentials = Some(file),
                [name, text] if name == "--header" => question.headers.push(text.split_once(": ").ok_or(USAGE)?),
                _ => return Err(USAGE.to_owned()),
            }
        }
        Ok(question)
    }

    fn tls(&self) -> Result<ClientConfig, String> {
        let certificates = |file: &str| -> Result<Vec<_>, String> {
            let read = CertificateDer::pem_file_iter(file).and_then(Iterator::collect);
            read.map_err(|error| format!("{file}: {error}"))
        };
        let mut authorities = RootCertStore::empty();
        for certificate in certificates(self.authority)? {
            authorities.add(certificate).map_err(why)?;
        }
        let builder = ClientConfig::builder_with_provider(pki::tls::provider());
        let builder = builder.with_safe_default_protocol_versions().map_err(why)?.with_root_certificates(authorities);
        let Some(file) = self.credentials else { return Ok(builder.with_no_client_auth()) };
        let key = PrivateKeyDer::from_pem_file(file).map_err(|error| format!("{file}: {error}"))?;
        builder.with_client_auth_cert(certificates(file)?, key).map_err(why)
    }

    async fn ask(&self) -> Result<String, String> {
        let host = self.url.host().ok_or(USAGE)?.trim_matches(['[', ']']);
        let connection = TcpStream::connect((host, self.url.port_u16().unwrap_or(443))).await;
        let connection = connection.map_err(|error| format!("{host}: {error}"))?;
        let name = ServerName::try_from(host.to_owned()).map_err(why)?;
        let connection = TlsConnector::from(Arc::new(self.tls()?)).connect(name, connection).await.map_err(why)?;
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(connection)).await.map_err(why)?;
        tokio::spawn(connection);
        let path = self.url.path_and_query().map_or("/", |path| path.as_str());
        let mut request =
            Request::get(path).header(header::HOST, self.url.authority().map_or(host, |authority| authority.as_str()));
        for (name, value) in &self.headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Empty::<Bytes>::new()).map_err(why)?;
        let (answer, body) = sender.send_request(request).await.map_err(why)?.into_parts();
        let body = Limited::new(body, BODY_MAX).collect().await.map_err(why)?.to_bytes();
        let text = String::from_utf8_lossy(&body).into_owned();
        if answer.status.is_success() { Ok(text) } else { Err(format!("{}: {text}", answer.status)) }
    }
}

pub async fn run(arguments: &[String]) -> Result<(), String> {
    println!("{}", Question::read(arguments)?.ask().await?);
    Ok(())
}
