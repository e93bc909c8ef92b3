//! CEL expressions over `claims` and `user`.

use std::collections::HashMap;
use std::sync::LazyLock;

use cel::{CompileError, CostBudget, Environment, EvalError, Program, Type, Value, Variables};
use serde_json::Value as Json;

/// Why an expression does not compile, or has no usable result.
#[derive(Debug, thiserror::Error)]
pub enum ExpressionError {
    #[error(transparent)]
    Compile(#[from] CompileError),
    #[error("must evaluate to bool")]
    NotBool,
    #[error("expression '{text}' resulted in error: {failure}")]
    Evaluation { text: String, failure: EvalError },
    #[error("{0} claim expression must return a string")]
    NotString(&'static str),
    #[error("expression must return a string or a list of strings")]
    NotStrings,
    #[error("validation expression '{text}' failed: {message}")]
    RuleFailed { text: String, message: String },
}

/// A compiled expression.
#[derive(Clone, Debug)]
pub struct ClaimExpression {
    pub text: String,
    program: Program,
}

/// The variable that an expression is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpressionVariable {
    Claims,
    User,
}

impl ExpressionVariable {
    fn name(self) -> &'static str {
        match self {
            Self::Claims => "claims",
            Self::User => "user",
        }
    }
}

fn with_claims(of: Type) -> Environment {
    let mut environment = Environment::default();
    environment.set(ExpressionVariable::Claims.name(), Type::map(Type::String, of));
    environment
}

/// For error messages, which call the type of claims `any`.
static CLAIMS_TOLD: LazyLock<Environment> = LazyLock::new(|| with_claims(Type::Any));
/// For evaluation: values that the API declares as `any` are read as attributes of devices are written.
static CLAIMS: LazyLock<Environment> = LazyLock::new(|| with_claims(Type::Dyn));

static USER: LazyLock<Environment> = LazyLock::new(|| {
    let mut environment = Environment::default();
    let texts = || Type::list(Type::String);
    let fields = [
        ("username", Type::String),
        ("uid", Type::String),
        ("groups", texts()),
        ("extra", Type::map(Type::String, texts())),
    ];
    let fields = fields.map(|(name, of)| (name.to_owned(), of));
    let user = environment.add_object("kubernetes.UserInfo", HashMap::from(fields));
    environment.set(ExpressionVariable::User.name(), user);
    environment
});

impl ClaimExpression {
    /// Compiles an expression. With `is_rule` it must return a bool.
    ///
    /// # Errors
    ///
    /// Says why it does not compile, in upstream's words.
    pub fn new(text: &str, about: ExpressionVariable, is_rule: bool) -> Result<Self, ExpressionError> {
        let (told, environment) = match about {
            ExpressionVariable::Claims => (&*CLAIMS_TOLD, &*CLAIMS),
            ExpressionVariable::User => (&*USER, &*USER),
        };
        let of = told.compile(text).map_err(CompileError::Issues)?;
        if is_rule && of != Type::Bool {
            return Err(ExpressionError::NotBool);
        }
        Ok(Self { text: text.to_owned(), program: environment.program(text, &[])? })
    }

    /// Evaluates the expression on this data and converts the result with `read`.
    ///
    /// # Errors
    ///
    /// Reports a failed evaluation.
    pub fn run<T>(
        &self,
        about: ExpressionVariable,
        data: &Json,
        budget: &mut CostBudget,
        read: impl FnOnce(Value<'_>) -> T,
    ) -> Result<T, ExpressionError> {
        let variables = Variables::new().with(about.name(), data);
        let outcome = self.program.run(&variables, budget);
        outcome.map(read).map_err(|failure| ExpressionError::Evaluation { text: self.text.clone(), failure })
    }

    /// Returns true if the expression selects a claim by field name, as `claims.email`, `claims.?email` and
    /// `has(claims.email)` do, but not `claims["email"]`. It finds out with the type checker: claims are declared
    /// without fields, and each missing field that an error reports is added for the next attempt.
    pub fn selects(&self, claim: &str) -> bool {
        let mut known = HashMap::new();
        loop {
            let mut environment = Environment::default();
            let claims = environment.add_object("claims", known.clone());
            environment.set(ExpressionVariable::Claims.name(), claims);
            let Err(issues) = environment.compile(&self.text) else { return false };
            let missed: Vec<String> = issues.to_string().lines().filter_map(undefined_field).collect();
            if missed.iter().any(|field| field == claim) {
                return true;
            }
            let before = known.len();
            known.extend(missed.into_iter().map(|field| (field, Type::Dyn)));
            if known.len() == before {
                return false;
            }
        }
    }
}

/// The missing field that a line of an error reports. Lines that quote the expression begin with a bar.
fn undefined_field(line: &str) -> Option<String> {
    let (_, told) = line.strip_prefix("ERROR: <input>:")?.split_once("undefined field '")?;
    told.strip_suffix('\'').map(str::to_owned)
}
