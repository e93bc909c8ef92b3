//! Expected results are those of kube-apiserver 1.34 for the same files and tokens, unless a comment says otherwise.

mod files;
mod signing;
mod tokens;
mod users;

use serde_json::{Value, json};

use super::{AuthenticationConfiguration, ValidatedConfig};

/// A configuration with these paths of its first issuer changed, such as `/issuer/url`.
fn changed(changes: &[(&str, Value)]) -> Value {
    let mut tree = json!({
        "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration",
        "jwt": [{
            "issuer": { "url": "https://issuer/a", "audiences": ["k"] },
            "claimMappings": { "username": { "claim": "sub", "prefix": "" } },
        }],
    });
    for (path, value) in changes {
        set(&mut tree["jwt"][0], path, value.clone());
    }
    tree
}

fn set(tree: &mut Value, path: &str, value: Value) {
    let mut at = tree;
    for name in path.trim_start_matches('/').split('/') {
        at = match name.parse::<usize>() {
            Ok(index) => &mut at[index],
            Err(_) => &mut at[name],
        };
    }
    *at = value;
}

fn read(tree: &Value) -> Result<ValidatedConfig, String> {
    let configuration = AuthenticationConfiguration::read(tree.to_string().as_bytes());
    let own = ["https://kubernetes.default.svc".to_owned()];
    configuration.and_then(|configuration| ValidatedConfig::new(configuration, &own)).map_err(|error| error.to_string())
}
