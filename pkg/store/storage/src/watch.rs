use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::Stream;
use mvcc::{Event, EventKind, Revision, Watcher};

pub use mvcc::WatchEnd;

use crate::{Encryption, StoredObject};

/// Events fetched from the store at once. Recent ones are shared; older ones are copies from one compressed block.
const BATCH: usize = 64;

/// One change of one object.
#[derive(Clone, Debug)]
pub struct WatchEvent {
    /// The effect on the key.
    pub kind: EventKind,
    /// The object; for a deletion its last version, with the deletion's revision.
    pub object: StoredObject,
    /// The previous version, if any. Comparing both shows whether the object began or ceased to match a selector.
    pub previous: Option<StoredObject>,
    /// The revision of the change.
    pub revision: Revision,
}

/// The changes of a prefix, in order. The stream ends only after an error item.
pub struct Watch {
    watcher: Option<Watcher>,
    encryption: Encryption,
    batch: VecDeque<Arc<Event>>,
    /// Revision of the last change that was returned.
    last: Option<Revision>,
}

impl Watch {
    pub(crate) fn new(watcher: Watcher, encryption: Encryption) -> Self {
        Self { watcher: Some(watcher), encryption, batch: VecDeque::with_capacity(BATCH), last: None }
    }

    /// A revision up to which every change of the prefix was returned, for use in bookmarks. It also grows when other
    /// prefixes change. `None` if the watch fell behind or is over.
    pub fn progress(&self) -> Option<Revision> {
        if self.batch.is_empty() { self.watcher.as_ref()?.progress() } else { self.last }
    }
}

impl Stream for Watch {
    type Item = Result<WatchEvent, WatchEnd>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if this.batch.is_empty() {
            let Some(watcher) = &mut this.watcher else { return Poll::Ready(None) };
            match watcher.poll(context, BATCH, &mut this.batch) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Ok(())) => {}
                Poll::Ready(Err(end)) => {
                    this.watcher = None;
                    return Poll::Ready(Some(Err(end)));
                }
            }
        }
        let Some(event) = this.batch.pop_front() else { return Poll::Pending };
        this.last = Some(event.revision());
        Poll::Ready(Some(Ok(WatchEvent {
            kind: event.kind,
            object: this.encryption.open_shared(event.record.clone()),
            previous: event.previous.clone().map(|record| this.encryption.open_shared(record)),
            revision: event.revision(),
        })))
    }
}
