//! Why a run cannot go on.

#[derive(Debug, thiserror::Error)]
pub enum KernelError {
    #[error("a thread has left the simulation: {0}")]
    Escape(String),
    #[error("machine {0} is busy without ever waiting")]
    Spin(u8),
    #[error("the first process sent a wrong order: {0}")]
    Order(#[from] serde_json::Error),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    System(#[from] rustix::io::Errno),
}

pub(crate) type Result<T> = std::result::Result<T, KernelError>;
