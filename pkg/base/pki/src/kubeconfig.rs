//! Writes kubeconfig files with embedded certificates.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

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
    /// Writes YAML.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { server, cluster, user, .. } = self;
        let credentials = match &self.auth {
            UserAuth::Certificate(leaf) => json!({
                "client-certificate-data": STANDARD.encode(leaf.cert_pem()),
                "client-key-data": STANDARD.encode(leaf.key.to_client_pem()),
            }),
            UserAuth::Token(token) => json!({"token": token}),
        };
        let endpoint = json!({"server": server, "certificate-authority-data": STANDARD.encode(self.ca_pem)});
        let file = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": cluster, "cluster": endpoint}],
            "contexts": [{"name": cluster, "context": {"cluster": cluster, "user": user}}],
            "current-context": cluster,
            "users": [{"name": user, "user": credentials}],
        });
        let unfolded = serde_saphyr::ser_options! { prefer_block_scalars: false };
        f.write_str(&serde_saphyr::to_string_with_options(&file, unfolded).map_err(|_| std::fmt::Error)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Scripts find the address and the certificates with grep and sed.
    #[test]
    fn a_long_value_stays_on_its_line() {
        let ca_pem = "x".repeat(600);
        let auth = UserAuth::Token("a");
        let text =
            Kubeconfig { server: "https://[::1]:6443", ca_pem: &ca_pem, cluster: "no", user: "u", auth }.to_string();
        assert!(text.contains(&format!(" certificate-authority-data: {}\n", STANDARD.encode(&ca_pem))), "{text}");
        assert!(text.contains("current-context: \"no\"\n"), "{text}");
    }
}
