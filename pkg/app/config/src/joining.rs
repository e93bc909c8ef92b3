//! Flags of agents and joining servers, and of the commands that manage tokens and servers.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use apimachinery::text::{SettingsError, read_settings};
use clap::{Args, Subcommand};

use crate::output_format::StoreOutputFormat;
use crate::scope::MACHINE;
use crate::{CommonOptions, NodeOptions};

/// First steps, shown below the help of `coracle agent`.
pub const AGENT_HELP: &str = "\
On a server, create a token that is valid for a day:   coracle token create
On the new machine, as root:                           coracle agent --server https://SERVER:6443 --token TOKEN
Then, on a server:                                     coracle kubectl get nodes

Agents get IP ranges, DNS and pod network settings from the servers. Every flag is also a key in
/etc/coracle/config.yaml.";

#[derive(Clone, Debug, Args)]
#[command(after_help = format!("{AGENT_HELP}\n\n{}", crate::k3s::help()))]
pub struct AgentOptions {
    #[command(flatten)]
    pub common: CommonOptions,
    /// URL of any server; the agent learns the addresses of the others from it
    #[arg(long, short = 's', value_name = "URL", env = "CORACLE_URL", help_heading = "Cluster")]
    pub server: String,
    #[command(flatten)]
    pub token: TokenOptions,
    #[command(flatten)]
    pub node: NodeOptions,
    /// IP address for the kubelet API to listen on
    #[arg(long, value_name = "IP", default_value_t = IpAddr::V4(Ipv4Addr::UNSPECIFIED), help_heading = "Node")]
    pub bind_address: IpAddr,
    /// Packaged components to leave out: dns, proxy, network-policy, peer-checks (this node avoids machines that it cannot reach).
    /// The parts of servers are accepted, so that both can share a file
    #[arg(long, value_name = "PART", value_delimiter = ',', value_parser = crate::PARTS, help_heading = "Parts")]
    pub disable: Vec<String>,
}

/// A token from the command line, the environment or a file.
#[derive(Clone, Args)]
#[command(next_help_heading = "Cluster")]
pub struct TokenOptions {
    /// Join token. It goes only to a server that has its CA (K10...), or proves that it knows it
    #[arg(long, short = 't', value_name = "TOKEN", env = "CORACLE_TOKEN", hide_env_values = true)]
    #[arg(add = MACHINE)]
    pub token: Option<String>,
    /// File that contains the join token
    #[arg(long, value_name = "FILE", env = "CORACLE_TOKEN_FILE", conflicts_with = "token", add = MACHINE)]
    pub token_file: Option<PathBuf>,
}

impl std::fmt::Debug for TokenOptions {
    /// Omits the token.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TokenOptions").field("token_file", &self.token_file).finish_non_exhaustive()
    }
}

impl TokenOptions {
    /// Replaces the user's token, if there is another one.
    pub fn prefer(&mut self, token: Option<&str>) {
        if let Some(token) = token {
            *self = Self { token: Some(token.to_owned()), token_file: None };
        }
    }

    /// Returns the token, if there is one.
    pub fn read(&self) -> anyhow::Result<Option<String>> {
        let Some(file) = &self.token_file else { return Ok(self.token.clone()) };
        let flag = || format!("--token-file {}", pki::JoinToken::hide_in(&file.to_string_lossy()));
        read_token(file).map(Some).with_context(flag)
    }
}

/// Flags for clusters with several servers.
#[derive(Clone, Args)]
#[command(next_help_heading = "Cluster")]
pub struct MemberOptions {
    /// Create a new cluster, unless one answers at --vip. Give it once, to the first server. Without it, a server that has
    /// a token, and --vip or --server, waits for its cluster
    #[arg(long, add = MACHINE)]
    pub cluster_init: bool,
    /// URL of a server whose cluster this server joins
    #[arg(long, short = 's', value_name = "URL", env = "CORACLE_URL", add = MACHINE)]
    pub server: Option<String>,
    #[command(flatten)]
    pub token: TokenOptions,
    /// Token that only lets agents join [default: the server token]
    #[arg(long, value_name = "TOKEN", env = "CORACLE_AGENT_TOKEN", hide_env_values = true, add = MACHINE)]
    agent_token: Option<String>,
    /// File that contains that token
    #[arg(long = "agent-token-file", value_name = "FILE", value_parser = parse_token_file, conflicts_with = "agent_token")]
    #[arg(add = MACHINE)]
    agent_token_of_file: Option<String>,
    /// Serve the API from a copy of the store, without a vote: the quorum does not depend on this server.
    #[arg(long, requires = "server", add = MACHINE)]
    pub non_voting: bool,
    /// Port for traffic between servers
    #[arg(long, value_name = "PORT", default_value_t = 2380, add = MACHINE)]
    pub peer_port: u16,
}

impl MemberOptions {
    pub fn agent_token(&self) -> Option<&str> {
        self.agent_token.as_deref().or(self.agent_token_of_file.as_deref())
    }
}

fn read_token(file: &Path) -> Result<String, SettingsError> {
    Ok(read_settings(std::fs::File::open(file)?)?.trim().to_owned())
}

fn parse_token_file(path: &str) -> Result<String, String> {
    let token = read_token(path.as_ref()).map_err(|error| error.to_string())?;
    if token.is_empty() { Err("the file is empty".to_owned()) } else { Ok(token) }
}

impl std::fmt::Debug for MemberOptions {
    /// Omits the tokens.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MemberOptions")
            .field("server", &self.server)
            .field("peer_port", &self.peer_port)
            .finish_non_exhaustive()
    }
}

/// Subcommands of `coracle server`.
#[derive(Clone, Debug, Subcommand)]
pub enum ServerAction {
    /// Remove a server from the cluster
    Remove {
        #[command(flatten)]
        admin: AdminOptions,
        /// Name of the server's node
        name: String,
        /// Do not ask about its local volumes
        #[arg(long, short = 'y')]
        yes: bool,
    },
}

/// How administrative commands connect to the cluster.
#[derive(Clone, Debug, Args)]
pub struct AdminOptions {
    /// Configuration file of the server, used to find its kubeconfig [default: /etc/coracle/config.yaml if it exists]
    #[arg(long, short = 'c', value_name = "FILE", env = "CORACLE_CONFIG_FILE")]
    pub config: Option<PathBuf>,
    /// The administrator's kubeconfig
    #[arg(long, value_name = "FILE", env = "CORACLE_KUBECONFIG_OUTPUT", default_value = "/etc/coracle/coracle.yaml")]
    pub kubeconfig: PathBuf,
}

#[derive(Clone, Debug, Args)]
pub struct TokenArguments {
    #[command(subcommand)]
    pub command: TokenCommand,
}

#[derive(Clone, Debug, Subcommand)]
pub enum TokenCommand {
    /// Create a token for agents and print it
    Create(TokenCreate),
    /// Print a random token for --token or --agent-token
    Generate,
    /// List tokens
    #[command(alias = "ls")]
    List {
        #[command(flatten)]
        admin: AdminOptions,
        /// Output format
        #[arg(long, short = 'o', value_enum, default_value_t, value_name = "FORMAT")]
        output: StoreOutputFormat,
    },
    /// Delete tokens
    Delete {
        #[command(flatten)]
        admin: AdminOptions,
        /// Token IDs (the part before the dot) or full tokens
        #[arg(required = true, value_name = "TOKEN")]
        tokens: Vec<String>,
    },
    /// Replace the server token; run this on a server
    Rotate {
        #[command(flatten)]
        admin: AdminOptions,
        /// Directory for all state
        #[arg(long, short = 'd', value_name = "DIR", env = "CORACLE_DATA_DIR", default_value = "/var/lib/coracle")]
        data_dir: PathBuf,
    },
}

#[derive(Clone, Debug, Args)]
pub struct TokenCreate {
    #[command(flatten)]
    pub admin: AdminOptions,
    /// Lifetime of the token, such as 30m or 24h; 0 for no expiry
    #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = parse_ttl)]
    pub ttl: u64,
    /// Purpose of the token, shown by `coracle token list`
    #[arg(long, value_name = "TEXT", default_value = "")]
    pub description: String,
}

/// Parses a lifetime into seconds.
fn parse_ttl(text: &str) -> Result<u64, String> {
    crate::parsers::parse_duration(text).map(|duration| duration.as_secs())
}
