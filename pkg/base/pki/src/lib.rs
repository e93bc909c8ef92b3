//! Keys and certificates of a cluster: CAs, certificates, rustls configurations whose certificates can be
//! replaced while they are in use, kubeconfig files and join tokens.
//!
//! It must not know Kubernetes objects or HTTP. Start reading at [`Pki`], the set of files in one directory.
//! [`CertificateAuthority`] issues certificates, [`tls`] uses them, [`renewal`] replaces them before they expire, and
//! [`KeySet`] has the steps that replace the keys which all servers share.
//!
//! Certificates are built by `x509-cert` and signed by `ring`. The better known `rcgen` keeps only the last `O=` of a
//! subject, so a Kubernetes user would lose its groups.

pub mod any_certificate;
mod authority;
mod bundle;
mod csr;
mod directory;
mod error;
mod file;
pub mod inspect;
mod key;
mod key_set;
mod kubeconfig;
mod machine_roots;
pub mod pod;
mod provider;
pub mod renewal;
mod roots;
mod secrets;
mod signed;
mod store;
pub mod tls;
mod token;
mod token_challenge;
mod trust;
mod usage;
mod verify;

pub use authority::{CertificateAuthority, Leaf, Sans, fingerprint};
pub use csr::{CsrError, CsrSubject, SignerName, parse_csr, sans_of};
pub use error::Error;
pub use file::to_pem;
pub use key::{Algorithm, KeyPair, ServiceKeys};
pub use key_set::{CaRole, KeySet};
pub use kubeconfig::{Kubeconfig, UserAuth};
pub use machine_roots::machine_roots_version;
pub use roots::Roots;
pub use rustls::pki_types::CertificateDer;
pub use secrets::{SecretKey, SecretKeys};
pub use store::{Pki, PkiOptions};
pub use tls::TlsIdentity;
pub use token::{JoinToken, join_token, random_bootstrap, random_secret, split_bootstrap};
pub use token_challenge::TokenChallenge;
pub use trust::ServerTrust;
pub use usage::{CertificateProfile, CertificateUsage};
pub use verify::{ClientSubject, ClientVerifier};
