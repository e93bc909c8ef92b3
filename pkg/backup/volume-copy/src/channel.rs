//! The worker's socket to its kubelet, which passes files and progress on to the server.

use std::io;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;

use parking_lot::Mutex;
use volume_api::files::{FileError, FileRequest, FileResult};
use volume_api::job::KubeletCall;
use volume_api::wire::JobMessage;

use crate::backend::RepositoryFiles;
use crate::error::{Error, Result};

pub(crate) struct KubeletChannel {
    socket: UnixStream,
    reading: Mutex<()>,
    writing: Mutex<()>,
}

impl KubeletChannel {
    pub fn new(socket: UnixStream) -> Self {
        Self { socket, reading: Mutex::default(), writing: Mutex::default() }
    }

    pub fn send(&self, message: JobMessage) -> io::Result<()> {
        let _turn = self.writing.lock();
        message.write_blocking(&mut &self.socket)
    }

    pub fn receive(&self) -> io::Result<JobMessage> {
        let _turn = self.reading.lock();
        JobMessage::read_blocking(&mut &self.socket)
    }

    /// Replies have no numbers, so only one question is open at a time.
    fn ask(&self, question: JobMessage) -> io::Result<JobMessage> {
        let _turn = self.reading.lock();
        self.send(question)?;
        JobMessage::read_blocking(&mut &self.socket)
    }

    pub fn call(&self, call: KubeletCall) -> Result<Vec<PathBuf>> {
        match self.ask(JobMessage::Call(call)) {
            Ok(JobMessage::CallReply(reply)) => reply.map_err(Error::Kubelet),
            _ => Err(Error::Kubelet("the kubelet does not answer".to_owned())),
        }
    }
}

impl RepositoryFiles for KubeletChannel {
    fn request(&self, request: FileRequest) -> FileResult {
        match self.ask(JobMessage::File(request)) {
            Ok(JobMessage::FileReply(reply)) => reply,
            Ok(_) => Err(FileError::Failed("the server's reply is of the wrong kind".to_owned())),
            Err(error) => Err(FileError::Failed(format!("the connection to the server has failed: {error}"))),
        }
    }
}
