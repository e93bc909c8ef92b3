//! The tokens that servers and agents join with. Only their hashes are stored, so read access to the store is not
//! enough to join.

use std::sync::Arc;

use apimachinery::UserInfo;

use super::bearer::{TokenAuthenticator, TokenError, VerifiedToken};
use super::bootstrap_token::BootstrapLister;

/// The Secret in `kube-system` that holds the hashes: hex SHA-256 under [`SERVER`] and [`AGENT`].
pub const SECRET: &str = "coracle-join-tokens";
pub const SERVER: &str = "server";
pub const AGENT: &str = "agent";
/// The user of a joining server. Only this user may read the keys of the cluster's CAs.
pub const SERVER_USER: &str = "coracle:server";
/// The group of all tokens that nodes may join with.
pub const NODE_TOKENS: &str = "system:bootstrappers:coracle:default-node-token";
/// The user of an agent that joins with the agent token.
pub const AGENT_USER: &str = "coracle:agent";

/// The form in which a token is stored.
pub fn hash(token: &str) -> String {
    pki::fingerprint(token.as_bytes())
}

/// Authenticates join tokens by their secret part.
pub struct JoinTokens(pub Arc<dyn BootstrapLister>);

impl TokenAuthenticator for JoinTokens {
    fn authenticate_token(&self, token: &str, audiences: &[String]) -> Result<Option<VerifiedToken>, TokenError> {
        let Some(known) = self.0.join_tokens() else { return Ok(None) };
        // The duration of the comparison reveals nothing about a token of which only the hash is compared.
        let given = hash(token);
        let is = |kind: &str| known.get(kind).is_some_and(|hash| *hash == given);
        let name = match () {
            () if is(SERVER) => SERVER_USER,
            () if is(AGENT) => AGENT_USER,
            () => return Ok(None),
        };
        let user = UserInfo::new(name, ["system:bootstrappers", NODE_TOKENS]);
        Ok(Some(VerifiedToken { user: user.into(), audiences: audiences.to_vec() }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authn::bootstrap_token::Data;

    struct Known;

    impl BootstrapLister for Known {
        fn bootstrap_token(&self, _: &str) -> Option<Data> {
            None
        }

        fn join_tokens(&self) -> Option<Data> {
            Some([(SERVER.to_owned(), hash("s")), (AGENT.to_owned(), hash("a"))].into())
        }
    }

    #[test]
    fn each_token_has_its_own_user() {
        let name = |token: &str| {
            let verified = JoinTokens(Arc::new(Known)).authenticate_token(token, &[]).unwrap();
            verified.map(|verified| verified.user.name.clone())
        };
        assert_eq!(name("s").as_deref(), Some(SERVER_USER));
        assert_eq!(name("a").as_deref(), Some(AGENT_USER));
        assert_eq!(name(&hash("s")), None, "the hash is not a token");
        assert_eq!(name(""), None);
    }
}
