//! Writes kubeconfig files with embedded certificates.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::authority::Leaf;

/// The credentials in a kubeconfig.
pub enum UserAuth<'a> {
    Certificate(&'a Leaf),
    Token(&'a str),
}

/// A kubeconfig with one cluster, user and context.
pub struct Kubeconfig<'a> {
    /// Such as `https://127.0.0.1:6443`.
    pub server: &'a str,
    pub ca_pem: &'a str,
    /// The name of the cluster and the context.
    pub cluster: &'a str,
    pub user: &'a str,
    pub auth: UserAuth<'a>,
}

impl std::fmt::Display for Kubeconfig<'_> {
    /// Writes YAML with all strings quoted.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let cluster = quoted(self.cluster);
        let user = quoted(self.user);
        let credentials = match &self.auth {
            UserAuth::Certificate(leaf) => format!(
                "    client-certificate-data: {}\n    client-key-data: {}\n",
                STANDARD.encode(leaf.cert_pem()),
                STANDARD.encode(leaf.key.to_client_pem())
            ),
            UserAuth::Token(token) => format!("    token: {}\n", quoted(token)),
        };
        write!(
            f,
            "apiVersion: v1\nkind: Config\nclusters:\n- name: {cluster}\n  cluster:\n    \
             certificate-authority-data: {ca}\n    server: {server}\ncontexts:\n- name: {cluster}\n  context:\n    \
             cluster: {cluster}\n    user: {user}\ncurrent-context: {cluster}\npreferences: {{}}\nusers:\n- name: {user}\n  user:\n{credentials}",
            ca = STANDARD.encode(self.ca_pem),
            server = quoted(self.server),
        )
    }
}

/// A YAML double-quoted scalar.
fn quoted(text: &str) -> String {
    format!("{text:?}")
}
