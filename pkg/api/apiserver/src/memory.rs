//! Lets large requests take turns when the process is near the limit of its memory. Small ones, such as those for Leases and
//! the status of nodes, never wait here.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use apimachinery::ApiResult;
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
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
/// For each team, so that its stalled readers stop no other.
const LIST_TURNS: usize = 2;
/// For all teams together, so that their readers fit into the reserve.
const LIST_TURNS_OF_ALL: usize = RESERVE / READER;
/// Caches that are emptied more often than this cost time and free nothing.
const GIVE_BACK_EVERY: Duration = Duration::from_millis(200);

/// The memory of this process.
pub trait ProcessMemory: Send + Sync {
    /// How many more bytes it can take before its cgroup or the machine has none left.
    fn room(&self) -> usize;
    /// Empties caches, and returns freed memory to the kernel.
    fn give_back(&self);
}

pub struct MemoryGate {
    memory: Arc<dyn ProcessMemory>,
    given_back: Mutex<Option<Instant>>,
    /// By the team that holds them or waits for them.
    list_turns: Mutex<HashMap<String, Weak<Semaphore>>>,
    list_turns_of_all: Arc<Semaphore>,
}

impl MemoryGate {
    pub fn new(memory: Arc<dyn ProcessMemory>) -> Self {
        let list_turns_of_all = Arc::new(Semaphore::new(LIST_TURNS_OF_ALL));
        Self { memory, given_back: Mutex::default(), list_turns: Mutex::default(), list_turns_of_all }
    }

    /// Gives memory back if there is no room for so many bytes. Returns whether there is room then.
    pub fn make_room(&self, bytes: usize) -> bool {
        let has_room = || self.memory.room() >= bytes + RESERVE;
        if has_room() {
            return true;
        }

        let mut given_back = self.given_back.lock();
        if given_back.is_some_and(|at| at.elapsed() < GIVE_BACK_EVERY) {
            return false;
        }
        *given_back = Some(Instant::now());
        drop(given_back);

        self.memory.give_back();
        has_room()
    }

    /// Waits until a list of `size` stored bytes may be sent.
    pub async fn turn_for_list(&self, size: usize, user: &str, query: &QueryParameters<'_>) -> ApiResult<ListTurn> {
        if size < LARGE_LIST || self.make_room(READER) {
            return Ok(ListTurn::default());
        }

        let patience = limits::patience(limits::deadline(query).ok());
        let turn = tokio::time::timeout(patience, self.take_turn(team_of(user))).await;
        turn.ok().flatten().ok_or_else(limits::too_many)
    }

    async fn take_turn(&self, team: &str) -> Option<ListTurn> {
        let of_team = self.turns_of(team).acquire_owned().await.ok()?;
        let of_all = self.list_turns_of_all.clone().acquire_owned().await.ok()?;
        Some(ListTurn(Some([of_team, of_all])))
    }

    fn turns_of(&self, team: &str) -> Arc<Semaphore> {
        let mut all = self.list_turns.lock();
        all.retain(|_, turns| turns.strong_count() > 0);
        let turns = all.get(team).and_then(Weak::upgrade).unwrap_or_else(|| Arc::new(Semaphore::new(LIST_TURNS)));
        all.insert(team.to_owned(), Arc::downgrade(&turns));
        turns
    }
}

/// The ServiceAccounts of a namespace are one team, because its editors can make any number of them.
fn team_of(user: &str) -> &str {
    match user.rsplit_once(':') {
        Some((namespace, _)) if user.starts_with("system:serviceaccount:") => namespace,
        _ => user,
    }
}

/// Empty while there is enough memory.
#[derive(Default)]
pub struct ListTurn(Option<[OwnedSemaphorePermit; 2]>);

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

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    struct Full;

    impl ProcessMemory for Full {
        fn room(&self) -> usize {
            0
        }

        fn give_back(&self) {}
    }

    #[test]
    fn many_teams_together_stay_within_the_reserve() {
        let gate = MemoryGate::new(Arc::new(Full));
        let take = |team: usize| gate.take_turn(&team.to_string()).now_or_never().flatten();
        let mut turns = Vec::from_iter((0..100).filter_map(take));
        assert_eq!(turns.len() * READER, RESERVE);

        turns.pop();
        assert!(take(99).is_some());
    }

    #[test]
    fn the_accounts_of_a_namespace_share_their_turns_and_other_users_do_not() {
        let is_shared = |one, other| team_of(one) == team_of(other);
        assert!(is_shared("system:serviceaccount:shop:a", "system:serviceaccount:shop:b"));
        assert!(!is_shared("system:serviceaccount:shop:a", "system:serviceaccount:blog:a"));
        assert!(!is_shared("system:node:a", "system:node:b"));
    }
}
