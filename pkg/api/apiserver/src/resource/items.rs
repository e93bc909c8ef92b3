//! The items of a list in the client's format. Each is decrypted and converted when it is sent, so that a slow reader holds
//! no copy of the list.

use std::collections::VecDeque;
use std::sync::Arc;

use apimachinery::managed::OrderedTree;
use apimachinery::{ApiError, ApiResult};
use bytes::Bytes;
use model::Resource;
use registry::{StoredObject, VersionedResource};
use serde_json::Value;

use super::partial::partial;
use super::table::{self, TableOptions};
use super::{render, untyped};
use crate::http::negotiate::{NegotiatedMedia, Representation, WireFormat};

/// So many bytes are encoded before the response begins. An error in them gets a `Status`; a later one can only break the response off.
const AHEAD: usize = 1 << 20;

pub struct ItemEncoder {
    pub resource: Arc<Resource>,
    pub version: &'static str,
    pub media: NegotiatedMedia,
    /// The options, if the items are rows.
    pub table: Option<TableOptions>,
    /// Unix seconds, for ages.
    pub now: i64,
}

impl ItemEncoder {
    fn found(&self) -> ApiResult<VersionedResource<'_>> {
        let version = self.resource.version(self.version).ok_or_else(ApiError::page_not_found)?;
        Ok(VersionedResource { resource: &self.resource, version })
    }

    /// Whole objects in the stored version keep their `apiVersion` and `kind`: the splicer skips them without a copy.
    fn encode(&self, stored: StoredObject) -> ApiResult<Bytes> {
        let (found, media) = (self.found()?, &self.media);
        let stored = registry::current_form(&self.resource, stored)?;

        if render::is_message(*media) {
            return render::message(found, &stored);
        }
        if render::is_partial_message(found, *media) {
            return render::partial_message(stored.body()).map(trimmed);
        }
        if !render::is_stored_json(found, *media) {
            let tree = self.shaped(found, render::needed_tree(found, stored.body(), *media)?);
            return serialized(&tree, *media).map(trimmed);
        }
        match self.table {
            Some(options) => table::stored_row(found, options, stored.body(), self.now).map(Bytes::from),
            None if media.form == Representation::Whole => Ok(stored.body().clone()),
            None => render::cut(stored.body(), media.version).map(Bytes::from),
        }
    }

    fn shaped(&self, found: VersionedResource<'_>, tree: Value) -> Value {
        match self.table {
            Some(options) => table::row(found, options, &tree, self.now),
            None if self.media.form != Representation::Whole => partial(&tree, self.media.version),
            None if render::is_built_in(found) => untyped::tree(tree),
            None => tree,
        }
    }

    fn length(&self, stored: &StoredObject) -> ApiResult<usize> {
        if !render::is_message(self.media) {
            return Ok(self.encode(stored.clone())?.len());
        }

        let (found, stored) = (self.found()?, registry::current_form(&self.resource, stored.clone())?);
        // Only the stored form of an object has this length, because other forms are new records.
        match stored.encoding_length().filter(|_| found.is_stored_form()) {
            Some(length) => Ok(length),
            None => Ok(render::message(found, &stored)?.len()),
        }
    }
}

/// A slow reader holds the item, so it gets no spare capacity.
fn trimmed(item: Vec<u8>) -> Bytes {
    item.into_boxed_slice().into()
}

fn serialized(item: &Value, media: NegotiatedMedia) -> ApiResult<Vec<u8>> {
    let json = || serde_json::to_vec(&OrderedTree(item)).map_err(ApiError::internal);
    match media.format {
        WireFormat::Json if media.pretty => {
            let text = serde_json::to_string_pretty(&OrderedTree(item)).map_err(ApiError::internal)?;
            Ok(format!("\n{text}").replace('\n', "\n    ").into_bytes())
        }
        WireFormat::Json => json(),
        WireFormat::Yaml => Ok(serde_saphyr::to_string(&vec![item]).map_err(ApiError::internal)?.into_bytes()),
        // Whole objects do not come here, and tables have no such form.
        WireFormat::Protobuf => render::partial_message(&json()?),
    }
}

pub struct ListItems {
    encoder: ItemEncoder,
    ahead: VecDeque<Bytes>,
    rest: std::vec::IntoIter<StoredObject>,
}

impl ListItems {
    pub fn new(encoder: ItemEncoder, objects: Vec<StoredObject>) -> ApiResult<Self> {
        let mut rest = objects.into_iter();
        let mut ahead = VecDeque::with_capacity(rest.len().min(1024));
        let mut size = 0;
        while size < AHEAD
            && let Some(stored) = rest.next()
        {
            let item = encoder.encode(stored)?;
            size += item.len();
            ahead.push_back(item);
        }
        Ok(Self { encoder, ahead, rest })
    }

    /// The size of all items, or of the first megabyte.
    pub fn size_ahead(&self) -> usize {
        self.ahead.iter().map(|item| item.len() + 4).sum()
    }

    /// A protobuf list begins with its length. Items whose length is unknown are encoded for it, and dropped again.
    pub fn lengths(&self) -> ApiResult<Vec<usize>> {
        let rest = self.rest.as_slice().iter().map(|stored| self.encoder.length(stored));
        self.ahead.iter().map(|item| Ok(item.len())).chain(rest).collect()
    }
}

impl Iterator for ListItems {
    type Item = ApiResult<Bytes>;

    fn next(&mut self) -> Option<Self::Item> {
        self.ahead.pop_front().map(Ok).or_else(|| Some(self.encoder.encode(self.rest.next()?)))
    }
}
