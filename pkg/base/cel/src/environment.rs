//! Everything that an expression can refer to: variables, types, and fields of objects.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use crate::cost::{SizeShape, VariableShapes};
use crate::functions::{self, Functions, Overload};
use crate::types::Type;
use crate::value::{self, ListIdentity, ListReader, ValueReader};

/// Fields of an object type with their types, in the notation of [`Type::read`].
pub(crate) type Fields = &'static [(&'static str, &'static str)];

/// Names of types available to all expressions.
const TYPES: &[(&str, &str)] = &[
    ("bool", "bool"),
    ("bytes", "bytes"),
    ("double", "double"),
    ("int", "int"),
    ("list", "list(dyn)"),
    ("map", "map(dyn, dyn)"),
    ("null_type", "null"),
    ("optional_type", "optional_type(dyn)"),
    ("string", "string"),
    ("type", "type"),
    ("uint", "uint"),
    ("google.protobuf.Duration", "duration"),
    ("google.protobuf.Timestamp", "timestamp"),
    ("net.IP", "IP"),
    ("net.CIDR", "CIDR"),
    ("kubernetes.URL", "URL"),
    ("kubernetes.Image", "Image"),
    ("kubernetes.Quantity", "Quantity"),
    ("kubernetes.Semver", "Semver"),
    ("kubernetes.NamedFormat", "NamedFormat"),
    ("kubernetes.authorization.Authorizer", "Authorizer"),
    ("kubernetes.authorization.PathCheck", "PathCheck"),
    ("kubernetes.authorization.GroupCheck", "GroupCheck"),
    ("kubernetes.authorization.ResourceCheck", "ResourceCheck"),
    ("kubernetes.authorization.Decision", "Decision"),
];

/// Prefix of protocol buffer types, which are not distinguished.
const PROTOBUF: &str = "google.protobuf.";

/// The name of the type whose fields belong to the environment.
pub(crate) const VARIABLES: &str = "kubernetes.variables";

/// The variables, types and functions available to an expression.
#[derive(Clone, Debug, Default)]
pub struct Environment {
    variables: Vec<Variable>,
    objects: Vec<(&'static str, Fields)>,
    /// Fields of `variables`.
    own: Vec<(String, Type)>,
    /// Object types with a schema.
    shapes: Arc<HashMap<String, SchemaObjectType>>,
    /// Whether there are types of objects and of patches.
    patches: bool,
    /// Additional functions besides the common ones.
    functions: Option<&'static LazyLock<Functions>>,
    /// Maximum sizes of the variables' data.
    data: VariableShapes,
}

#[derive(Clone, Debug)]
struct Variable {
    name: &'static str,
    of: Type,
    /// Determines how its data are read; contains more about lists than the type.
    declared: Type,
}

/// An object type with a schema: the types of its fields, and how they are read.
#[derive(Clone, Debug)]
struct SchemaObjectType {
    types: Arc<HashMap<String, Type>>,
    readers: Arc<value::ObjectFields>,
}

/// Type information about a field.
pub(crate) enum FieldLookup {
    Of(Type),
    /// The type has no such field.
    Unknown,
    /// The type has no fields at all.
    NoFields,
}

fn read(text: &str) -> Type {
    // The texts come from our tables, and a test parses all of them.
    Type::read(&mut { text }).unwrap_or(Type::Dyn)
}

impl Variable {
    fn new(name: &'static str, declared: Type) -> Self {
        Self { name, of: declared.checked(), declared }
    }
}

impl Environment {
    pub(crate) fn new(variables: &[(&'static str, &str)], objects: &[&[(&'static str, Fields)]]) -> Self {
        Self {
            variables: variables.iter().map(|(name, of)| Variable::new(name, read(of))).collect(),
            objects: objects.concat(),
            ..Self::default()
        }
    }

    /// Adds a variable whose type is in the notation of tables.
    pub(crate) fn with(mut self, name: &'static str, of: &str) -> Self {
        self.variables.push(Variable::new(name, read(of)));
        self
    }

    pub(crate) fn with_patches(mut self) -> Self {
        self.patches = true;
        self.with_functions(&functions::PATCHES)
    }

    pub(crate) fn with_functions(mut self, functions: &'static LazyLock<Functions>) -> Self {
        self.functions = Some(functions);
        self
    }

    pub(crate) fn with_data(mut self, data: VariableShapes) -> Self {
        self.data = data;
        self
    }

    /// Sets the maximum size of the data for all variables.
    pub fn set_shape(&mut self, shape: SizeShape) {
        self.data = VariableShapes::Anywhere(Arc::new(shape));
    }

    pub(crate) fn shapes(&self) -> &VariableShapes {
        &self.data
    }

    /// Adds a variable, or changes its type.
    pub fn set(&mut self, name: &'static str, of: Type) {
        self.variables.retain(|known| known.name != name);
        self.variables.push(Variable::new(name, of));
    }

    /// Adds and returns an object type. Expressions cannot refer to it, so its name only appears in errors.
    pub fn add_object(&mut self, name: &str, fields: HashMap<String, Type>) -> Type {
        let field = |(name, of): (&String, &Type)| {
            (value::unescape(name).map_or_else(|| name.clone(), Cow::into_owned), self.reader_of(of))
        };
        let readers = Arc::new(value::ObjectFields(fields.iter().map(field).collect()));
        let types = Arc::new(fields.into_iter().map(|(name, of)| (name, of.checked())).collect());
        Arc::make_mut(&mut self.shapes).insert(name.to_owned(), SchemaObjectType { types, readers });
        Type::Object(Cow::Owned(name.to_owned()))
    }

    /// Adds a field of `variables`. As in upstream, types that are not CEL's own are not kept.
    pub fn add_variable(&mut self, name: &str, of: &Type) {
        self.own.retain(|(known, _)| known != name);
        self.own.push((name.to_owned(), of.simplified()));
    }

    /// The type of a variable, or of a type name.
    pub(crate) fn identifier(&self, name: &str) -> Option<Type> {
        let variable = self.variables.iter().find(|known| known.name == name).map(|known| known.of.clone());
        variable.or_else(|| self.type_named(name).map(|of| Type::Type(Some(Arc::new(of)))))
    }

    fn type_named(&self, name: &str) -> Option<Type> {
        if let Some((_, of)) = TYPES.iter().find(|(known, _)| *known == name) {
            return Some(read(of));
        }
        if name.starts_with(PROTOBUF) {
            return Some(Type::Dyn);
        }
        let known = self.objects.iter().find(|(known, _)| *known == name).map(|(known, _)| Cow::Borrowed(*known));
        known.or_else(|| self.is_patch_type(name).then(|| Cow::Owned(name.to_owned()))).map(Type::Object)
    }

    fn is_patch_type(&self, name: &str) -> bool {
        self.patches && (name == "JSONPatch" || name == "Object" || name.starts_with("Object."))
    }

    pub(crate) fn field(&self, object: &str, name: &str) -> FieldLookup {
        let found = |of: Option<Type>| of.map_or(FieldLookup::Unknown, FieldLookup::Of);
        if object == VARIABLES {
            return found(self.own.iter().find(|(known, _)| known == name).map(|(_, of)| of.clone()));
        }
        if self.is_patch_type(object) {
            return found(match (object, name) {
                ("JSONPatch", "op" | "path" | "from") => Some(Type::String),
                ("JSONPatch", "value") => Some(Type::Dyn),
                ("JSONPatch", _) => None,
                _ => Some(Type::Dyn),
            });
        }
        if let Some(fields) = self.shapes.get(object) {
            return found(fields.types.get(name).cloned());
        }
        match self.objects.iter().find(|(known, _)| *known == object) {
            Some((_, fields)) => found(fields.iter().find(|(known, _)| *known == name).map(|(_, of)| read(of))),
            None => FieldLookup::NoFields,
        }
    }

    /// How the data of a variable are read; `None` if there is no such variable.
    pub(crate) fn reader(&self, name: &str) -> Option<ValueReader> {
        self.variables.iter().find(|known| known.name == name).map(|known| self.reader_of(&known.declared))
    }

    fn reader_of(&self, of: &Type) -> ValueReader {
        let list =
            |item: &Type, identity| ValueReader::List(Arc::new(ListReader { item: self.reader_of(item), identity }));
        match of {
            Type::Any => ValueReader::Attribute,
            Type::String | Type::Bool => ValueReader::Plain,
            Type::Int => ValueReader::Int,
            Type::Double => ValueReader::Double,
            Type::Bytes => ValueReader::Bytes,
            Type::Timestamp => ValueReader::Timestamp,
            Type::Duration => ValueReader::Duration,
            Type::Optional(value) => ValueReader::Optional(Arc::new(self.reader_of(value))),
            Type::List(item) => list(item, ListIdentity::Position),
            Type::Listed(listed) => list(&listed.0, listed.1.clone()),
            Type::Map(entry) => ValueReader::Map(Arc::new(self.reader_of(&entry.1))),
            Type::Object(name) if name == "kubernetes.Quantity" => ValueReader::Quantity,
            Type::Object(name) => self.object_reader(name),
            _ => ValueReader::Dyn,
        }
    }

    fn object_reader(&self, name: &str) -> ValueReader {
        if let Some(shaped) = self.shapes.get(name) {
            return ValueReader::Object(Arc::clone(&shaped.readers));
        }
        let Some((_, fields)) = self.objects.iter().find(|(known, _)| *known == name) else { return ValueReader::Dyn };
        let field = |(name, of): &(&str, &str)| ((*name).to_owned(), self.reader_of(&read(of)));
        ValueReader::Object(Arc::new(value::ObjectFields(fields.iter().map(field).collect())))
    }

    /// The overloads of a function.
    pub(crate) fn function(&self, name: &str) -> Option<&'static [Overload]> {
        let own = || self.functions.and_then(|functions| functions.get(name));
        functions::COMMON.get(name).or_else(own).map(Vec::as_slice)
    }
}
