//! Maximum sizes of the data that expressions read.

use std::collections::HashMap;
use std::sync::Arc;

/// The maximum size of a value, in characters, bytes, items or entries, and the same for its parts.
#[derive(Clone, Debug)]
pub struct SizeShape {
    most: u64,
    parts: ShapeParts,
}

#[derive(Clone, Debug)]
enum ShapeParts {
    None,
    List(Arc<SizeShape>),
    Map {
        key: Arc<SizeShape>,
        value: Arc<SizeShape>,
        /// Sizes are also known for values that are selected like fields.
        named: bool,
    },
    Object(HashMap<String, Arc<SizeShape>>),
}

impl SizeShape {
    /// A value without parts.
    #[must_use]
    pub const fn simple(most: u64) -> Self {
        Self { most, parts: ShapeParts::None }
    }

    #[must_use]
    pub fn list(item: Self, most: u64) -> Self {
        Self { most, parts: ShapeParts::List(Arc::new(item)) }
    }

    #[must_use]
    pub fn map(key: Self, value: Self, most: u64) -> Self {
        Self { most, parts: ShapeParts::Map { key: Arc::new(key), value: Arc::new(value), named: false } }
    }

    /// A map whose values have known sizes both by name and by index.
    #[must_use]
    pub(crate) fn named_map(key: Self, value: Self, most: u64) -> Self {
        Self { most, parts: ShapeParts::Map { key: Arc::new(key), value: Arc::new(value), named: true } }
    }

    /// An object, which as in upstream has no size of its own.
    #[must_use]
    pub fn object(fields: impl IntoIterator<Item = (String, Self)>) -> Self {
        let fields = fields.into_iter().map(|(name, shape)| (name, Arc::new(shape))).collect();
        Self { most: 0, parts: ShapeParts::Object(fields) }
    }

    fn part(&self, step: ShapeStep<'_>) -> Option<&Self> {
        match (&self.parts, step) {
            (ShapeParts::List(item), ShapeStep::Item) => Some(item),
            (ShapeParts::Map { value, .. }, ShapeStep::Item) => Some(value),
            (ShapeParts::Map { key, .. }, ShapeStep::Key) => Some(key),
            (ShapeParts::Map { value, named: true, .. }, ShapeStep::Field(_)) => Some(value),
            (ShapeParts::Object(fields), ShapeStep::Field(name)) => fields.get(name).map(AsRef::as_ref),
            _ => None,
        }
    }
}

/// A step from a value into it.
#[derive(Clone, Copy, Debug)]
pub enum ShapeStep<'a> {
    /// To the items of a list or the values of a map.
    Item,
    Key,
    /// To an index in a list, which no shape describes.
    Position,
    Field(&'a str),
}

/// The shapes of an environment's variables.
#[derive(Clone, Debug, Default)]
pub enum VariableShapes {
    #[default]
    Unknown,
    /// Of variables by name; the others are unknown.
    Named(Vec<(&'static str, Arc<SizeShape>)>),
    /// One shape for everything. As in upstream's schemas, this even applies to names that are not variables.
    Anywhere(Arc<SizeShape>),
}

/// The position of a value in the data.
#[derive(Clone, Copy, Debug)]
pub enum ValueOrigin<'a> {
    /// The expression creates the value.
    Nowhere,
    /// In data that no shape describes.
    Lost,
    At(&'a SizeShape),
}

impl VariableShapes {
    pub fn variable(&self, name: &str) -> ValueOrigin<'_> {
        match self {
            Self::Unknown => ValueOrigin::Lost,
            Self::Named(known) => match known.iter().find(|(known, _)| *known == name) {
                Some((_, shape)) => ValueOrigin::At(shape),
                None => ValueOrigin::Lost,
            },
            Self::Anywhere(shape) => ValueOrigin::At(shape),
        }
    }

    /// Upstream treats the first step from a created value as the name of a variable; this has an effect only with
    /// [`VariableShapes::Anywhere`].
    pub fn step<'a>(&'a self, from: ValueOrigin<'a>, step: ShapeStep<'_>) -> ValueOrigin<'a> {
        match from {
            ValueOrigin::Nowhere => match self {
                Self::Anywhere(shape) => ValueOrigin::At(shape),
                Self::Unknown | Self::Named(_) => ValueOrigin::Lost,
            },
            ValueOrigin::Lost => ValueOrigin::Lost,
            ValueOrigin::At(shape) => shape.part(step).map_or(ValueOrigin::Lost, ValueOrigin::At),
        }
    }
}

impl ValueOrigin<'_> {
    /// The maximum size at this position.
    pub fn most(&self) -> Option<u64> {
        match self {
            Self::At(shape) => Some(shape.most),
            Self::Nowhere | Self::Lost => None,
        }
    }
}
