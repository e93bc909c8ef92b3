//! Objects that can be cached, and their URLs.

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use compact_str::CompactString;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};

/// Namespace (empty for cluster-scoped objects) and name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ObjectKey {
    pub namespace: CompactString,
    pub name: CompactString,
}

impl ObjectKey {
    pub fn new(namespace: &str, name: &str) -> Self {
        Self { namespace: namespace.into(), name: name.into() }
    }

    pub fn of<T: Cached>(object: &T) -> Self {
        Self::new(object.namespace(), object.name())
    }
}

/// Shown as `namespace/name`, or just `name` without a namespace.
impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.namespace.is_empty() {
            return f.write_str(&self.name);
        }
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// Turns an object's JSON into one line with fewer fields, from which the cache reads the same.
pub type SavedForm = fn(&str) -> serde_json::Result<String>;

/// An object that an informer can hold.
///
/// All k8s-openapi types are. For kinds with 100,000 objects, write a slim struct with only the fields that the loop
/// reads (others are skipped while parsing), and implement this with [`cached!`](crate::cached!). The struct needs the
/// resourceVersion, by which a relist detects changes.
pub trait Cached: DeserializeOwned + Send + Sync + 'static {
    /// API group, empty for the core group.
    const GROUP: &'static str;
    const VERSION: &'static str;
    /// The resource name in URLs, e.g. `pods`.
    const PLURAL: &'static str;
    /// The media type to request. `application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1` lists metadata only
    /// (see [`METADATA_ONLY`](ListWatchSource::METADATA_ONLY)).
    const ACCEPT: &'static str = "application/json";
    /// Shortens an object's JSON for the copy on disk, which otherwise has all of it.
    const SAVED_FORM: Option<SavedForm> = None;

    /// Empty for cluster-scoped objects.
    fn namespace(&self) -> &str;
    fn name(&self) -> &str;
    fn resource_version(&self) -> &str;
    /// Drops `metadata.managedFields`, which is larger than the rest of many objects. If an object is written back
    /// without it, the server leaves the field owners unchanged.
    fn forget_owners(&mut self) {}

    /// The copy that a cache holds. See [`cached!`](crate::cached!) for views that several components share.
    fn into_shared(self) -> Arc<Self> {
        Arc::new(self)
    }
}

/// An object in a cache, whatever its kind. Caches, reflectors and subscriptions work with this type, so that the program
/// has one copy of them instead of a hundred.
pub(crate) trait ErasedObject: Any + Send + Sync {
    fn key(&self) -> ObjectKey;
    fn object_name(&self) -> &str;
    fn revision(&self) -> &str;
}

impl<T: Cached> ErasedObject for T {
    fn key(&self) -> ObjectKey {
        ObjectKey::of(self)
    }

    fn object_name(&self) -> &str {
        self.name()
    }

    fn revision(&self) -> &str {
        self.resource_version()
    }
}

/// Returns the object with the type that it was put into its cache with.
pub(crate) fn typed<T: Cached>(object: Arc<dyn ErasedObject>) -> Arc<T> {
    let object: Arc<dyn Any + Send + Sync> = object;
    object.downcast().unwrap_or_else(|_| unreachable!("a cache holds objects of one type"))
}

/// Reads `null` as an empty list: `#[serde(deserialize_with = "client::null_as_empty")]`. Go writes `null` for lists
/// that nobody set.
pub fn null_as_empty<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(value: D) -> Result<T, D::Error> {
    Option::deserialize(value).map(Option::unwrap_or_default)
}

/// Implements [`Cached`] for a slim struct with the text fields `namespace`, `name` and `resource_version`, directly or
/// (after `at`) in a field: `cached!(Service, "", "v1", "services", at metadata)`.
///
/// With `; shared`, all caches of the process hold one copy of each version. Each component still reads it with its own
/// identity, and gets another's copy only if that is equal to what it has read.
#[macro_export]
macro_rules! cached {
    ($type:ty, $group:literal, $version:literal, $plural:literal $(, at $metadata:ident)? $(; saved as $form:expr)?) => {
        $crate::cached!(@with $type, $group, $version, $plural, [$($metadata)?] {
            $(const SAVED_FORM: Option<$crate::SavedForm> = Some($form);)?
        });
    };
    ($type:ty, $group:literal, $version:literal, $plural:literal $(, at $metadata:ident)?; shared) => {
        $crate::cached!(@with $type, $group, $version, $plural, [$($metadata)?] {
            fn into_shared(self) -> std::sync::Arc<Self> {
                static COPIES: std::sync::LazyLock<$crate::Interner<$type>> = std::sync::LazyLock::new(Default::default);
                COPIES.get(self, |object, hasher| std::hash::Hash::hash($crate::Cached::resource_version(object), hasher))
            }
        });
    };
    (@with $type:ty, $group:literal, $version:literal, $plural:literal, [$($metadata:ident)?] { $($more:tt)* }) => {
        impl $crate::Cached for $type {
            const GROUP: &'static str = $group;
            const VERSION: &'static str = $version;
            const PLURAL: &'static str = $plural;
            $($more)*

            fn namespace(&self) -> &str {
                &self$(.$metadata)?.namespace
            }
            fn name(&self) -> &str {
                &self$(.$metadata)?.name
            }
            fn resource_version(&self) -> &str {
                &self$(.$metadata)?.resource_version
            }
        }
    };
}

impl<K> Cached for K
where
    K: k8s_openapi::Metadata<Ty = ObjectMeta> + DeserializeOwned + Send + Sync + 'static,
{
    const GROUP: &'static str = <K as k8s_openapi::Resource>::GROUP;
    const VERSION: &'static str = <K as k8s_openapi::Resource>::VERSION;
    const PLURAL: &'static str = <K as k8s_openapi::Resource>::URL_PATH_SEGMENT;

    fn namespace(&self) -> &str {
        self.metadata().namespace.as_deref().unwrap_or("")
    }
    fn name(&self) -> &str {
        self.metadata().name.as_deref().unwrap_or("")
    }
    fn resource_version(&self) -> &str {
        self.metadata().resource_version.as_deref().unwrap_or("")
    }
    fn forget_owners(&mut self) {
        self.metadata_mut().managed_fields = None;
    }
}

/// Selects objects of a kind: all, those of one namespace, or those that match selectors.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct WatchScope {
    pub namespace: Option<String>,
    pub field_selector: Option<String>,
    pub label_selector: Option<String>,
}

impl WatchScope {
    /// All objects of the kind in the cluster.
    pub fn all() -> Self {
        Self::default()
    }

    pub fn namespace(namespace: &str) -> Self {
        Self { namespace: Some(namespace.into()), ..Self::default() }
    }

    /// One object by name. The namespace is empty for cluster-scoped kinds.
    pub fn object(namespace: &str, name: &str) -> Self {
        let namespace = (!namespace.is_empty()).then(|| namespace.to_owned());
        Self { namespace, field_selector: Some(format!("metadata.name={name}")), label_selector: None }
    }

    #[must_use]
    pub fn fields(mut self, selector: &str) -> Self {
        self.field_selector = Some(selector.into());
        self
    }

    #[must_use]
    pub fn labels(mut self, selector: &str) -> Self {
        self.label_selector = Some(selector.into());
        self
    }
}

/// What a reflector lists and watches: the collection's path, selectors and media type.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ListWatchSource {
    /// The collection's path, e.g. `/apis/apps/v1/namespaces/default/deployments`.
    pub path: String,
    pub field_selector: Option<String>,
    pub label_selector: Option<String>,
    pub accept: String,
}

impl ListWatchSource {
    /// Requests only `metadata` of each object.
    pub const METADATA_ONLY: &'static str = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1";
    /// The form for lists comes first, then the one for objects, which also serves as a fallback.
    const METADATA_LIST: &'static str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,\
                                         application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1";

    pub fn of<T: Cached>(scope: &WatchScope) -> Self {
        let mut source = Self::at(T::GROUP, T::VERSION, T::PLURAL, scope.namespace.as_deref());
        source.field_selector.clone_from(&scope.field_selector);
        source.label_selector.clone_from(&scope.label_selector);
        source.accept = T::ACCEPT.into();
        source
    }

    /// The collection of a resource that is only known at run time, from discovery.
    pub fn at(group: &str, version: &str, plural: &str, namespace: Option<&str>) -> Self {
        let mut path = if group.is_empty() { format!("/api/{version}") } else { format!("/apis/{group}/{version}") };
        if let Some(namespace) = namespace {
            path.push_str("/namespaces/");
            path.push_str(namespace);
        }
        path.push('/');
        path.push_str(plural);
        Self { path, field_selector: None, label_selector: None, accept: "application/json".into() }
    }

    #[must_use]
    pub fn metadata_only(mut self) -> Self {
        self.accept = Self::METADATA_ONLY.into();
        self
    }

    pub(crate) fn list_accept(&self) -> &str {
        if self.accept == Self::METADATA_ONLY { Self::METADATA_LIST } else { &self.accept }
    }

    /// The path with its query. The values of `extra` parameters are encoded here.
    pub(crate) fn uri(&self, extra: &[(&str, &str)]) -> String {
        let mut uri = self.path.clone();
        let mut separator = '?';
        let selectors = [("fieldSelector", &self.field_selector), ("labelSelector", &self.label_selector)];
        let selectors = selectors.iter().filter_map(|(name, value)| Some((*name, value.as_deref()?)));
        for (name, value) in selectors.chain(extra.iter().copied()) {
            uri.push(separator);
            uri.push_str(name);
            uri.push('=');
            percent_encode(value, &mut uri);
            separator = '&';
        }
        uri
    }
}

/// Appends `text`, with `%XX` for every byte that is not unreserved in RFC 3986.
pub fn percent_encode(text: &str, out: &mut String) {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    out.extend(utf8_percent_encode(text, RESERVED));
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::apps::v1::Deployment;
    use k8s_openapi::api::core::v1::Pod;

    use super::*;

    #[test]
    fn paths_and_queries() {
        let all = ListWatchSource::of::<Pod>(&WatchScope::all());
        assert_eq!(all.uri(&[]), "/api/v1/pods");
        let scope = WatchScope::namespace("default").fields("spec.nodeName=a b").labels("a in (b,c)");
        assert_eq!(
            ListWatchSource::of::<Deployment>(&scope).uri(&[("limit", "500")]),
            "/apis/apps/v1/namespaces/default/deployments?fieldSelector=spec.nodeName%3Da%20b\
             &labelSelector=a%20in%20%28b%2Cc%29&limit=500"
        );
    }

    #[test]
    fn typed_objects_forget_their_owners() {
        let text = r#"{"metadata":{"name":"m","resourceVersion":"3","managedFields":[{"manager":"a","fieldsV1":{"f:data":{}}}]},
            "data":{"k":"v"}}"#;
        let mut map: k8s_openapi::api::core::v1::ConfigMap = serde_json::from_str(text).unwrap();
        assert!(map.metadata.managed_fields.is_some());
        map.forget_owners();
        assert_eq!((&map.metadata.managed_fields, map.resource_version()), (&None, "3"));
        assert!(map.data.is_some());
    }
}
