//! The commands for certificates and keys.

use clap::{Args, Subcommand};

use crate::joining::AdminOptions;
use crate::output_format::StoreOutputFormat;

#[derive(Debug, Args)]
pub struct CertificateArguments {
    #[command(subcommand)]
    pub command: CertificateCommand,
}

#[derive(Debug, Subcommand)]
pub enum CertificateCommand {
    /// Show when the certificates of all servers expire; fails if one has less than 30 days left
    Check {
        #[command(flatten)]
        admin: AdminOptions,
        /// Output format
        #[arg(long, short = 'o', value_enum, default_value_t, value_name = "FORMAT")]
        output: StoreOutputFormat,
    },
    /// Give all servers and agents new certificates from the same CAs
    Rotate(AdminOptions),
    /// Replace all CAs and certificates. Afterwards, old kubeconfigs and join tokens no longer work
    RotateCa {
        #[command(flatten)]
        admin: AdminOptions,
        /// Go on without nodes that do not follow; they need a token to join again
        #[arg(long)]
        force: bool,
    },
    /// Refuse every copy of the administrator's kubeconfig, and write a new one on each server
    RevokeAdmin(AdminOptions),
    /// Sign ServiceAccount tokens with a new key; existing tokens stay valid
    RotateServiceAccountKey(AdminOptions),
    /// Refuse the ServiceAccount tokens of all earlier keys. Names the pods and Secrets that may still hold one, and asks at a terminal
    RetireServiceAccountKeys {
        #[command(flatten)]
        admin: AdminOptions,
        /// Do not look for those pods and Secrets
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, Args)]
pub struct SecretsArguments {
    #[command(subcommand)]
    pub command: SecretsCommand,
}

#[derive(Debug, Subcommand)]
pub enum SecretsCommand {
    /// Check that every server has all Secrets only with the current key, and show which nodes keep copies; fails if a
    /// machine may have one in plain text, or a server does not answer
    Status {
        #[command(flatten)]
        admin: AdminOptions,
        /// Also fail if encryption was never turned on
        #[arg(long)]
        require_encryption: bool,
        /// Output format
        #[arg(long, short = 'o', value_enum, default_value_t, value_name = "FORMAT")]
        output: StoreOutputFormat,
    },
    /// Encrypt the Secrets of a cluster that an earlier version has created
    Enable(AdminOptions),
    /// Encrypt all Secrets with a new key
    RotateKeys(AdminOptions),
}
