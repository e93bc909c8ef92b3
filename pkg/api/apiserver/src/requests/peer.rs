//! The client of a connection.

use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use apimachinery::UserInfo;
use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;

use crate::state::MetricsComponent;

/// A certificate is verified again after this time.
const REMEMBERED: Duration = Duration::from_secs(60);

pub struct ConnectionPeer {
    /// `None` for a caller in this process.
    address: Option<IpAddr>,
    /// The owner of the port, unless it is the API's.
    component: Option<MetricsComponent>,
    certificates: Vec<CertificateDer<'static>>,
    user: Mutex<Option<(Arc<UserInfo>, Instant)>>,
}

impl ConnectionPeer {
    /// A caller in this process, which may state its user.
    pub fn in_process() -> Self {
        Self { address: None, component: None, certificates: Vec::new(), user: Mutex::new(None) }
    }

    pub fn network(address: IpAddr, certificates: Vec<CertificateDer<'static>>) -> Self {
        Self { address: Some(address), component: None, certificates, user: Mutex::new(None) }
    }

    pub fn at(self, component: Option<MetricsComponent>) -> Self {
        Self { component, ..self }
    }

    pub fn component(&self) -> Option<MetricsComponent> {
        self.component
    }

    pub fn is_in_process(&self) -> bool {
        self.address.is_none()
    }

    pub fn address(&self) -> IpAddr {
        self.address.unwrap_or(Ipv6Addr::LOCALHOST.into())
    }

    pub fn forget(&self) {
        *self.user.lock() = None;
    }

    pub fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.certificates
    }

    /// The user of the certificate, if it was verified recently.
    pub fn known_user(&self) -> Option<Arc<UserInfo>> {
        let user = self.user.lock();
        user.as_ref().filter(|(_, since)| since.elapsed() < REMEMBERED).map(|(user, _)| user.clone())
    }

    /// Only for users that follow from the connection's certificate alone.
    pub fn remember(&self, user: Arc<UserInfo>) {
        if !self.certificates.is_empty() {
            *self.user.lock() = Some((user, Instant::now()));
        }
    }
}
