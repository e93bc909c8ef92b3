//! Lists, maps and objects.

use super::build::ExprWithDepth;
use super::recovery::{ErrorSite, FollowSet, SyntaxFault};
use super::{EXPR, FIELD, NAME, OPTIONAL_EXPR, Parsed, Parser};
use crate::ast::{FieldInitializer, ListElement, MapEntry};
use crate::token::{Kind as T, Token, TokenSet};

impl Parser<'_> {
    /// `a.b.C{field: value}`; the name consists of `length` tokens.
    pub(super) fn object(&mut self, length: usize) -> Parsed {
        const END: TokenSet = TokenSet::of(&[T::Comma, T::RBrace]);
        let mut name = String::new();
        for _ in 0..length {
            let token = self.take();
            name.push_str(self.text_of(token));
        }
        let open = self.take();
        self.sync(ErrorSite::Fields, FIELD.and(END))?;
        let mut fields = Vec::new();
        if FIELD.has(self.kind(1)) {
            self.within(FollowSet::must(END), |parser| parser.guarded_list(&mut fields, Self::fields));
        }
        self.end_of_list(ErrorSite::FieldsEnd, T::RBrace)?;
        Ok(ExprWithDepth::object(open.start, name, fields))
    }

    fn fields(&mut self, fields: &mut Vec<(FieldInitializer, usize)>) -> Result<(), SyntaxFault> {
        loop {
            let name = self.within(FollowSet::one(T::Colon), Self::field_name);
            let colon = self.expect(ErrorSite::FieldColon, T::Colon, FollowSet::must(EXPR))?;
            let value = self.within(FollowSet::maybe(TokenSet::of(&[T::Comma])), Self::expr);
            if let Some((optional, name)) = name {
                let name = self.name_text(name);
                fields.push((FieldInitializer { at: colon.start, optional, name, value: value.expr }, value.depth));
            }
            if !self.goes_on(FIELD) {
                return Ok(());
            }
        }
    }

    /// `name` or `?name`.
    fn field_name(&mut self) -> Option<(bool, Token)> {
        if let Err(fault) = self.sync(ErrorSite::FieldName, FIELD) {
            self.give_up(&fault);
            return None;
        }
        let optional = self.take_if(T::Question).is_some();
        self.within(FollowSet::END, Self::name).map(|name| (optional, name))
    }

    /// A name, possibly in backquotes.
    pub(super) fn name(&mut self) -> Option<Token> {
        if let Err(fault) = self.sync(ErrorSite::Name, NAME) {
            self.give_up(&fault);
            return None;
        }
        if NAME.has(self.kind(1)) {
            return Some(self.take());
        }
        let fault = self.no_viable(ErrorSite::Name, 1);
        self.give_up(&fault);
        None
    }

    pub(super) fn list(&mut self) -> Parsed {
        const END: TokenSet = TokenSet::of(&[T::Comma, T::RBracket]);
        let open = self.take();
        self.sync(ErrorSite::Elements, OPTIONAL_EXPR.and(END))?;
        let mut elements = Vec::new();
        if OPTIONAL_EXPR.has(self.kind(1)) {
            self.within(FollowSet::must(END), |parser| {
                loop {
                    let (optional, node) =
                        parser.within(FollowSet::maybe(TokenSet::of(&[T::Comma])), Self::optional_expr);
                    elements.push((ListElement { optional, value: node.expr }, node.depth));
                    if !parser.goes_on(OPTIONAL_EXPR) {
                        return;
                    }
                }
            });
        }
        self.end_of_list(ErrorSite::ElementsEnd, T::RBracket)?;
        Ok(ExprWithDepth::list(open.start, elements))
    }

    pub(super) fn map(&mut self) -> Parsed {
        const END: TokenSet = TokenSet::of(&[T::Comma, T::RBrace]);
        let open = self.take();
        self.sync(ErrorSite::Entries, OPTIONAL_EXPR.and(END))?;
        let mut entries = Vec::new();
        if OPTIONAL_EXPR.has(self.kind(1)) {
            self.within(FollowSet::must(END), |parser| parser.guarded_list(&mut entries, Self::entries));
        }
        self.end_of_list(ErrorSite::EntriesEnd, T::RBrace)?;
        Ok(ExprWithDepth::map(open.start, entries))
    }

    fn entries(&mut self, entries: &mut Vec<(MapEntry, usize)>) -> Result<(), SyntaxFault> {
        loop {
            let (optional, key) = self.within(FollowSet::one(T::Colon), Self::optional_expr);
            self.expect(ErrorSite::EntryColon, T::Colon, FollowSet::must(EXPR))?;
            let value = self.within(FollowSet::maybe(TokenSet::of(&[T::Comma])), Self::expr);
            let depth = key.depth.max(value.depth);
            entries.push((MapEntry { optional, key: key.expr, value: value.expr }, depth));
            if !self.goes_on(OPTIONAL_EXPR) {
                return Ok(());
            }
        }
    }

    /// Consumes a comma if an item follows, which starts with one of `first`.
    fn goes_on(&mut self, first: TokenSet) -> bool {
        let more = self.kind(1) == T::Comma && first.has(self.kind(2));
        if more {
            self.take();
        }
        more
    }

    /// An optional trailing comma, and the closing character of any kind of list.
    fn end_of_list(&mut self, site: ErrorSite, end: T) -> Result<(), SyntaxFault> {
        self.sync(site, TokenSet::of(&[T::Comma, end]))?;
        self.take_if(T::Comma);
        self.expect(site, end, FollowSet::END).map(drop)
    }
}
