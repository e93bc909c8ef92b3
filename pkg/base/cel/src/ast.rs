//! The syntax tree. Macros are already expanded to comprehensions and presence tests. Names with dots are chains of
//! fields here; type checking finds out which of them are a single name (`authorizer.requestResource`, `net.IP`).

/// An expression with its byte offset, which errors about it report.
#[derive(Clone, Debug, PartialEq)]
pub struct Expr {
    /// Its number in the tree, under which type checking records its results.
    pub number: usize,
    pub at: usize,
    pub kind: ExprKind,
}

#[derive(Clone, Debug, PartialEq)]
pub enum ExprKind {
    Literal(Literal),
    Ident(String),
    /// `operand.field`. With `test` only its presence is tested, from `has()`.
    Select {
        operand: Box<Expr>,
        field: String,
        test: bool,
    },
    /// A call of a function, or of an operator by its CEL name (`_+_`). `target` is the expression before the dot.
    Call {
        target: Option<Box<Expr>>,
        function: String,
        args: Vec<Expr>,
    },
    List(Vec<ListElement>),
    Map(Vec<MapEntry>),
    /// An object of a named type.
    Object {
        name: String,
        fields: Vec<FieldInitializer>,
    },
    Comprehension(Box<Comprehension>),
    /// An unreadable part, for which an error was reported.
    Error,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Literal {
    Null,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Double(f64),
    String(String),
    Bytes(Vec<u8>),
}

/// An item of a list; an optional one (`?x`) is omitted if it has no value.
#[derive(Clone, Debug, PartialEq)]
pub struct ListElement {
    pub optional: bool,
    pub value: Expr,
}

#[derive(Clone, Debug, PartialEq)]
pub struct MapEntry {
    pub optional: bool,
    pub key: Expr,
    pub value: Expr,
}

#[derive(Clone, Debug, PartialEq)]
pub struct FieldInitializer {
    pub at: usize,
    pub optional: bool,
    pub name: String,
    pub value: Expr,
}

/// A loop over `range`: `accumulator` starts as `init` and becomes `step` for each item while `condition` holds.
#[derive(Clone, Debug, PartialEq)]
pub struct Comprehension {
    /// Names of the item, or of index and item, or of key and value.
    pub variables: Vec<String>,
    pub range: Expr,
    pub accumulator: String,
    pub init: Expr,
    pub condition: Expr,
    pub step: Expr,
    pub result: Expr,
}

impl Expr {
    pub fn new(at: usize, kind: ExprKind) -> Self {
        Self { number: 0, at, kind }
    }

    pub fn literal(at: usize, literal: Literal) -> Self {
        Self::new(at, ExprKind::Literal(literal))
    }

    pub fn ident(at: usize, name: impl Into<String>) -> Self {
        Self::new(at, ExprKind::Ident(name.into()))
    }

    /// A call without a target.
    pub fn call(at: usize, function: &str, args: Vec<Expr>) -> Self {
        Self::new(at, ExprKind::Call { target: None, function: function.to_owned(), args })
    }

    /// Visits the direct parts of the expression.
    pub fn each_part<'a>(&'a self, visit: &mut dyn FnMut(&'a Self)) {
        match &self.kind {
            ExprKind::Literal(_) | ExprKind::Ident(_) | ExprKind::Error => {}
            ExprKind::Select { operand, .. } => visit(operand),
            ExprKind::Call { target, args, .. } => target.iter().map(AsRef::as_ref).chain(args).for_each(visit),
            ExprKind::List(elements) => elements.iter().for_each(|element| visit(&element.value)),
            ExprKind::Map(entries) => entries.iter().for_each(|entry| {
                visit(&entry.key);
                visit(&entry.value);
            }),
            ExprKind::Object { fields, .. } => fields.iter().for_each(|field| visit(&field.value)),
            ExprKind::Comprehension(inner) => {
                [&inner.range, &inner.init, &inner.condition, &inner.step, &inner.result].into_iter().for_each(visit);
            }
        }
    }

    /// Numbers the expression and everything inside it, starting with `before`. Returns the next free number.
    pub fn number_from(&mut self, before: usize) -> usize {
        self.number = before;
        let mut next = before + 1;
        let mut part = |expr: &mut Self| next = expr.number_from(next);
        match &mut self.kind {
            ExprKind::Literal(_) | ExprKind::Ident(_) | ExprKind::Error => {}
            ExprKind::Select { operand, .. } => part(operand),
            ExprKind::Call { target, args, .. } => target.iter_mut().map(AsMut::as_mut).chain(args).for_each(part),
            ExprKind::List(elements) => elements.iter_mut().for_each(|element| part(&mut element.value)),
            ExprKind::Map(entries) => entries.iter_mut().for_each(|entry| {
                part(&mut entry.key);
                part(&mut entry.value);
            }),
            ExprKind::Object { fields, .. } => fields.iter_mut().for_each(|field| part(&mut field.value)),
            ExprKind::Comprehension(inner) => {
                let Comprehension { range, init, condition, step, result, .. } = inner.as_mut();
                [range, init, condition, step, result].into_iter().for_each(part);
            }
        }
        next
    }

    /// `a.b.c` of a chain of fields.
    pub fn qualified_name(&self) -> Option<String> {
        let mut fields = Vec::new();
        let mut expr = self;
        loop {
            match &expr.kind {
                ExprKind::Select { operand, field, test: false } => {
                    fields.push(field.as_str());
                    expr = operand;
                }
                ExprKind::Ident(name) => {
                    fields.push(name);
                    fields.reverse();
                    return Some(fields.join("."));
                }
                _ => return None,
            }
        }
    }
}

/// Function names of the operators.
pub mod operator {
    pub const CONDITIONAL: &str = "_?_:_";
    pub const AND: &str = "_&&_";
    pub const OR: &str = "_||_";
    pub const NOT: &str = "!_";
    pub const NEGATE: &str = "-_";
    pub const IN: &str = "@in";
    pub const EQUAL: &str = "_==_";
    pub const ADD: &str = "_+_";
    pub const LESS_EQUAL: &str = "_<=_";
    pub const INDEX: &str = "_[_]";
    pub const OPTIONAL_INDEX: &str = "_[?_]";
    pub const OPTIONAL_SELECT: &str = "_?._";
    pub const NOT_STRICTLY_FALSE: &str = "@not_strictly_false";
}
