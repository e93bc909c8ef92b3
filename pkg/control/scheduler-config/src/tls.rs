//! How the scheduler and an extender identify themselves to each other.

use apimachinery::field::Error;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pki::ServerTrust;
use pki::tls::certs_from_pem;
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{PrivateKeyDer, ServerName};

use super::fields::ConfigFields;

#[derive(Clone, Debug)]
pub struct ExtenderTls {
    pub config: ClientConfig,
    /// The name in the extender's certificate, if it is not that in its URL.
    pub server_name: Option<ServerName<'static>>,
}

impl ExtenderTls {
    /// Reads the field `tlsConfig` of an extender, with the files that it names. `None` after a fault.
    pub fn read(extender: &mut ConfigFields<'_>) -> Option<Self> {
        let path = extender.path("tlsConfig");
        let given =
            extender.object("tlsConfig").map(|mut fields| ExtenderTlsConfig::read(&mut fields)).unwrap_or_default();
        match given.config() {
            Ok(config) => Some(Self { config, server_name: given.server_name }),
            Err(fault) => {
                extender.fault(Error::forbidden(&path, fault));
                None
            }
        }
    }
}

/// The settings in the file. Certificates and keys are PEM texts.
#[derive(Default)]
struct ExtenderTlsConfig {
    is_insecure: bool,
    authorities: Option<Vec<u8>>,
    chain: Option<Vec<u8>>,
    key: Option<Vec<u8>>,
    server_name: Option<ServerName<'static>>,
}

impl ExtenderTlsConfig {
    fn read(fields: &mut ConfigFields<'_>) -> Self {
        let name = fields.text("serverName").filter(|name| !name.is_empty());
        let server_name = name.and_then(|name| ServerName::try_from(name.to_owned()).ok());
        if let Some(name) = name.filter(|_| server_name.is_none()) {
            fields.fault(Error::invalid(&fields.path("serverName"), name, "must be a host name or an IP address"));
        }
        Self {
            is_insecure: fields.flag("insecure").unwrap_or(false),
            authorities: read_pem(fields, "caData", "caFile"),
            chain: read_pem(fields, "certData", "certFile"),
            key: read_pem(fields, "keyData", "keyFile"),
            server_name,
        }
    }

    fn config(&self) -> Result<ClientConfig, String> {
        let trust = match (self.is_insecure, &self.authorities) {
            (true, Some(_)) => {
                return Err("insecure has no effect on trusted certificates; remove one of them".to_owned());
            }
            (true, None) => ServerTrust::Anyone,
            (false, Some(pem)) if pem.is_empty() => return Err("the file of CAs is empty".to_owned()),
            (false, pem) => ServerTrust::Authorities(pem.clone().unwrap_or_default()),
        };
        let builder = trust.client().map_err(|error| error.to_string())?;
        match (&self.chain, &self.key) {
            (None, None) => Ok(builder.with_no_client_auth()),
            (Some(chain), Some(key)) => {
                let chain = certs_from_pem(chain).map_err(|error| error.to_string())?;
                let key = PrivateKeyDer::from_pem_slice(key).map_err(|_| "the client's key is not PEM".to_owned())?;
                builder.with_client_auth_cert(chain, key).map_err(|error| error.to_string())
            }
            _ => Err("a client certificate and its key must be given together".to_owned()),
        }
    }
}

/// Returns the PEM text in a field, or in the file that another field names.
fn read_pem(fields: &mut ConfigFields<'_>, data: &'static str, file: &'static str) -> Option<Vec<u8>> {
    let path = fields.text(file).filter(|path| !path.is_empty());
    if let Some(text) = fields.text(data).filter(|text| !text.is_empty()) {
        let decoded = STANDARD.decode(text);
        if decoded.is_err() {
            fields.fault(Error::forbidden(&fields.path(data), "must be base64"));
        }
        return decoded.ok();
    }
    let path = path?;
    let read = std::fs::read(path);
    if let Err(error) = &read {
        fields.fault(Error::invalid(&fields.path(file), path, error.to_string()));
    }
    read.ok()
}
