//! Watches: the current objects on request, then every change in order, filtered by the selectors.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use apimachinery::ApiResult;
use apimachinery::watch::EventType;
use component_base::clock::until_beat;
use futures::Stream;
use futures::future::BoxFuture;
use model::Resource;
use storage::{EventKind, ListOptions, ListRevision, Storage, StorageError, StoredObject, WatchEnd};
use tokio::time::{Instant, Interval, MissedTickBehavior};

use crate::errors::{from_storage, parse_revision, too_old};
use crate::list::{MATCH, MATCH_WITH_CONTINUE, OptionErrors};
use crate::{Registry, ResourceVersionMatch, SelectionPredicate, forms, keys};

/// The interval of bookmarks.
const BOOKMARK_INTERVAL: Duration = Duration::from_secs(60);
/// Watches that began within this time send their bookmarks together.
const BEAT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default)]
pub struct WatchQuery {
    pub selection: SelectionPredicate,
    pub resource_version: String,
    pub version_match: ResourceVersionMatch,
    pub allow_bookmarks: bool,
    pub send_initial_events: Option<bool>,
    /// Whether the request has `continue`, which only lists accept.
    pub continues: bool,
}

/// An event for a watcher.
#[derive(Clone, Debug)]
pub enum WatchEvent {
    /// An added, modified or deleted object, in the storage version.
    Change { kind: EventType, object: StoredObject },
    /// All changes up to `revision` have been sent. `initial_end` marks the end of the initial events.
    Bookmark { revision: u64, initial_end: bool },
}

/// A running watch. An error is always the last item; the stream also ends at shutdown.
pub struct Watch {
    resource: Arc<Resource>,
    /// Completes when the definition of a custom kind changes: watchers must start again. `None` for built-in kinds.
    outdated: Option<BoxFuture<'static, ()>>,
    selection: SelectionPredicate,
    initial: VecDeque<StoredObject>,
    /// The revision of the bookmark that ends the initial events.
    initial_end: Option<u64>,
    bookmarks: Option<Interval>,
    told: u64,
    inner: storage::Watch,
    storage: Storage,
    ended: bool,
}

impl WatchQuery {
    pub(crate) fn check(&self) -> ApiResult<()> {
        let mut errors = OptionErrors::new();
        let given = self.version_match != ResourceVersionMatch::Unset;
        let other = self.version_match != ResourceVersionMatch::NotOlderThan;
        errors.forbid(
            self.send_initial_events.is_some() && other,
            MATCH,
            "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan",
        );
        if given {
            errors.forbid(
                self.send_initial_events.is_none(),
                MATCH,
                "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided",
            );
            errors.unsupported(&self.version_match, &["NotOlderThan"]);
            errors.forbid(self.continues, MATCH, MATCH_WITH_CONTINUE);
        }
        errors.finish()
    }

    /// Returns true if the watch starts with the current objects. That is the default without a revision.
    fn wants_initial(&self, revision: Option<u64>) -> bool {
        self.send_initial_events.unwrap_or(matches!(revision, None | Some(0)))
    }
}

impl Registry {
    /// Watches one namespace, or all with `None`.
    pub fn watch(&self, resource: &Arc<Resource>, namespace: Option<&str>, query: WatchQuery) -> ApiResult<Watch> {
        query.check()?;
        let revision = parse_revision(&query.resource_version)?;
        let namespace = namespace.or_else(|| query.selection.single_namespace().filter(|_| resource.namespaced));
        let prefix = match query.selection.single_name() {
            // For a single object, the store does not wake this watch for others.
            Some(name) if namespace.is_some() || !resource.namespaced => {
                keys::object(resource, namespace.unwrap_or(""), name)
            }
            _ => keys::prefix(resource, namespace),
        };
        let wants_initial = query.wants_initial(revision);
        let (initial, from) = if wants_initial {
            self.initial(resource, &prefix, &query, revision)?
        } else {
            (VecDeque::new(), revision.filter(|rv| *rv > 0).unwrap_or_else(|| self.revision()))
        };
        let inner = self.storage.watch_field(&prefix, from, query.selection.single_field(resource)).map_err(
            |error| match error {
                StorageError::Compacted { compacted } => too_old(from, compacted.get()),
                other => from_storage(other),
            },
        )?;
        let wants_end = wants_initial && query.allow_bookmarks;
        let bookmarks = query.allow_bookmarks.then(|| {
            let first = BOOKMARK_INTERVAL - BEAT + until_beat(BEAT);
            let mut ticks = tokio::time::interval_at(Instant::now() + first, BOOKMARK_INTERVAL);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            ticks
        });
        Ok(Watch {
            resource: resource.clone(),
            outdated: resource.form.is_some().then(|| self.outdated(resource)),
            selection: query.selection,
            initial,
            initial_end: wants_end.then_some(from),
            bookmarks,
            told: from,
            inner,
            storage: self.storage.clone(),
            ended: false,
        })
    }

    /// Completes when the resource is removed or replaced.
    fn outdated(&self, resource: &Arc<Resource>) -> BoxFuture<'static, ()> {
        let resource = resource.clone();
        let catalogue = self.catalogue.clone();
        let mut changed = self.changed.subscribe();
        Box::pin(async move {
            let is_served = || {
                let served = catalogue.load();
                served.resource(resource.group, resource.plural).is_some_and(|served| Arc::ptr_eq(served, &resource))
            };
            while is_served() && changed.changed().await.is_ok() {}
        })
    }

    fn initial(
        &self,
        resource: &Resource,
        prefix: &str,
        query: &WatchQuery,
        revision: Option<u64>,
    ) -> ApiResult<(VecDeque<StoredObject>, u64)> {
        let at = revision.filter(|rv| *rv > 0).map_or(ListRevision::Newest, ListRevision::NotOlderThan);
        // The prefix of one object may match other names too, so the selection is applied as well.
        let page = self.storage.list(prefix, &ListOptions { at, ..ListOptions::default() }).map_err(from_storage)?;
        let items = page.items.into_iter().filter(|object| query.selection.matches(resource, object));
        Ok((items.collect(), page.revision.get()))
    }
}

impl Watch {
    /// Converts an event of the store for this watcher; `None` if the selectors do not match.
    fn translate(&self, event: storage::WatchEvent) -> Option<WatchEvent> {
        let everything = self.selection.is_everything();
        let matches = |object: &StoredObject| everything || self.selection.matches(&self.resource, object);
        let had = event.previous.as_ref().is_some_and(matches);
        let kind = match event.kind {
            EventKind::Created => matches(&event.object).then_some(EventType::Added),
            EventKind::Deleted => (had || matches(&event.object)).then_some(EventType::Deleted),
            EventKind::Updated => match (had, matches(&event.object)) {
                (true, true) => Some(EventType::Modified),
                (false, true) => Some(EventType::Added),
                (true, false) => {
                    // The last state that matched, with the revision of the change after which it no longer does.
                    let object = event.previous.as_ref()?.restamped(event.revision);
                    return Some(WatchEvent::Change { kind: EventType::Deleted, object });
                }
                (false, false) => None,
            },
        }?;
        Some(WatchEvent::Change { kind, object: event.object })
    }

    /// The event, with its object in the current form.
    fn current(&self, event: WatchEvent) -> ApiResult<WatchEvent> {
        match event {
            WatchEvent::Change { kind, object } => {
                forms::current(&self.resource, object).map(|object| WatchEvent::Change { kind, object })
            }
            other => Ok(other),
        }
    }

    fn last_word(&self, end: WatchEnd) -> Option<ApiResult<WatchEvent>> {
        match end {
            WatchEnd::Lagged => Some(Err(too_old(self.told, self.storage.compacted().get()))),
            // The server is shutting down: clients reconnect to another one.
            _ => None,
        }
    }

    /// The bookmark to send when a watch ends, if the client wants bookmarks and has not seen this revision.
    pub fn closing_bookmark(&mut self) -> Option<WatchEvent> {
        let sent = self.initial.is_empty() && self.initial_end.is_none() && !self.ended;
        let revision = self.inner.progress()?.get();
        if self.bookmarks.is_none() || !sent || revision <= self.told {
            return None;
        }
        self.told = revision;
        Some(WatchEvent::Bookmark { revision, initial_end: false })
    }

    fn poll_bookmark(&mut self, context: &mut Context<'_>) -> Poll<WatchEvent> {
        let Some(ticks) = &mut self.bookmarks else { return Poll::Pending };
        loop {
            ready!(ticks.poll_tick(context));
            let progress = self.inner.progress();
            if let Some(revision) = progress.map(|progress| progress.get()).filter(|revision| *revision > self.told) {
                self.told = revision;
                return Poll::Ready(WatchEvent::Bookmark { revision, initial_end: false });
            }
        }
    }
}

impl Stream for Watch {
    type Item = ApiResult<WatchEvent>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if this.ended {
            return Poll::Ready(None);
        }
        if this.outdated.as_mut().is_some_and(|outdated| outdated.as_mut().poll(context).is_ready()) {
            this.ended = true;
            return Poll::Ready(None);
        }
        if let Some(object) = this.initial.pop_front() {
            return Poll::Ready(Some(this.current(WatchEvent::Change { kind: EventType::Added, object })));
        }
        if let Some(revision) = this.initial_end.take() {
            return Poll::Ready(Some(Ok(WatchEvent::Bookmark { revision, initial_end: true })));
        }
        while let Poll::Ready(item) = Pin::new(&mut this.inner).poll_next(context) {
            match item {
                Some(Ok(event)) => {
                    let revision = event.revision.get();
                    if let Some(event) = this.translate(event) {
                        this.told = revision;
                        return Poll::Ready(Some(this.current(event)));
                    }
                }
                Some(Err(end)) => {
                    this.ended = true;
                    return Poll::Ready(this.last_word(end));
                }
                None => {
                    this.ended = true;
                    return Poll::Ready(None);
                }
            }
        }
        this.poll_bookmark(context).map(|event| Some(Ok(event)))
    }
}
