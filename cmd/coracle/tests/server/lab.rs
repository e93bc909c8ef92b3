//! A server without control loops in a directory of its own, with shorthands for requests and commands.

use std::path::{Path, PathBuf};

use client::raw;
use serde_json::Value;

use crate::running::{CONFIG, Server, coracle, until};

pub struct LabServer {
    server: Option<Server>,
    pub client: client::Client,
    directory: tempfile::TempDir,
}

impl LabServer {
    pub async fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        write(&directory.path().join(CONFIG), "");
        let mut server = Server::start(directory.path(), &directory.path().join("data"));
        Self { client: server.client(directory.path()).await, server: Some(server), directory }
    }

    pub fn stop(&mut self) {
        self.server = None;
    }

    /// `data` names the data directory.
    pub async fn restart(&mut self, data: &str) {
        self.stop();
        let server = Server::start(self.directory.path(), &self.path(data));
        self.client = self.server.insert(server).client(self.directory.path()).await;
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Returns the output and the warnings of a command, or its errors if it exits with 1.
    pub fn run(&self, line: &str) -> Result<String, String> {
        let mut command = coracle(self.directory.path(), &line.split(' ').collect::<Vec<_>>());
        let output = command.env("CORACLE_KUBECONFIG_OUTPUT", "kubeconfig").output().unwrap();
        match output.status.code() {
            Some(0) => Ok(String::from_utf8([output.stdout, output.stderr].concat()).unwrap()),
            Some(1) => Err(String::from_utf8(output.stderr).unwrap()),
            _ => panic!("{line}: {output:?}"),
        }
    }

    pub async fn send(&self, method: &str, path: &str, body: Value) -> Value {
        raw::send(&self.client, method, path, &body).await.unwrap()
    }

    pub async fn find(&self, path: &str) -> Option<Value> {
        raw::get_object(&self.client, path).await.unwrap()
    }

    /// Waits until the JSON at `path` has this text.
    pub async fn until_shown(&self, path: &str, text: &str) {
        until(text, async || raw::get(&self.client, path).await.is_ok_and(|found| found.contains(text))).await;
    }
}

pub fn write(path: &Path, text: &str) {
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, text).unwrap();
}
