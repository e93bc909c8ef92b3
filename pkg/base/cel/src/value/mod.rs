//! Values at evaluation. Lists, maps and texts in JSON trees are not copied but read through their declared types.

mod compare;
mod data;
mod list;
mod map;
mod object;
mod output;
mod time;

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use apimachinery::quantity::Quantity;

use crate::library::access::{AccessCheck, AccessDecision};
use crate::library::formats::NamedFormat;
use crate::library::image::ImageReference;
use crate::library::network::CidrValue;
use crate::library::url::Url;
use crate::pattern::Pattern;

pub use compare::{compare, equal};
pub use data::{ListIdentity, ListReader, ObjectFields, ValueReader, escape, unescape};
pub use list::List;
pub use map::{Map, MapKey};
pub use object::Object;
pub use object::ObjectTypeError;
pub use time::{CivilTime, Instant, MIN_SECONDS, parse_date, seconds_text};

/// The value of an expression. It borrows from the expression's data.
#[derive(Clone, Debug)]
pub enum Value<'a> {
    Null,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Double(f64),
    String(Text<'a>),
    Bytes(Arc<[u8]>),
    Timestamp(Instant),
    /// In nanoseconds.
    Duration(i64),
    /// The name of a type.
    Type(Text<'a>),
    List(List<'a>),
    Map(Map<'a>),
    Object(Arc<Object<'a>>),
    Optional(Option<Arc<Value<'a>>>),
    Ip(IpAddr),
    Cidr(CidrValue),
    Url(Arc<Url>),
    Quantity(Arc<Quantity>),
    Semver(Arc<semver::Version>),
    Image(Arc<ImageReference>),
    Format(&'static NamedFormat),
    Check(Arc<AccessCheck<'a>>),
    Verdict(Arc<AccessDecision>),
    /// A regular expression that was already parsed.
    Pattern(Arc<Pattern>),
}

/// Text of the data or of the expression.
#[derive(Clone)]
pub enum Text<'a> {
    Borrowed(&'a str),
    Shared(Arc<str>),
}

impl std::ops::Deref for Text<'_> {
    type Target = str;
    fn deref(&self) -> &str {
        match self {
            Self::Borrowed(text) => text,
            Self::Shared(text) => text,
        }
    }
}

impl fmt::Debug for Text<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&**self, f)
    }
}

impl Text<'_> {
    /// A part of the text, without copying if it is borrowed.
    pub fn part(&self, range: std::ops::Range<usize>) -> Self {
        match self {
            Self::Borrowed(text) => Self::Borrowed(&text[range]),
            Self::Shared(text) => Self::Shared(text[range].into()),
        }
    }
}

impl<'a> Value<'a> {
    pub fn text(text: impl Into<Arc<str>>) -> Self {
        Self::String(Text::Shared(text.into()))
    }

    pub fn list(items: Vec<Self>) -> Self {
        Self::List(List::made(items))
    }

    pub fn some(value: Self) -> Self {
        Self::Optional(Some(Arc::new(value)))
    }

    /// The name of its type, as returned by `type()`.
    pub fn type_name(&self) -> &str {
        match self {
            Self::Null => "null_type",
            Self::Bool(_) => "bool",
            Self::Int(_) => "int",
            Self::Uint(_) => "uint",
            Self::Double(_) => "double",
            Self::String(_) | Self::Pattern(_) => "string",
            Self::Bytes(_) => "bytes",
            Self::Timestamp(_) => "google.protobuf.Timestamp",
            Self::Duration(_) => "google.protobuf.Duration",
            Self::Type(_) => "type",
            Self::List(_) => "list",
            Self::Map(_) => "map",
            Self::Object(object) => &object.name,
            Self::Optional(_) => "optional_type",
            Self::Ip(_) => "net.IP",
            Self::Cidr(_) => "net.CIDR",
            Self::Url(_) => "kubernetes.URL",
            Self::Quantity(_) => "kubernetes.Quantity",
            Self::Semver(_) => "kubernetes.Semver",
            Self::Image(_) => "kubernetes.Image",
            Self::Format(_) => "kubernetes.NamedFormat",
            Self::Check(check) => check.type_name(),
            Self::Verdict(_) => "kubernetes.authorization.Decision",
        }
    }

    /// Number of characters, bytes, items or entries, for calculating costs; 1 for all other values.
    pub fn size(&self) -> u64 {
        let size = match self {
            Self::String(text) => text.chars().count(),
            Self::Pattern(pattern) => pattern.text().chars().count(),
            Self::Bytes(bytes) => bytes.len(),
            Self::List(list) => list.len(),
            Self::Map(map) => map.len(),
            Self::Ip(ip) => {
                if ip.is_ipv4() {
                    4
                } else {
                    16
                }
            }
            // The bytes of the network prefix.
            Self::Cidr(network) => usize::from(network.length.div_ceil(8)),
            _ => 1,
        };
        size as u64
    }

    /// Whether `optional.ofNonZeroValue` treats it as missing.
    pub fn is_zero(&self) -> bool {
        match self {
            Self::Null | Self::Optional(None) => true,
            Self::Bool(value) => !value,
            Self::Int(value) | Self::Duration(value) => *value == 0,
            Self::Uint(value) => *value == 0,
            Self::Double(value) => *value == 0.0,
            Self::String(text) => text.is_empty(),
            Self::Bytes(bytes) => bytes.is_empty(),
            Self::List(list) => list.len() == 0,
            Self::Map(map) => map.len() == 0,
            Self::Object(object) => object.fields.is_empty(),
            Self::Timestamp(at) => at.seconds == MIN_SECONDS && at.nanos == 0,
            _ => false,
        }
    }
}
