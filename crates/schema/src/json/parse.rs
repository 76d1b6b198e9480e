//! A strict parser for JSON (RFC 8259) with a depth limit.

use std::borrow::Cow;

use super::{Json, Number};
use crate::error::quote;
use crate::limits::DEPTH_MAX;

/// Parses one value whose arrays and objects nest at most `depth_max` deep.
///
/// Duplicate keys are refused: consumers might not use the same one that was validated.
pub(crate) fn parse(text: &str, depth_max: usize) -> Result<Json<'_>, String> {
    let mut parser = Parser { text, position: 0, depth_max };
    let value = parser.value(0).and_then(|value| match parser.peek_token() {
        None => Ok(value),
        Some(_) => Err("unexpected text after the value".into()),
    });
    value.map_err(|cause| parser.explain(&cause))
}

struct Parser<'a> {
    text: &'a str,
    position: usize,
    depth_max: usize,
}

impl<'a> Parser<'a> {
    /// Adds the current position to the cause of an error.
    fn explain(&self, cause: &str) -> String {
        let before = self.text.as_bytes().get(..self.position).unwrap_or_default();
        let is_trailing_comma = before.trim_ascii_end().ends_with(b",")
            && matches!(self.rest().first(), Some(b'}' | b']'));
        let cause = if is_trailing_comma { "remove the trailing comma" } else { cause };
        match before.split(|byte| *byte == b'\n').count() {
            1 => format!("invalid JSON at byte {}: {cause}", self.position),
            line => format!("invalid JSON in line {line}: {cause}"),
        }
    }

    fn value(&mut self, depth: usize) -> Result<Json<'a>, String> {
        match self.peek_token() {
            Some(b'[' | b'{') if depth == self.depth_max => {
                // A schema's limit is higher, because each of its types takes several levels.
                Err(format!("types or values are nested more than {DEPTH_MAX} levels deep"))
            }
            Some(b'[') => self.array(depth + 1),
            Some(b'{') => self.object(depth + 1),
            Some(b'"') => self.string().map(Json::String),
            Some(b'-' | b'0'..=b'9') => self.number().map(Json::Number),
            _ if self.eat("null") => Ok(Json::Null),
            _ if self.eat("true") => Ok(Json::Bool(true)),
            _ if self.eat("false") => Ok(Json::Bool(false)),
            _ => Err("expected a value".into()),
        }
    }

    fn array(&mut self, depth: usize) -> Result<Json<'a>, String> {
        self.position += 1;
        let mut items = Vec::new();
        while !self.eat_token(b']') {
            if !items.is_empty() && !self.eat_token(b',') {
                return Err("expected ',' or ']'".into());
            }
            items.push(self.value(depth)?);
        }
        Ok(Json::Array(items))
    }

    fn object(&mut self, depth: usize) -> Result<Json<'a>, String> {
        self.position += 1;
        let mut members = Vec::new();
        while !self.eat_token(b'}') {
            if !members.is_empty() && !self.eat_token(b',') {
                return Err("expected ',' or '}'".into());
            }
            let key = self.string()?;
            if !self.eat_token(b':') {
                return Err("expected ':'".into());
            }
            members.push((key, self.value(depth)?));
        }
        members.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        match members.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            Some(pair) => Err(format!("the key {} appears twice", quote(&pair[0].0))),
            None => Ok(Json::Object(members)),
        }
    }

    fn string(&mut self) -> Result<Cow<'a, str>, String> {
        if !self.eat_token(b'"') {
            return Err("expected a string".into());
        }
        let mut text = Cow::Borrowed(self.plain_text());
        while !self.eat("\"") {
            if !self.eat("\\") {
                return Err("a string is not closed, or contains a control character".into());
            }
            text.to_mut().push(self.escape().ok_or("invalid escape sequence")?);
            text.to_mut().push_str(self.plain_text());
        }
        Ok(text)
    }

    fn plain_text(&mut self) -> &'a str {
        let start = self.position;
        self.skip(|byte| !matches!(byte, b'"' | b'\\' | 0..0x20));
        &self.text[start..self.position]
    }

    fn escape(&mut self) -> Option<char> {
        let letter = *self.rest().first()?;
        self.position += 1;
        Some(match letter {
            b'"' | b'\\' | b'/' => char::from(letter),
            b'b' => '\u{8}',
            b'f' => '\u{c}',
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            b'u' => {
                let first = self.code_unit()?;
                let is_pair = (0xd800..0xdc00).contains(&first) && self.eat("\\u");
                let second = if is_pair { self.code_unit()? } else { 0 };
                char::decode_utf16([first, second]).next()?.ok()?
            }
            _ => return None,
        })
    }

    fn code_unit(&mut self) -> Option<u16> {
        let digits = self.rest().get(..4)?;
        self.position += 4;
        digits.iter().try_fold(0, |unit, &it| Some(unit << 4 | char::from(it).to_digit(16)? as u16))
    }

    fn number(&mut self) -> Result<Number, String> {
        let start = self.position;
        self.eat("-");
        let mut valid = self.eat("0") || self.digits();
        if self.eat(".") {
            valid &= self.digits();
        }
        if self.eat("e") || self.eat("E") {
            let _ = self.eat("+") || self.eat("-");
            valid &= self.digits();
        }
        let text = &self.text[start..self.position];
        if let Ok(integer) = text.parse() {
            return Ok(Number::Integer(integer));
        }
        match text.parse::<f64>().ok().filter(|it| valid && it.is_finite()) {
            Some(it) if it.fract() == 0.0 && it.abs() < 1e38 => Ok(Number::Integer(it as i128)),
            Some(it) => Ok(Number::Float(it)),
            None => Err("a number is malformed or out of range".into()),
        }
    }

    fn digits(&mut self) -> bool {
        self.skip(|byte| byte.is_ascii_digit()) > 0
    }

    fn peek_token(&mut self) -> Option<u8> {
        self.skip(|byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r'));
        self.rest().first().copied()
    }

    fn eat_token(&mut self, token: u8) -> bool {
        let found = self.peek_token() == Some(token);
        self.position += usize::from(found);
        found
    }

    fn eat(&mut self, word: &str) -> bool {
        let found = self.rest().starts_with(word.as_bytes());
        self.position += if found { word.len() } else { 0 };
        found
    }

    fn skip(&mut self, matches: impl Fn(u8) -> bool) -> usize {
        let count = self.rest().iter().take_while(|&&byte| matches(byte)).count();
        self.position += count;
        count
    }

    fn rest(&self) -> &'a [u8] {
        &self.text.as_bytes()[self.position..]
    }
}
