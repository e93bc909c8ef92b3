//! Lets large requests take turns when the process is near the limit of its memory. Small ones, such as those for Leases and
//! the status of nodes, never wait here.

use std::sync::Arc;

use apimachinery::ApiResult;
use http_body_util::BodyExt as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::http::body::ResponseBody;
use crate::http::limits;
use crate::http::query::QueryParameters;
use crate::http::respond::Response;

/// Memory is short if less than this would remain.
const RESERVE: usize = 32 << 20;
/// A smaller list costs no more than other requests.
const LARGE_LIST: usize = 1 << 20;
/// The buffers of one reader of a large list.
const READER: usize = 4 << 20;
/// More than one, so that a stalled reader does not stop the others.
const LIST_TURNS: usize = 4;

/// The memory of this process.
pub trait ProcessMemory: Send + Sync {
    /// How many more bytes it can take before its cgroup or the machine has none left.
    fn room(&self) -> usize;
    /// Empties caches, and returns freed memory to the kernel.
    fn give_back(&self);
}

pub struct MemoryGate {
    memory: Arc<dyn ProcessMemory>,
    lists: Arc<Semaphore>,
}

impl MemoryGate {
    pub fn new(memory: Arc<dyn ProcessMemory>) -> Self {
        Self { memory, lists: Arc::new(Semaphore::new(LIST_TURNS)) }
    }

    /// Gives memory back if there is no room for so many bytes. Returns whether there is room then.
    pub fn make_room(&self, bytes: usize) -> bool {
        let has_room = || self.memory.room() >= bytes + RESERVE;
        if has_room() {
            return true;
        }

        self.memory.give_back();
        has_room()
    }

    /// Waits until a list of `size` stored bytes may be sent.
    pub async fn turn_for_list(&self, size: usize, query: &QueryParameters<'_>) -> ApiResult<ListTurn> {
        if size < LARGE_LIST || self.make_room(READER) {
            return Ok(ListTurn::default());
        }

        let patience = limits::patience(limits::deadline(query).ok());
        match tokio::time::timeout(patience, self.lists.clone().acquire_owned()).await {
            Ok(Ok(turn)) => Ok(ListTurn(Some(turn))),
            _ => Err(limits::too_many()),
        }
    }
}

/// Empty while there is enough memory.
#[derive(Default)]
pub struct ListTurn(Option<OwnedSemaphorePermit>);

impl ListTurn {
    /// Keeps the turn until the response is sent.
    pub fn held_by(self, response: Response) -> Response {
        let Some(turn) = self.0.filter(|_| response.body().as_full().is_none()) else { return response };
        response.map(|body| {
            ResponseBody::foreign(body.map_frame(move |frame| {
                let _held = &turn;
                frame
            }))
        })
    }
}
