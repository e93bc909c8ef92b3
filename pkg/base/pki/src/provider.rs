//! The cryptography of all TLS connections.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};

/// ring, chosen explicitly, so that nothing depends on a process-wide default.
#[expect(deprecated, reason = "ring has no post-quantum key exchange, but aws-lc would be a second library in C")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Makes [`provider`] the default of other libraries in this process.
pub fn install_provider() {
    // Fails only if there is a default already.
    let _ = Arc::unwrap_or_clone(provider()).install_default();
}
