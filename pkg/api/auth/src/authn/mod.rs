//! Authentication: who is making this request?
//! See <https://kubernetes.io/docs/reference/access-authn-authz/authentication/>.

mod bearer;
pub mod bootstrap_token;
pub mod former_tokens;
pub mod join_token;
mod static_token;
mod x509;

use std::sync::Arc;

use apimachinery::{ApiError, UserInfo};
use http::request::Parts;
use pki::CertificateDer;

pub use bearer::{BearerToken, TokenAuthenticator, TokenError, VerifiedToken, bearer_of};
pub use bootstrap_token::{BootstrapLister, BootstrapTokens};
pub use join_token::JoinTokens;
pub use static_token::StaticTokens;
pub use x509::X509Authenticator;

/// Finds the user for a request's credentials. Returns `Ok(None)` if the request has no credentials of the kind that
/// this authenticator reads, and an error if they are invalid.
pub trait Authenticator: Send + Sync {
    fn authenticate(
        &self,
        request: &Parts,
        peer_certs: &[CertificateDer<'_>],
    ) -> Result<Option<Arc<UserInfo>>, ApiError>;
}

/// The 401 response. It is the same for every cause, because details would help an attacker.
pub fn unauthorized() -> ApiError {
    ApiError::unauthorized("Unauthorized")
}

/// Asks several authenticators in turn. The first that finds a user decides; an error counts only if no other
/// authenticator accepts the request.
pub struct UnionAuthenticator(pub Vec<Arc<dyn Authenticator>>);

impl Authenticator for UnionAuthenticator {
    fn authenticate(
        &self,
        request: &Parts,
        peer_certs: &[CertificateDer<'_>],
    ) -> Result<Option<Arc<UserInfo>>, ApiError> {
        let mut failure = None;
        for authenticator in &self.0 {
            match authenticator.authenticate(request, peer_certs) {
                Ok(None) => {}
                Ok(Some(user)) => return Ok(Some(user)),
                Err(error) => failure = Some(error),
            }
        }
        failure.map_or(Ok(None), Err)
    }
}

/// Wraps a [`UnionAuthenticator`] and turns requests without credentials into `system:anonymous`, everywhere or on some paths only.
/// Invalid credentials never become anonymous, because the union returns an error for them.
pub struct AnonymousAuthenticator<A> {
    inner: A,
    /// Paths that accept requests without credentials; `None` means all. Authorization still decides.
    paths: Option<Vec<String>>,
}

impl<A: Authenticator> AnonymousAuthenticator<A> {
    /// Lets anonymous requests reach authorization on every path, which is upstream's default.
    pub fn everywhere(inner: A) -> Self {
        Self { inner, paths: None }
    }

    /// Answers anonymous requests with 401 except on `paths`.
    pub fn only_on(inner: A, paths: &[&str]) -> Self {
        Self { inner, paths: Some(paths.iter().map(|p| (*p).to_owned()).collect()) }
    }
}

impl<A: Authenticator> Authenticator for AnonymousAuthenticator<A> {
    fn authenticate(
        &self,
        request: &Parts,
        peer_certs: &[CertificateDer<'_>],
    ) -> Result<Option<Arc<UserInfo>>, ApiError> {
        if let Some(user) = self.inner.authenticate(request, peer_certs)? {
            return Ok(Some(user));
        }
        let path = request.uri.path();
        let open = self.paths.as_ref().is_none_or(|paths| paths.iter().any(|p| p == path));
        Ok(open.then(|| Arc::new(UserInfo::anonymous())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Fixed(Result<Option<Arc<UserInfo>>, ApiError>);

    impl Authenticator for Fixed {
        fn authenticate(&self, _: &Parts, _: &[CertificateDer<'_>]) -> Result<Option<Arc<UserInfo>>, ApiError> {
            self.0.clone()
        }
    }

    fn union(answers: Vec<Result<Option<Arc<UserInfo>>, ApiError>>) -> UnionAuthenticator {
        UnionAuthenticator(answers.into_iter().map(|a| Arc::new(Fixed(a)) as Arc<dyn Authenticator>).collect())
    }

    fn request(path: &str) -> Parts {
        http::Request::get(path).body(()).unwrap().into_parts().0
    }

    #[test]
    fn good_credentials_win_and_bad_ones_never_become_anonymous() {
        let bob = || Ok(Some(Arc::new(UserInfo::new("bob", []))));
        let name = |union: UnionAuthenticator| {
            let answer = AnonymousAuthenticator::everywhere(union).authenticate(&request("/api"), &[]);
            answer.map(|user| user.unwrap().name.clone()).map_err(|e| e.code())
        };
        assert_eq!(name(union(vec![Ok(None), bob()])), Ok("bob".to_owned()));
        assert_eq!(name(union(vec![Err(unauthorized()), bob()])), Ok("bob".to_owned()));
        assert_eq!(name(union(vec![Err(unauthorized()), Ok(None)])), Err(401));
        assert_eq!(name(union(vec![Ok(None)])), Ok("system:anonymous".to_owned()));
        let narrow = AnonymousAuthenticator::only_on(union(vec![]), &["/livez"]);
        assert!(narrow.authenticate(&request("/livez"), &[]).unwrap().is_some());
        assert!(narrow.authenticate(&request("/api"), &[]).unwrap().is_none());
    }
}
