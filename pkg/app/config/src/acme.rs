//! The flags for the certificates that the gateway fetches.

use clap::Args;

use crate::scope::CLUSTER_GATEWAY;

const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Ingresses and Gateways")]
pub struct AcmeOptions {
    /// Your address, for the CA. With it, you accept the CA's terms, and Ingresses with the annotation
    /// kubernetes.io/tls-acme get certificates
    #[arg(long, value_name = "ADDRESS", value_parser = parse_email, add = CLUSTER_GATEWAY.spreading())]
    pub acme_email: Option<String>,
    /// Directory of the CA that issues these certificates by ACME
    #[arg(long, value_name = "URL", default_value = LETS_ENCRYPT, value_parser = parse_directory)]
    #[arg(add = CLUSTER_GATEWAY.spreading())]
    pub acme_directory: String,
}

fn parse_email(text: &str) -> Result<String, &'static str> {
    let is_part = |part: &str| {
        !part.is_empty() && part.chars().all(|letter| letter.is_ascii_graphic() && !"@,:?<>".contains(letter))
    };
    let is_valid = text.split_once('@').is_some_and(|(user, domain)| is_part(user) && is_part(domain));
    is_valid.then(|| text.to_owned()).ok_or("not an address such as you@example.com")
}

fn parse_directory(text: &str) -> Result<String, &'static str> {
    let is_valid = text.parse::<http::Uri>().is_ok_and(|url| url.scheme_str() == Some("https"));
    is_valid.then(|| text.to_owned()).ok_or("not an HTTPS URL such as https://ca.example/directory")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_address_and_only_https_pass() {
        assert!(parse_email("a.b+c@example.com").is_ok() && parse_directory("https://ca.example:9000/acme").is_ok());
        for text in ["", "true", "@example.com", "a@b,c@d", "mailto:a@b", "A <a@b>"] {
            assert!(parse_email(text).is_err(), "{text}");
        }
        for text in ["", "staging", "http://ca.example/acme", "https://ca.example/a b"] {
            assert!(parse_directory(text).is_err(), "{text}");
        }
    }
}
