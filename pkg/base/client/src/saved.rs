//! A copy of an informer's objects on disk, from which a node serves traffic while no API server answers.
//!
//! The copy has the server's JSON, or the fields of it that [`SavedForm`] keeps, so that any version can read it into
//! its own types. Memory holds only the changes that are not written yet.

mod journal;

use std::borrow::Cow;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use apimachinery::json;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use component_base::Shutdown;
use component_base::task::spawn_blocking;
use parking_lot::Mutex;
use pki::SecretKeys;
use serde::Deserialize;
use tokio::sync::Notify;

use self::journal::{CacheJournal, Objects};
use crate::cached::{ListWatchSource, SavedForm, percent_encode};
use crate::reflector::{Receiver, UntypedSink};
use crate::repeats::should_log;

/// The changes of this period share a write.
const WRITE_PAUSE: Duration = Duration::from_secs(1);

/// Changes that the file lacks.
#[derive(Default)]
struct UnwrittenChanges {
    /// Whether `objects` is the whole collection.
    is_whole: bool,
    objects: Objects,
}

impl UnwrittenChanges {
    fn add(&mut self, later: Self) {
        if later.is_whole {
            *self = later;
        } else {
            self.objects.extend(later.objects);
        }
    }
}

/// The copy of one collection.
pub(crate) struct SavedCopy {
    path: PathBuf,
    journal: Mutex<CacheJournal>,
    keys: SecretKeys,
    /// The key of all objects in the file, once that is known.
    written_with: Mutex<Option<String>>,
    unwritten: Mutex<UnwrittenChanges>,
    changed: Notify,
}

impl SavedCopy {
    pub fn new(directory: &Path, source: &ListWatchSource, keys: SecretKeys) -> Arc<Self> {
        let resource = source.path.rsplit('/').next().unwrap_or_default();
        let hash = pki::fingerprint(format!("{} {}", source.uri(&[]), source.accept).as_bytes());
        let path = directory.join(format!("{resource}-{hash:.16}"));
        let journal = Mutex::new(CacheJournal::new(path.clone()));
        Arc::new(Self {
            path,
            journal,
            keys,
            written_with: Mutex::default(),
            unwritten: Mutex::default(),
            changed: Notify::new(),
        })
    }

    /// Returns a receiver that notes everything for the file, and passes it on to `next`.
    pub fn record(self: &Arc<Self>, next: Receiver, form: Option<SavedForm>) -> Receiver {
        Box::new(RecordingSink { copy: self.clone(), next, form, listed: Objects::new(), is_served: true })
    }

    /// Adds the saved objects to a new list of `receiver`. Returns whether that list is complete.
    pub async fn list(&self, receiver: &mut dyn UntypedSink) -> bool {
        let path = self.path.clone();
        let objects = spawn_blocking(move || journal::read(&path)).await.map_err(io::Error::from).flatten();
        let objects = objects.and_then(|all| self.decrypted(all));
        receiver.begin();
        let listed = objects.and_then(|all| Ok(all.values().flatten().try_for_each(|object| receiver.add(object))?));
        if let Err(error) = &listed
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(file = %self.path.display(), %error, "cannot read saved objects; waiting for an API server");
        }
        listed.is_ok()
    }

    /// Writes changes until `stop`, and once more after it.
    pub async fn keep_written(self: Arc<Self>, stop: Shutdown) {
        loop {
            stop.race(self.changed.notified()).await;
            let is_last = stop.is_triggered();
            let copy = self.clone();
            if spawn_blocking(move || copy.write()).await.is_err() || is_last {
                return;
            }
            stop.race(tokio::time::sleep(WRITE_PAUSE)).await;
        }
    }

    /// Writes the changes, or keeps them for the next attempt.
    fn write(&self) {
        let changes = std::mem::take(&mut *self.unwritten.lock());
        let written = match &changes {
            UnwrittenChanges { is_whole: true, objects } => self.replace(objects),
            UnwrittenChanges { objects, .. } if objects.is_empty() => Ok(()),
            UnwrittenChanges { objects, .. } => self.append(objects),
        };
        let Err(error) = written else { return };
        if should_log("saving objects") {
            tracing::warn!(file = %self.path.display(), %error, "cannot save objects for a start without servers");
        }
        // Somebody removed the file. Only the next list can bring it back.
        if error.kind() == io::ErrorKind::NotFound {
            return;
        }
        let mut unwritten = self.unwritten.lock();
        let later = std::mem::replace(&mut *unwritten, changes);
        unwritten.add(later);
        self.changed.notify_one();
    }

    fn replace(&self, objects: &Objects) -> io::Result<()> {
        let active = self.keys.active();
        self.journal.lock().replace(&*self.encrypted(objects)?)?;
        *self.written_with.lock() = active;
        Ok(())
    }

    /// After a change of the key, the whole file is written anew.
    fn append(&self, changes: &Objects) -> io::Result<()> {
        if *self.written_with.lock() == self.keys.active() {
            return self.journal.lock().append(&*self.encrypted(changes)?);
        }
        let mut all = self.decrypted(journal::read(&self.path)?)?;
        all.extend(changes.clone());
        self.replace(&all)
    }

    /// An encrypted object is a JSON string in base64.
    fn encrypted<'a>(&self, objects: &'a Objects) -> io::Result<Cow<'a, Objects>> {
        let mut objects = Cow::Borrowed(objects);
        if self.keys.active().is_some() {
            for (key, object) in objects.to_mut().iter_mut().filter_map(|(key, object)| Some((key, object.as_mut()?))) {
                let text = self.keys.encrypt(key.as_bytes(), &[object.as_bytes()]).map_err(io::Error::other)?;
                *object = format!("\"{}\"", STANDARD.encode(text.unwrap_or_default()));
            }
        }
        Ok(objects)
    }

    fn decrypted(&self, mut objects: Objects) -> io::Result<Objects> {
        for (key, object) in objects.iter_mut().filter_map(|(key, object)| Some((key, object.as_mut()?))) {
            if object.starts_with('"') {
                let text = STANDARD.decode(object.trim_matches('"')).map_err(io::Error::other)?;
                let plain = self.keys.decrypt(key.as_bytes(), &text).map_err(io::Error::other)?;
                *object = String::from_utf8(plain).map_err(io::Error::other)?;
            }
        }
        Ok(objects)
    }

    fn note(&self, is_whole: bool, objects: Objects) {
        self.unwritten.lock().add(UnwrittenChanges { is_whole, objects });
        self.changed.notify_one();
    }
}

struct RecordingSink {
    copy: Arc<SavedCopy>,
    next: Receiver,
    form: Option<SavedForm>,
    listed: Objects,
    is_served: bool,
}

impl RecordingSink {
    fn line(&self, object: &str) -> serde_json::Result<String> {
        self.form.map_or_else(|| Ok(object.replace('\n', " ")), |form| form(object))
    }
}

impl UntypedSink for RecordingSink {
    fn begin(&mut self) {
        self.listed.clear();
        self.next.begin();
    }

    fn add(&mut self, object: &str) -> serde_json::Result<()> {
        self.listed.insert(key(object)?, Some(self.line(object)?));
        self.next.add(object)
    }

    fn finish(&mut self) {
        self.is_served = true;
        self.copy.note(true, std::mem::take(&mut self.listed));
        self.next.finish();
    }

    fn upsert(&mut self, object: &str, revision: &mut String) -> serde_json::Result<()> {
        self.copy.note(false, [(key(object)?, Some(self.line(object)?))].into());
        self.next.upsert(object, revision)
    }

    fn delete(&mut self, object: &str, revision: &mut String) -> serde_json::Result<()> {
        self.copy.note(false, [(key(object)?, None)].into());
        self.next.delete(object, revision)
    }

    fn not_served(&mut self) {
        if std::mem::take(&mut self.is_served) {
            self.copy.note(true, Objects::new());
        }
        self.next.not_served();
    }
}

fn key(object: &str) -> serde_json::Result<String> {
    #[derive(Deserialize)]
    struct NamedObject {
        metadata: ObjectName,
    }
    #[derive(Deserialize)]
    struct ObjectName {
        #[serde(default)]
        namespace: String,
        name: String,
    }
    let ObjectName { namespace, name } = json::from_str::<NamedObject>(object)?.metadata;
    let mut key = String::new();
    percent_encode(&format!("{namespace}/{name}"), &mut key);
    Ok(key)
}
