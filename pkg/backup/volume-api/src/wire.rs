//! The frames between a server, a kubelet and a worker: two lengths of four bytes each, a message in JSON, and the
//! contents of a file.

use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::time::Duration;

use apimachinery::json;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use crate::files::{FileRequest, FileResult};
use crate::job::{Job, JobOutcome, KubeletCall, Progress};

/// How often a kubelet shows that a job is alive, and how long a server waits for that.
pub const PING_INTERVAL: Duration = Duration::from_secs(5);
pub const SILENCE_MAX: Duration = Duration::from_secs(60);
/// Packs have 8 MiB. Only the entries of one directory cannot be split; this is enough for a few million.
const PART_BYTES_MAX: usize = 256 << 20;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[allow(clippy::large_enum_variant)] // never stored
pub enum JobMessage {
    Start(Job),
    Ping,
    Progress(Progress),
    File(FileRequest),
    FileReply(FileResult),
    Call(KubeletCall),
    /// The cgroups to freeze, if the call asks for them.
    CallReply(Result<Vec<PathBuf>, String>),
    Done(Result<JobOutcome, String>),
}

impl JobMessage {
    fn contents(&mut self) -> Option<&mut Bytes> {
        match self {
            Self::File(request) => Some(&mut request.contents),
            Self::FileReply(Ok(reply)) => Some(&mut reply.contents),
            _ => None,
        }
    }

    fn encode(mut self) -> io::Result<(Vec<u8>, Bytes)> {
        let contents = self.contents().map(std::mem::take).unwrap_or_default();
        let json = serde_json::to_vec(&self)?;
        let mut head = Vec::with_capacity(8 + json.len());
        for length in [json.len(), contents.len()] {
            head.extend((checked(length)? as u32).to_be_bytes());
        }
        head.extend(json);
        Ok((head, contents))
    }

    fn decode(json_length: usize, both: Vec<u8>) -> io::Result<Self> {
        let mut message: Self = json::from_slice(&both[..json_length])?;
        if let Some(contents) = message.contents() {
            *contents = Bytes::from(both).slice(json_length..);
        }
        Ok(message)
    }

    pub fn write_blocking(self, to: &mut impl Write) -> io::Result<()> {
        let (head, contents) = self.encode()?;
        to.write_all(&head)?;
        to.write_all(&contents)
    }

    pub fn read_blocking(from: &mut impl Read) -> io::Result<Self> {
        let mut lengths = [0; 8];
        from.read_exact(&mut lengths)?;
        let (json_length, mut both) = room_for(lengths)?;
        from.read_exact(&mut both)?;
        Self::decode(json_length, both)
    }

    /// Not safe to cancel.
    pub async fn write(self, to: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let (head, contents) = self.encode()?;
        to.write_all(&head).await?;
        to.write_all(&contents).await?;
        to.flush().await
    }

    /// Not safe to cancel.
    pub async fn read(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let mut lengths = [0; 8];
        from.read_exact(&mut lengths).await?;
        let (json_length, mut both) = room_for(lengths)?;
        from.read_exact(&mut both).await?;
        Self::decode(json_length, both)
    }
}

fn checked(length: usize) -> io::Result<usize> {
    if length > PART_BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, format!("a message of {length} bytes is too large")));
    }
    Ok(length)
}

/// The length of the JSON, and a buffer for it and the contents.
fn room_for(lengths: [u8; 8]) -> io::Result<(usize, Vec<u8>)> {
    let both = u64::from_be_bytes(lengths);
    let json = checked((both >> 32) as usize)?;
    Ok((json, vec![0; json + checked(both as u32 as usize)?]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn contents_travel_beside_the_json() {
        let mut sent = Vec::new();
        JobMessage::FileReply(Ok(Bytes::from("pack").into())).write_blocking(&mut sent).unwrap();
        assert_eq!(sent, b"\0\0\0\x21\0\0\0\x04{\"FileReply\":{\"Ok\":{\"files\":[]}}}pack");
        let received = JobMessage::read(&mut &sent[..]).await.unwrap();
        assert!(matches!(received, JobMessage::FileReply(Ok(reply)) if reply.contents == "pack"));
    }

    #[test]
    fn a_huge_length_gets_no_memory() {
        assert_eq!(JobMessage::read_blocking(&mut &[255; 8][..]).unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}
