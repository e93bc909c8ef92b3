//! Describes syntax errors in JSON like Go's scanner, whose messages clients and people know.

/// The first syntax error in `text`; `None` if it is valid JSON.
pub fn fault(text: &[u8]) -> Option<String> {
    let mut scanner = JsonScanner { text, at: 0 };
    scanner.document().err().map(|fault| match fault {
        JsonSyntaxFault::End => "unexpected end of JSON input".to_owned(),
        JsonSyntaxFault::Character(byte, place) => format!("invalid character {} {place}", quoted(byte)),
        JsonSyntaxFault::Literal(byte, word, expected) => {
            format!("invalid character {} in literal {word} (expecting {})", quoted(byte), quoted(expected))
        }
        JsonSyntaxFault::Depth => "exceeded max depth".to_owned(),
    })
}

enum JsonSyntaxFault {
    End,
    /// An unexpected byte, and its context.
    Character(u8, &'static str),
    /// An unexpected byte inside `true`, `false` or `null`, and the expected one.
    Literal(u8, &'static str, u8),
    Depth,
}

type Scan = Result<(), JsonSyntaxFault>;

/// Go's own limit.
const DEPTH_MAX: usize = 10_000;

struct JsonScanner<'a> {
    text: &'a [u8],
    at: usize,
}

/// What may follow in the current object or list.
#[derive(Clone, Copy)]
enum ExpectedToken {
    Object,
    List,
}

impl JsonScanner<'_> {
    fn next(&mut self) -> Result<u8, JsonSyntaxFault> {
        let byte = *self.text.get(self.at).ok_or(JsonSyntaxFault::End)?;
        self.at += 1;
        Ok(byte)
    }

    fn peek(&self) -> Option<u8> {
        self.text.get(self.at).copied()
    }

    /// The next byte that is not whitespace.
    fn token(&mut self) -> Result<u8, JsonSyntaxFault> {
        while self.peek().is_some_and(|byte| b" \t\r\n".contains(&byte)) {
            self.at += 1;
        }
        self.next()
    }

    /// A single value with nothing after it. Uses its own stack, because the text determines the depth.
    fn document(&mut self) -> Scan {
        let mut open = Vec::new();
        let first = self.token()?;
        self.value(first, &mut open)?;
        while let Some(outer) = open.last().copied() {
            let byte = self.token()?;
            match (outer, byte) {
                (ExpectedToken::Object, b'}') | (ExpectedToken::List, b']') => drop(open.pop()),
                (ExpectedToken::Object, b',') => {
                    let byte = self.token()?;
                    let byte = self.name(byte)?;
                    self.value(byte, &mut open)?;
                }
                (ExpectedToken::List, b',') => {
                    let byte = self.token()?;
                    self.value(byte, &mut open)?;
                }
                (ExpectedToken::Object, _) => {
                    return Err(JsonSyntaxFault::Character(byte, "after object key:value pair"));
                }
                (ExpectedToken::List, _) => return Err(JsonSyntaxFault::Character(byte, "after array element")),
            }
        }
        match self.token() {
            Ok(byte) => Err(JsonSyntaxFault::Character(byte, "after top-level value")),
            Err(_) => Ok(()),
        }
    }

    /// A value that begins with `byte`. Objects and lists that are not empty stay open after their first value.
    fn value(&mut self, mut byte: u8, open: &mut Vec<ExpectedToken>) -> Scan {
        loop {
            if open.len() > DEPTH_MAX {
                return Err(JsonSyntaxFault::Depth);
            }
            byte = match byte {
                b'{' => match self.token()? {
                    b'}' => return Ok(()),
                    first => {
                        open.push(ExpectedToken::Object);
                        self.name(first)?
                    }
                },
                b'[' => match self.token()? {
                    b']' => return Ok(()),
                    first => {
                        open.push(ExpectedToken::List);
                        first
                    }
                },
                b'"' => return self.string(),
                b'-' | b'0'..=b'9' => return self.number(byte),
                b't' => return self.literal("true"),
                b'f' => return self.literal("false"),
                b'n' => return self.literal("null"),
                _ => return Err(JsonSyntaxFault::Character(byte, "looking for beginning of value")),
            };
        }
    }

    /// A name that begins with `byte`, and the colon. Returns the first byte of the value.
    fn name(&mut self, byte: u8) -> Result<u8, JsonSyntaxFault> {
        if byte != b'"' {
            return Err(JsonSyntaxFault::Character(byte, "looking for beginning of object key string"));
        }
        self.string()?;
        match self.token()? {
            b':' => self.token(),
            other => Err(JsonSyntaxFault::Character(other, "after object key")),
        }
    }

    fn string(&mut self) -> Scan {
        loop {
            match self.next()? {
                b'"' => return Ok(()),
                b'\\' => self.escape()?,
                control @ 0..0x20 => return Err(JsonSyntaxFault::Character(control, "in string literal")),
                _ => {}
            }
        }
    }

    fn escape(&mut self) -> Scan {
        match self.next()? {
            b'b' | b'f' | b'n' | b'r' | b't' | b'\\' | b'/' | b'"' => Ok(()),
            b'u' => (0..4).try_for_each(|_| match self.next()? {
                byte if byte.is_ascii_hexdigit() => Ok(()),
                byte => Err(JsonSyntaxFault::Character(byte, "in \\u hexadecimal character escape")),
            }),
            byte => Err(JsonSyntaxFault::Character(byte, "in string escape code")),
        }
    }

    fn digits(&mut self) {
        while self.peek().is_some_and(|byte| byte.is_ascii_digit()) {
            self.at += 1;
        }
    }

    fn digit(&mut self, place: &'static str) -> Result<u8, JsonSyntaxFault> {
        match self.next()? {
            byte if byte.is_ascii_digit() => Ok(byte),
            byte => Err(JsonSyntaxFault::Character(byte, place)),
        }
    }

    fn number(&mut self, first: u8) -> Scan {
        let first = if first == b'-' { self.digit("in numeric literal")? } else { first };
        if first != b'0' {
            self.digits();
        }
        if self.peek() == Some(b'.') {
            self.at += 1;
            self.digit("after decimal point in numeric literal")?;
            self.digits();
        }
        if self.peek().is_some_and(|byte| b"eE".contains(&byte)) {
            self.at += 1;
            if self.peek().is_some_and(|byte| b"+-".contains(&byte)) {
                self.at += 1;
            }
            self.digit("in exponent of numeric literal")?;
            self.digits();
        }
        Ok(())
    }

    /// The rest of a keyword after its first letter.
    fn literal(&mut self, word: &'static str) -> Scan {
        for expected in word.bytes().skip(1) {
            let byte = self.next()?;
            if byte != expected {
                return Err(JsonSyntaxFault::Literal(byte, word, expected));
            }
        }
        Ok(())
    }
}

/// A byte as Go quotes it.
fn quoted(byte: u8) -> String {
    match byte {
        b'\'' => r"'\''".to_owned(),
        b'"' => "'\"'".to_owned(),
        b'\n' => r"'\n'".to_owned(),
        b'\r' => r"'\r'".to_owned(),
        b'\t' => r"'\t'".to_owned(),
        b'\\' => r"'\\'".to_owned(),
        0x20..0x7f => format!("'{}'", char::from(byte)),
        0..0x20 | 0x7f => format!(r"'\x{byte:02x}'"),
        // Bytes are treated as code points.
        0xa1.. if byte != 0xad => format!("'{}'", char::from(byte)),
        _ => format!(r"'\u{byte:04x}'"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_told_in_the_words_of_go() {
        for (text, fault_text) in [
            ("", "unexpected end of JSON input"),
            ("{\"a\": [1, 2", "unexpected end of JSON input"),
            ("\"abc", "unexpected end of JSON input"),
            ("x", "invalid character 'x' looking for beginning of value"),
            ("[1,]", "invalid character ']' looking for beginning of value"),
            ("{]", "invalid character ']' looking for beginning of object key string"),
            ("{\"a\":1,}", "invalid character '}' looking for beginning of object key string"),
            ("{\"a\" 1}", "invalid character '1' after object key"),
            ("{\"a\":1 \"b\":2}", "invalid character '\"' after object key:value pair"),
            ("[1 2]", "invalid character '2' after array element"),
            ("{} {}", "invalid character '{' after top-level value"),
            ("nil", "invalid character 'i' in literal null (expecting 'u')"),
            ("trues", "invalid character 's' after top-level value"),
            ("-x", "invalid character 'x' in numeric literal"),
            ("01", "invalid character '1' after top-level value"),
            ("1.x", "invalid character 'x' after decimal point in numeric literal"),
            ("1e+'", r"invalid character '\'' in exponent of numeric literal"),
            ("\"\\q\"", "invalid character 'q' in string escape code"),
            ("\"\\u00g0\"", "invalid character 'g' in \\u hexadecimal character escape"),
            ("\"a\nb\"", r"invalid character '\n' in string literal"),
            ("\u{1}", r"invalid character '\x01' looking for beginning of value"),
        ] {
            assert_eq!(fault(text.as_bytes()).as_deref(), Some(fault_text), "{text}");
        }
        for text in ["{}", " [1, -0.5e-7, \"\\u00e4\", true, {\"a\": {}}] ", "null", "0"] {
            assert_eq!(fault(text.as_bytes()), None, "{text}");
        }
        assert_eq!(fault("[".repeat(20_000).as_bytes()).as_deref(), Some("exceeded max depth"));
    }
}
