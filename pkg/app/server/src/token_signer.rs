//! Signs the tokens of ServiceAccount Secrets for the controllers. They only know the Kubernetes API, which issues no
//! tokens without an expiry, so they get this function instead of the key.

use std::sync::Arc;

use auth::token::{ObjectRef, TokenIssuer};

pub fn token_signer(issuer: TokenIssuer) -> controller::TokenSigner {
    Arc::new(move |token| {
        let account = ObjectRef::new(token.account, token.account_uid);
        issuer.sign_legacy(token.namespace, &account, token.secret)
    })
}
