//! Positions in an object. They are kept as steps on the stack of a walk, and converted to text only for errors.

use apimachinery::field::Path;

/// A position below the value where a walk started.
#[derive(Clone, Copy)]
pub struct ValuePath<'a> {
    parent: Option<&'a ValuePath<'a>>,
    step: PathStep<'a>,
}

#[derive(Clone, Copy)]
enum PathStep<'a> {
    /// The start of the walk.
    Root(&'a Path),
    Field(&'a str),
    /// A key of a map.
    Key(&'a str),
    Index(usize),
}

impl<'a> ValuePath<'a> {
    pub const fn root(base: &'a Path) -> Self {
        Self { parent: None, step: PathStep::Root(base) }
    }

    pub const fn field(&'a self, name: &'a str) -> Self {
        Self { parent: Some(self), step: PathStep::Field(name) }
    }

    pub const fn key(&'a self, key: &'a str) -> Self {
        Self { parent: Some(self), step: PathStep::Key(key) }
    }

    pub const fn index(&'a self, index: usize) -> Self {
        Self { parent: Some(self), step: PathStep::Index(index) }
    }

    /// The notation of field errors: `spec.map[key].list[0]`.
    pub fn path(&self) -> Path {
        let parent = self.parent.map(ValuePath::path).unwrap_or_default();
        match self.step {
            PathStep::Root(base) => base.clone(),
            PathStep::Field(name) => parent.child(name),
            PathStep::Key(key) => parent.key(key),
            PathStep::Index(index) => parent.index(index),
        }
    }

    /// The notation of the schema validator, relative to the start of the walk: `spec.map.key.list[0]`.
    pub fn name(&self) -> String {
        let mut name = self.parent.map(ValuePath::name).unwrap_or_default();
        match self.step {
            PathStep::Root(_) => {}
            PathStep::Field(field) if name.is_empty() => name.push_str(field),
            PathStep::Field(field) | PathStep::Key(field) => {
                name.push('.');
                name.push_str(field);
            }
            PathStep::Index(index) => name.push_str(&format!("[{index}]")),
        }
        name
    }

    /// The path in the validator's errors: its own notation, below the start of the walk.
    pub fn named_path(&self) -> Path {
        let name = self.name();
        match name.strip_prefix('.').unwrap_or(&name) {
            "" => self.base(),
            name => self.base().child(name),
        }
    }

    /// The start of the walk.
    pub fn base(&self) -> Path {
        match (self.step, self.parent) {
            (PathStep::Root(base), _) => base.clone(),
            (_, Some(parent)) => parent.base(),
            (_, None) => Path::default(),
        }
    }
}
