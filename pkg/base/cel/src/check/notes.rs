//! Results of type checking for each expression of a tree, for later stages.

use super::unify::TypeVariables;
use crate::ast::Expr;
use crate::functions::Overload;
use crate::types::Type;

/// The results for one expression.
#[derive(Clone, Debug)]
struct ExprTypeInfo {
    of: Type,
    /// The overloads that a call may refer to.
    overloads: Vec<&'static Overload>,
    /// The full name, if a chain of fields is a single name.
    name: Option<String>,
}

/// The results for all expressions, by number.
pub struct TypeInfoTable {
    notes: Vec<ExprTypeInfo>,
    types: TypeVariables,
}

impl TypeInfoTable {
    /// `count` is the number of expressions; for `steps` see [`TypeVariables::new`].
    pub fn new(count: usize, steps: usize) -> Self {
        let note = ExprTypeInfo { of: Type::Dyn, overloads: Vec::new(), name: None };
        Self { notes: vec![note; count], types: TypeVariables::new(steps) }
    }

    pub fn types(&mut self) -> &mut TypeVariables {
        &mut self.types
    }

    pub fn set_type(&mut self, expr: &Expr, of: &Type) {
        self.notes[expr.number].of.clone_from(of);
    }

    pub fn set_overloads(&mut self, expr: &Expr, overloads: Vec<&'static Overload>) {
        self.notes[expr.number].overloads = overloads;
    }

    pub fn set_name(&mut self, expr: &Expr, name: String) {
        self.notes[expr.number].name = Some(name);
    }

    /// The type, including everything found out until the end of the check.
    pub fn type_of(&mut self, expr: &Expr) -> Type {
        self.types.resolve(&self.notes[expr.number].of, true)
    }

    /// The overloads that a call may refer to; none for operators without overloads.
    pub fn overloads(&self, expr: &Expr) -> Vec<&'static Overload> {
        self.notes[expr.number].overloads.clone()
    }

    /// One of the overloads that a call may refer to; all have the same name and style.
    pub fn first_overload(&self, expr: &Expr) -> Option<&'static Overload> {
        self.notes[expr.number].overloads.first().copied()
    }

    pub fn name(&self, expr: &Expr) -> Option<&str> {
        self.notes[expr.number].name.as_deref()
    }
}
