//! Where a machine keeps its things. Only the program can tell, because flags, variables and several files decide.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use component_base::task::spawn_blocking;

use crate::file::Machine;
use crate::ssh::SshLogin;
use crate::{BinaryInfo, Error};

const KEYS: [&str; 5] = ["config", "data-dir", "run-dir", "node-name", "token-file"];
const SERVER_KEYS: [&str; 2] = ["write-kubeconfig", "https-listen-port"];

/// Returns the contents of the given files, and of the files in the given directories. It leaves out those that do not exist.
pub type ReadFiles<'a> = &'a dyn Fn(&[PathBuf]) -> io::Result<Vec<(PathBuf, Vec<u8>)>>;

/// The effective settings of a machine's service.
#[derive(Clone, Debug, Default)]
pub(crate) struct ServiceSettings {
    pub config: String,
    pub data_dir: String,
    pub run_dir: String,
    pub node_name: String,
    pub token_file: String,
    /// These two are empty on an agent.
    pub kubeconfig: String,
    pub api_port: String,
}

impl ServiceSettings {
    /// Asks the machine's program. If it has none, or one without `coracle settings`, our own program reads the machine's files.
    pub async fn of(machine: &Machine, program: BinaryInfo) -> Result<Self, Error> {
        let login = machine.login.clone();
        let answer = login.call("places", &[&KEYS.join(" "), &SERVER_KEYS.join(" ")]).await?;
        let pair = |line: &str| line.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned()));
        let mut values: BTreeMap<String, String> = answer.lines().filter_map(pair).collect();
        if values.is_empty() {
            let runtime = tokio::runtime::Handle::current();
            let reading = spawn_blocking(move || {
                let read = |paths: &[PathBuf]| runtime.block_on(read_files(&login, paths));
                (program.settings)(&read, &[&KEYS[..], &SERVER_KEYS].concat())
            });
            let read = reading.await.unwrap_or_else(|panicked| Err(panicked.to_string()));
            values = read.map_err(|why| machine.login.error(why))?;
        }
        let mut take = |key: &str| values.remove(key).unwrap_or_default();
        Ok(Self {
            config: take("config"),
            data_dir: take("data-dir"),
            run_dir: take("run-dir"),
            node_name: take("node-name"),
            token_file: take("token-file"),
            kubeconfig: take("write-kubeconfig"),
            api_port: take("https-listen-port"),
        })
    }
}

async fn read_files(login: &SshLogin, paths: &[PathBuf]) -> io::Result<Vec<(PathBuf, Vec<u8>)>> {
    let paths: Vec<&str> = paths.iter().filter_map(|path| path.to_str()).collect();
    let answer = login.call("read_files", &paths).await.map_err(io::Error::other)?;
    let file = |line: &str| {
        let (contents, path) = line.split_once(' ')?;
        Some((path.into(), STANDARD.decode(contents).ok()?))
    };
    answer.lines().map(file).collect::<Option<_>>().ok_or_else(|| io::Error::other("its files arrive damaged"))
}
