//! Notes about a request for its audit event.

/// The audit event of a request, as admission sees it.
pub trait AuditAnnotator: Send + Sync {
    /// Adds an annotation. The first value of a key stays.
    fn annotate(&self, key: String, value: String);

    /// Whether the event may have the contents of objects, such as the patch of a webhook.
    fn has_objects(&self) -> bool;
}
