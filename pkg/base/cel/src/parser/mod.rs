//! The grammar of CEL, one function per rule. ANTLR generates cel-go's parser, and clients see the messages of its
//! error recovery. So the rules here synchronize, skip tokens and continue where ANTLR's do; [`recovery`] contains that
//! part.

mod aggregates;
mod build;
mod recovery;

use crate::ast::{Expr, operator};
use crate::issue::Issues;
use crate::lexer::Lexer;
use crate::token::{Kind as T, Token, TokenSet};

pub use build::{is_identifier, is_reserved};

use build::ExprWithDepth;
use recovery::{ErrorSite, FollowSet, SyntaxFault};

/// Nesting limit for rules and for operators.
const DEPTH_MAX: usize = 250;
const SIZE_MAX: usize = 100_000;

/// Tokens that can start a member.
const MEMBER: TokenSet = TokenSet::of(&[
    T::LBracket,
    T::LBrace,
    T::LParen,
    T::Dot,
    T::Minus,
    T::True,
    T::False,
    T::Null,
    T::Float,
    T::Int,
    T::Uint,
    T::String,
    T::Bytes,
    T::Ident,
]);
const EXPR: TokenSet = MEMBER.and(TokenSet::of(&[T::Not]));
/// Tokens that can start an item of a list or a key of a map.
const OPTIONAL_EXPR: TokenSet = EXPR.and(TokenSet::of(&[T::Question]));
const NAME: TokenSet = TokenSet::of(&[T::Ident, T::EscapedIdent]);
const FIELD: TokenSet = NAME.and(TokenSet::of(&[T::Question]));

const RELATIONS: TokenSet =
    TokenSet::of(&[T::Less, T::LessEqual, T::GreaterEqual, T::Greater, T::Equal, T::NotEqual, T::In]);
const PRODUCTS: TokenSet = TokenSet::of(&[T::Star, T::Slash, T::Percent]);
const SUMS: TokenSet = TokenSet::of(&[T::Plus, T::Minus]);
const TRAILERS: TokenSet = TokenSet::of(&[T::Dot, T::LBracket]);

/// Parses an expression and expands its macros.
pub fn parse(text: &str) -> Result<Expr, Issues> {
    let mut issues = Issues::new(text);
    let size = text.chars().count();
    if size > SIZE_MAX {
        issues.whole(format!("expression code point size exceeds limit: size: {size}, limit {SIZE_MAX}"));
        return Err(issues);
    }
    Parser::new(text).start()
}

struct Parser<'a> {
    text: &'a str,
    lexer: Lexer<'a>,
    /// Tokens read from the text; those before `index` are consumed.
    tokens: Vec<Token>,
    index: usize,
    /// Syntax errors.
    issues: Issues,
    /// Errors in grammatical parts, reported only if the parser reached the end.
    later: Issues,
    recovery: recovery::RecoveryState,
    depth: NestingDepth,
}

/// Number of open rules of each kind.
#[derive(Default)]
struct NestingDepth {
    expr: usize,
    relation: usize,
    calc: usize,
}

type Parsed = Result<ExprWithDepth, SyntaxFault>;

impl<'a> Parser<'a> {
    fn new(text: &'a str) -> Self {
        Self {
            text,
            lexer: Lexer::new(text),
            tokens: Vec::new(),
            index: 0,
            issues: Issues::new(text),
            later: Issues::new(text),
            recovery: recovery::RecoveryState::default(),
            depth: NestingDepth::default(),
        }
    }

    fn start(mut self) -> Result<Expr, Issues> {
        let node = self.within(FollowSet::one(T::Eof), Self::expr);
        if let Err(fault) = self.expect(ErrorSite::Start, T::Eof, FollowSet::one(T::Eof)) {
            self.report(&fault);
        }
        if !self.recovery.stopped() {
            if node.depth > DEPTH_MAX {
                self.issues.whole("max recursion depth exceeded");
            }
            self.issues.append(self.later);
        }
        if self.issues.is_empty() { Ok(node.expr) } else { Err(self.issues) }
    }

    fn expr(&mut self) -> ExprWithDepth {
        self.depth.expr += 1;
        if self.depth.expr > DEPTH_MAX {
            self.too_deep();
        }
        let node = self.guarded(Self::conditional);
        self.depth.expr -= 1;
        node
    }

    /// `a ? b : c`.
    fn conditional(&mut self) -> Parsed {
        let condition = self.within(FollowSet::maybe(TokenSet::of(&[T::Question])), Self::any_of);
        if self.kind(1) != T::Question {
            return Ok(condition);
        }
        let at = self.take().start;
        let yes = self.within(FollowSet::one(T::Colon), Self::any_of);
        self.expect(ErrorSite::Colon, T::Colon, FollowSet::must(EXPR))?;
        let no = self.within(FollowSet::END, Self::expr);
        Ok(ExprWithDepth::operator(at, operator::CONDITIONAL, vec![condition, yes, no]))
    }

    /// `a || b`.
    fn any_of(&mut self) -> ExprWithDepth {
        self.chain(T::Or, operator::OR, Self::all_of)
    }

    /// `a && b`.
    fn all_of(&mut self) -> ExprWithDepth {
        self.chain(T::And, operator::AND, |parser| parser.relation(0))
    }

    fn chain(&mut self, sign: T, name: &str, term: fn(&mut Self) -> ExprWithDepth) -> ExprWithDepth {
        let follow = FollowSet::maybe(TokenSet::of(&[sign]));
        let mut terms = vec![self.within(follow, term)];
        let mut places = Vec::new();
        while self.kind(1) == sign {
            places.push(self.take().start);
            terms.push(self.within(follow, term));
        }
        ExprWithDepth::balanced(name, terms, &places)
    }

    /// `a == b`. Operators with a lower precedence than `least` are left to the caller.
    fn relation(&mut self, least: u8) -> ExprWithDepth {
        self.depth.relation += 1;
        if self.depth.relation > DEPTH_MAX {
            self.too_deep();
        }
        let mut node = self.within(FollowSet::maybe(RELATIONS), |parser| parser.calc(0));
        while RELATIONS.has(self.kind(1)) && least <= 1 {
            let sign = self.take();
            let right = self.within(FollowSet::maybe(RELATIONS), |parser| parser.relation(2));
            node = ExprWithDepth::operator(sign.start, build::operator_name(sign.kind), vec![node, right]);
        }
        self.depth.relation -= 1;
        node
    }

    /// `a + b * c`.
    fn calc(&mut self, least: u8) -> ExprWithDepth {
        self.depth.calc += 1;
        if self.depth.calc > DEPTH_MAX {
            self.too_deep();
        }
        let follow = FollowSet::maybe(PRODUCTS.and(SUMS));
        let mut node = self.within(follow, |parser| parser.guarded(Self::unary));
        loop {
            let next = match self.kind(1) {
                kind if PRODUCTS.has(kind) && least <= 2 => 3,
                kind if SUMS.has(kind) && least <= 1 => 2,
                _ => break,
            };
            let sign = self.take();
            let right = self.within(follow, |parser| parser.calc(next));
            node = ExprWithDepth::operator(sign.start, build::operator_name(sign.kind), vec![node, right]);
        }
        self.depth.calc -= 1;
        node
    }

    fn unary(&mut self) -> Parsed {
        self.sync(ErrorSite::Unary, EXPR)?;
        let member = |parser: &mut Self| parser.within(FollowSet::END, |parser| parser.guarded(Self::member));
        let (first, sign, name) = match (self.kind(1), self.kind(2)) {
            (T::Minus, T::Int | T::Float) => return Ok(member(self)),
            (T::Minus, next) if !MEMBER.has(next) => return Err(self.no_viable(ErrorSite::Unary, 2)),
            (T::Minus, _) => (MEMBER, T::Minus, operator::NEGATE),
            (T::Not, _) => (EXPR, T::Not, operator::NOT),
            (kind, _) if MEMBER.has(kind) => return Ok(member(self)),
            _ => return Err(self.no_viable(ErrorSite::Unary, 1)),
        };
        let at = self.take().start;
        let mut count = 1;
        loop {
            self.sync_loop(first);
            if self.kind(1) != sign {
                break;
            }
            if sign == T::Minus && !MEMBER.has(self.kind(2)) {
                return Err(self.no_viable(ErrorSite::Signs, 2));
            }
            self.take();
            count += 1;
        }
        let operand = member(self);
        Ok(if count % 2 == 0 { operand } else { ExprWithDepth::unary(at, name, operand) })
    }

    /// A value followed by any number of `.field`, `.call()`, `[index]`.
    fn member(&mut self) -> Parsed {
        let mut node = self.within(FollowSet::maybe(TRAILERS), |parser| parser.guarded(Self::primary));
        loop {
            node = match self.kind(1) {
                T::LBracket => self.index(node)?,
                T::Dot if self.kind(2) == T::Ident && self.kind(3) == T::LParen => self.member_call(node)?,
                T::Dot if FIELD.has(self.kind(2)) => self.select(node),
                T::Dot => return Err(self.no_viable(ErrorSite::Member, 2)),
                _ => return Ok(node),
            };
        }
    }

    fn select(&mut self, operand: ExprWithDepth) -> ExprWithDepth {
        let at = self.take().start;
        let optional = self.take_if(T::Question).is_some();
        let name = self.within(FollowSet::maybe(TRAILERS), Self::name);
        match name {
            Some(name) => self.build_select(at, operand, optional, name),
            None => ExprWithDepth::error(at),
        }
    }

    fn member_call(&mut self, target: ExprWithDepth) -> Parsed {
        self.take();
        let name = self.take();
        let open = self.take();
        let args = self.arguments()?;
        self.expect(ErrorSite::MemberCallEnd, T::RParen, FollowSet::maybe(TRAILERS))?;
        let name = self.text_of(name).to_owned();
        Ok(self.build_call(open.start, &name, Some(target), args))
    }

    /// The arguments in the parentheses of a call.
    fn arguments(&mut self) -> Result<Vec<ExprWithDepth>, SyntaxFault> {
        self.sync(ErrorSite::Arguments, EXPR.and(TokenSet::of(&[T::RParen])))?;
        let mut args = Vec::new();
        if EXPR.has(self.kind(1)) {
            self.within(FollowSet::one(T::RParen), |parser| {
                args.push(parser.within(FollowSet::maybe(TokenSet::of(&[T::Comma])), Self::expr));
                while parser.take_if(T::Comma).is_some() {
                    args.push(parser.within(FollowSet::maybe(TokenSet::of(&[T::Comma])), Self::expr));
                }
            });
        }
        Ok(args)
    }

    fn index(&mut self, target: ExprWithDepth) -> Parsed {
        let at = self.take().start;
        self.sync(ErrorSite::Index, OPTIONAL_EXPR)?;
        let optional = self.take_if(T::Question).is_some();
        let index = self.within(FollowSet::one(T::RBracket), Self::expr);
        self.expect(ErrorSite::IndexEnd, T::RBracket, FollowSet::maybe(TRAILERS))?;
        let name = if optional { operator::OPTIONAL_INDEX } else { operator::INDEX };
        Ok(ExprWithDepth::operator(at, name, vec![target, index]))
    }

    fn primary(&mut self) -> Parsed {
        self.sync(ErrorSite::Primary, MEMBER)?;
        match self.kind(1) {
            T::LParen => {
                self.take();
                let node = self.within(FollowSet::one(T::RParen), Self::expr);
                self.expect(ErrorSite::NestedEnd, T::RParen, FollowSet::END)?;
                Ok(node)
            }
            T::LBracket => self.list(),
            T::LBrace => self.map(),
            T::Dot if self.kind(2) != T::Ident => Err(self.no_viable(ErrorSite::Primary, 2)),
            T::Ident | T::Dot => self.named(),
            kind if MEMBER.has(kind) => Ok(self.within(FollowSet::END, |parser| parser.guarded(Self::literal))),
            _ => Err(self.no_viable(ErrorSite::Primary, 1)),
        }
    }

    /// An identifier, a function call or an object of a named type.
    fn named(&mut self) -> Parsed {
        let after_name = if self.kind(1) == T::Dot { 3 } else { 2 };
        let mut end = after_name;
        while self.kind(end) == T::Dot && self.kind(end + 1) == T::Ident {
            end += 2;
        }
        if self.kind(end) == T::LBrace {
            return self.object(end - 1);
        }
        let start = self.token(1).start;
        let dot = if self.take_if(T::Dot).is_some() { "." } else { "" };
        let name = self.take();
        let text = self.text_of(name);
        let full = format!("{dot}{text}");
        let legal = self.check_reserved(start, text);
        if self.kind(1) != T::LParen {
            return Ok(if legal {
                ExprWithDepth::leaf(Expr::ident(name.start, full))
            } else {
                ExprWithDepth::error(start)
            });
        }
        let open = self.take();
        let args = self.arguments()?;
        self.expect(ErrorSite::CallEnd, T::RParen, FollowSet::END)?;
        Ok(if legal { self.build_call(open.start, &full, None, args) } else { ExprWithDepth::error(start) })
    }

    /// `expr` or `?expr`.
    fn optional_expr(&mut self) -> (bool, ExprWithDepth) {
        if let Err(fault) = self.sync(ErrorSite::OptionalExpr, OPTIONAL_EXPR) {
            let at = self.token(1).start;
            self.give_up(&fault);
            return (false, ExprWithDepth::error(at));
        }
        let optional = self.take_if(T::Question).is_some();
        (optional, self.within(FollowSet::END, Self::expr))
    }

    fn literal(&mut self) -> Parsed {
        let start = self.token(1).start;
        let negative = self.kind(1) == T::Minus;
        if negative && !matches!(self.kind(2), T::Int | T::Float) {
            return Err(self.no_viable(ErrorSite::Literal, 2));
        }
        if negative {
            self.take();
        }
        let token = self.take();
        Ok(self.build_literal(start, token, negative))
    }
}
