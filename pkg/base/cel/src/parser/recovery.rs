//! Error recovery: ANTLR's default strategy with cel-go's limits. An unexpected token is deleted if the next one fits.
//! A missing token is inserted if the current one can follow it. Otherwise tokens are skipped until one fits an open
//! rule. After an error, no others are reported until a token matches.

use super::{ExprWithDepth, Parser};
use crate::lexer::escape_blanks;
use crate::token::{Kind, Token, TokenSet};

const RECOVERIES_MAX: usize = 30;
const SKIPPED_MAX: usize = 256;
const ERRORS_MAX: usize = 100;

/// Places in rules where errors are detected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorSite {
    Start,
    Colon,
    Unary,
    Signs,
    Member,
    MemberCallEnd,
    Arguments,
    Index,
    IndexEnd,
    Primary,
    NestedEnd,
    CallEnd,
    Fields,
    FieldsEnd,
    FieldName,
    FieldColon,
    Name,
    Elements,
    ElementsEnd,
    Entries,
    EntriesEnd,
    EntryColon,
    OptionalExpr,
    Literal,
}

/// What can follow: these tokens and, with `ends`, the end of the rule.
#[derive(Clone, Copy, Debug)]
pub struct FollowSet {
    set: TokenSet,
    ends: bool,
}

impl FollowSet {
    /// The rule ends here.
    pub const END: Self = Self { set: TokenSet::NONE, ends: true };

    pub const fn one(kind: Kind) -> Self {
        Self { set: TokenSet::of(&[kind]), ends: false }
    }

    pub const fn must(set: TokenSet) -> Self {
        Self { set, ends: false }
    }

    pub const fn maybe(set: TokenSet) -> Self {
        Self { set, ends: true }
    }
}

/// Why a rule cannot continue.
pub struct SyntaxFault {
    site: ErrorSite,
    kind: FaultKind,
}

enum FaultKind {
    /// The next token is none of these.
    Mismatch(TokenSet),
    /// No alternative matches these tokens; the last one does not fit.
    NoViable(Token, Token),
}

#[derive(Default)]
pub struct RecoveryState {
    /// No token has matched since the last error.
    recovering: bool,
    /// The parser has given up.
    stopped: bool,
    /// Position of the last error, and the sites that met it. A site that meets it again skips the token.
    last_index: Option<usize>,
    last_sites: Vec<ErrorSite>,
    attempts: usize,
    errors: usize,
    /// What can follow each open rule, innermost last.
    follow: Vec<FollowSet>,
}

impl RecoveryState {
    pub fn stopped(&self) -> bool {
        self.stopped
    }
}

impl<'a> Parser<'a> {
    /// The `ahead`th token from here, counted from 1. After the parser has given up, there are none.
    pub(super) fn token(&mut self, ahead: usize) -> Token {
        while self.tokens.len() < self.index + ahead {
            let before = self.issues.count();
            let token = self.lexer.next(&mut self.issues);
            self.recovery.errors += self.issues.count() - before;
            self.recovery.stopped |= self.recovery.errors > ERRORS_MAX;
            self.tokens.push(token);
        }
        if self.recovery.stopped {
            let end = self.text.len();
            return Token { kind: Kind::Eof, start: end, end };
        }
        self.tokens[self.index + ahead - 1]
    }

    pub(super) fn kind(&mut self, ahead: usize) -> Kind {
        self.token(ahead).kind
    }

    /// Consumes a token that is known to fit.
    pub(super) fn take(&mut self) -> Token {
        let token = self.token(1);
        self.fits();
        self.skip();
        token
    }

    pub(super) fn take_if(&mut self, kind: Kind) -> Option<Token> {
        (self.kind(1) == kind).then(|| self.take())
    }

    fn skip(&mut self) {
        if self.kind(1) != Kind::Eof {
            self.index += 1;
        }
    }

    fn fits(&mut self) {
        self.recovery.recovering = false;
        self.recovery.last_index = None;
        self.recovery.last_sites.clear();
    }

    pub(super) fn text_of(&self, token: Token) -> &'a str {
        &self.text[token.start..token.end]
    }

    /// Runs a rule that can be followed by `follow`.
    pub(super) fn within<T>(&mut self, follow: FollowSet, rule: impl FnOnce(&mut Self) -> T) -> T {
        self.recovery.follow.push(follow);
        let value = rule(self);
        self.recovery.follow.pop();
        value
    }

    /// Runs a rule. On an error, reports it and skips to a token with which a surrounding rule can continue.
    pub(super) fn guarded(
        &mut self,
        rule: impl FnOnce(&mut Self) -> Result<ExprWithDepth, SyntaxFault>,
    ) -> ExprWithDepth {
        let at = self.token(1).start;
        rule(self).unwrap_or_else(|fault| {
            self.give_up(&fault);
            ExprWithDepth::error(at)
        })
    }

    /// The same for a rule that fills a list.
    pub(super) fn guarded_list<T>(
        &mut self,
        list: &mut Vec<T>,
        rule: fn(&mut Self, &mut Vec<T>) -> Result<(), SyntaxFault>,
    ) {
        if let Err(fault) = rule(self, list) {
            self.give_up(&fault);
        }
    }

    pub(super) fn give_up(&mut self, fault: &SyntaxFault) {
        self.report(fault);
        self.recover(fault.site);
    }

    /// Before a choice: deletes an unexpected token if the next one is in `first`.
    pub(super) fn sync(&mut self, site: ErrorSite, first: TokenSet) -> Result<(), SyntaxFault> {
        if self.recovery.recovering || first.has(self.kind(1)) || self.delete_one(first) {
            return Ok(());
        }
        Err(SyntaxFault { site, kind: FaultKind::Mismatch(first) })
    }

    /// Inside a loop: skips tokens that do not fit.
    pub(super) fn sync_loop(&mut self, first: TokenSet) {
        if self.recovery.recovering || first.has(self.kind(1)) {
            return;
        }
        self.unwanted(first);
        let stops = first.and(self.recovery_set());
        while self.kind(1) != Kind::Eof && !stops.has(self.kind(1)) {
            self.skip();
        }
    }

    /// Consumes a token of this kind; `next` is what follows it in the rule.
    pub(super) fn expect(&mut self, site: ErrorSite, kind: Kind, next: FollowSet) -> Result<Token, SyntaxFault> {
        if self.kind(1) == kind {
            return Ok(self.take());
        }
        self.attempt();
        let wanted = TokenSet::of(&[kind]);
        if self.delete_one(wanted) {
            return Ok(self.take());
        }
        self.recovery.follow.push(next);
        let after = self.possible();
        self.recovery.follow.pop();
        let here = self.token(1);
        if after.has(here.kind) {
            self.begin_error(here, |shown| format!("missing {wanted} at {shown}"));
            return Ok(Token { kind, start: here.start, end: here.start });
        }
        Err(SyntaxFault { site, kind: FaultKind::Mismatch(wanted) })
    }

    /// The error for tokens that match no alternative, up to the `ahead`th.
    pub(super) fn no_viable(&mut self, site: ErrorSite, ahead: usize) -> SyntaxFault {
        SyntaxFault { site, kind: FaultKind::NoViable(self.token(1), self.token(ahead)) }
    }

    pub(super) fn report(&mut self, fault: &SyntaxFault) {
        let here = self.token(1);
        match fault.kind {
            FaultKind::Mismatch(wanted) => {
                self.begin_error(here, |shown| format!("mismatched input {shown} expecting {wanted}"));
            }
            FaultKind::NoViable(first, last) => {
                let text = match first.kind {
                    Kind::Eof => "<EOF>".to_owned(),
                    _ => escape_blanks(&self.lexer.readable(first.start..last.end)),
                };
                self.begin_error(last, |_| match text.get(1..) {
                    // A reserved word as a field is reported like any token that is not an identifier.
                    Some(word @ ("true" | "false" | "null")) => {
                        format!("mismatched input '{word}' expecting IDENTIFIER")
                    }
                    _ => format!("no viable alternative at input '{text}'"),
                });
            }
        }
    }

    /// Deletes the next token if the one after it is `wanted`.
    fn delete_one(&mut self, wanted: TokenSet) -> bool {
        if !wanted.has(self.kind(2)) || self.kind(1) == Kind::Eof {
            return false;
        }
        self.unwanted(wanted);
        self.skip();
        self.fits();
        true
    }

    fn unwanted(&mut self, wanted: TokenSet) {
        let here = self.token(1);
        self.begin_error(here, |shown| format!("extraneous input {shown} expecting {wanted}"));
    }

    /// Reports an error, unless no token has matched since the last one.
    fn begin_error(&mut self, token: Token, text: impl FnOnce(&str) -> String) {
        if self.recovery.recovering {
            return;
        }
        self.recovery.recovering = true;
        let shown = match token.kind {
            Kind::Eof => "'<EOF>'".to_owned(),
            _ => format!("'{}'", escape_blanks(self.text_of(token))),
        };
        self.tell(token.start, &text(&shown));
    }

    fn tell(&mut self, at: usize, text: &str) {
        if self.recovery.stopped {
            return;
        }
        self.issues.report(at, format!("Syntax error: {text}"));
        self.recovery.errors += 1;
        self.recovery.stopped |= self.recovery.errors > ERRORS_MAX;
    }

    pub(super) fn too_deep(&mut self) {
        if !self.recovery.stopped {
            self.issues.whole(format!("expression recursion limit exceeded: {}", super::DEPTH_MAX));
            self.recovery.stopped = true;
        }
    }

    fn recover(&mut self, site: ErrorSite) {
        self.attempt();
        let mut skipped = 0;
        if self.recovery.last_index == Some(self.index) && self.recovery.last_sites.contains(&site) {
            self.skip();
            skipped += 1;
        }
        self.recovery.last_index = Some(self.index);
        self.recovery.last_sites.push(site);
        let stops = self.recovery_set();
        while self.kind(1) != Kind::Eof && !stops.has(self.kind(1)) {
            if skipped >= SKIPPED_MAX {
                let text = format!("error recovery token lookahead limit exceeded: {SKIPPED_MAX}");
                self.issues.whole(text);
                self.recovery.stopped = true;
                return;
            }
            self.skip();
            skipped += 1;
        }
    }

    fn attempt(&mut self) {
        if self.recovery.attempts == RECOVERIES_MAX && !self.recovery.stopped {
            let at = self.token(1).start;
            self.tell(at, &format!("error recovery attempt limit exceeded: {RECOVERIES_MAX}"));
            self.recovery.stopped = true;
        }
        self.recovery.attempts += 1;
    }

    /// The tokens that are possible here, according to the open rules.
    fn possible(&self) -> TokenSet {
        let mut set = TokenSet::NONE;
        for follow in self.recovery.follow.iter().rev() {
            set = set.and(follow.set);
            if !follow.ends {
                return set;
            }
        }
        set
    }

    /// The tokens with which any open rule can continue.
    fn recovery_set(&self) -> TokenSet {
        self.recovery.follow.iter().fold(TokenSet::NONE, |set, follow| set.and(follow.set))
    }
}
