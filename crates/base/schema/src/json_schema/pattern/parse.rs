//! Parses a pattern of ECMA-262 (section 22.2.1) with the flag `u`.
//!
//! Many schemas were written for engines without that flag. So we also accept what Annex B adds,
//! where its meaning is clear: escaped punctuation, `[\w-.]`, and a lone `]`, `{` or `}`. An unknown
//! escaped letter is an error, because its author meant something other than the letter.

use super::Memory;
use super::class::{Class, DIGIT, LINE_TERMINATOR, Range, SPACE, WORD};
use crate::error::quote;
use crate::limits::PATTERN_DEPTH_MAX;

type Result<T> = std::result::Result<T, String>;

pub(super) struct Parsed {
    pub(super) root: Expression,
    pub(super) classes: Vec<Class>,
    pub(super) lookarounds: Vec<Lookaround>,
    /// Whether the pattern needs Annex B for something that other dialects read differently, as in
    /// `[[:alpha:]]`, `[]a]` or `\<`.
    pub(super) is_ambiguous: bool,
}

pub(super) enum Expression {
    Char(u32),
    /// An index into [`Parsed::classes`].
    Class(u32),
    Assertion(Assertion),
    Sequence(Vec<Expression>),
    /// There are at least two.
    Alternatives(Vec<Expression>),
    Repeat {
        inner: Box<Expression>,
        min: u32,
        max: Option<u32>,
    },
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Assertion {
    Start,
    End,
    WordBoundary,
    NoWordBoundary,
    /// An index into [`Parsed::lookarounds`].
    Lookaround(u32),
    NegativeLookaround(u32),
}

pub(super) struct Lookaround {
    pub(super) inner: Expression,
    pub(super) direction: Direction,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    Ahead,
    Behind,
}

/// What an escape, or an item in brackets, stands for.
enum Item {
    Char(u32),
    Class(Class),
}

pub(super) fn parse(source: &str, memory: &mut Memory) -> Result<Parsed> {
    let mut parser = Parser {
        rest: source,
        memory,
        classes: Vec::new(),
        lookarounds: Vec::new(),
        is_ambiguous: false,
    };
    let root = parser.alternatives(0)?;
    let Parser { rest: "", classes, lookarounds, is_ambiguous, .. } = parser else {
        return Err("a \")\" has no \"(\"".into());
    };
    Ok(Parsed { root, classes, lookarounds, is_ambiguous })
}

struct Parser<'a> {
    rest: &'a str,
    memory: &'a mut Memory,
    classes: Vec<Class>,
    lookarounds: Vec<Lookaround>,
    is_ambiguous: bool,
}

impl<'a> Parser<'a> {
    fn alternatives(&mut self, depth: usize) -> Result<Expression> {
        if depth > PATTERN_DEPTH_MAX {
            return Err(format!("groups are nested more than {PATTERN_DEPTH_MAX} levels deep"));
        }
        let mut branches = vec![self.sequence(depth)?];
        while self.eat("|") {
            branches.push(self.sequence(depth)?);
        }
        Ok(if branches.len() == 1 {
            branches.remove(0)
        } else {
            Expression::Alternatives(branches)
        })
    }

    fn sequence(&mut self, depth: usize) -> Result<Expression> {
        let mut terms = Vec::new();
        while !self.rest.is_empty() && !self.rest.starts_with(['|', ')']) {
            if self.quantifier().is_some() {
                return Err("a quantifier has nothing to repeat".into());
            }
            let atom = self.atom(depth)?;
            terms.push(match self.quantifier() {
                Some((min, Some(max))) if min > max => {
                    return Err(format!("the numbers in {{{min},{max}}} are out of order"));
                }
                Some((min, max)) => {
                    // A lazy quantifier changes where a match ends, but not whether there is one.
                    self.eat("?");
                    Expression::Repeat { inner: Box::new(atom), min, max }
                }
                None => atom,
            });
        }
        Ok(if terms.len() == 1 { terms.remove(0) } else { Expression::Sequence(terms) })
    }

    fn quantifier(&mut self) -> Option<(u32, Option<u32>)> {
        for (symbol, bounds) in [("*", (0, None)), ("+", (1, None)), ("?", (0, Some(1)))] {
            if self.eat(symbol) {
                return Some(bounds);
            }
        }
        let (min, rest) = split_number(self.rest.strip_prefix('{')?)?;
        let (max, rest) = match rest.strip_prefix(',') {
            Some(rest) => split_number(rest).map_or((None, rest), |(max, rest)| (Some(max), rest)),
            None => (Some(min), rest),
        };
        self.rest = rest.strip_prefix('}')?;
        Some((min, max))
    }

    fn atom(&mut self, depth: usize) -> Result<Expression> {
        let item = match self.next()? {
            '^' => return Ok(Expression::Assertion(Assertion::Start)),
            '$' => return Ok(Expression::Assertion(Assertion::End)),
            '\\' if self.eat("b") => return Ok(Expression::Assertion(Assertion::WordBoundary)),
            '\\' if self.eat("B") => return Ok(Expression::Assertion(Assertion::NoWordBoundary)),
            '(' => return self.group(depth + 1),
            '\\' => {
                self.is_ambiguous |= self.rest.starts_with(['<', '>']);
                self.escape()?
            }
            '.' => self.shorthand(Class::new(LINE_TERMINATOR.into()).negated_if(true))?,
            '[' => Item::Class(self.brackets()?),
            literal => {
                self.is_ambiguous |= matches!(literal, ']' | '{');
                Item::Char(literal.into())
            }
        };
        match item {
            Item::Char(code_point) => Ok(Expression::Char(code_point)),
            Item::Class(class) => {
                self.memory.reserve(size_of::<Class>())?;
                self.classes.push(class);
                Ok(Expression::Class(self.classes.len() as u32 - 1))
            }
        }
    }

    fn group(&mut self, depth: usize) -> Result<Expression> {
        use Assertion::{Lookaround as Positive, NegativeLookaround as Negative};
        type Opening = (Direction, fn(u32) -> Assertion);
        let lookaround: Option<Opening> = match () {
            () if self.eat("?=") => Some((Direction::Ahead, Positive)),
            () if self.eat("?!") => Some((Direction::Ahead, Negative)),
            () if self.eat("?<=") => Some((Direction::Behind, Positive)),
            () if self.eat("?<!") => Some((Direction::Behind, Negative)),
            () => self.skip_group_prefix().map(|()| None)?,
        };
        let inner = self.alternatives(depth)?;
        if !self.eat(")") {
            return Err("a \"(\" is not closed".into());
        }
        let Some((direction, assertion)) = lookaround else { return Ok(inner) };
        self.lookarounds.push(Lookaround { inner, direction });
        Ok(Expression::Assertion(assertion(self.lookarounds.len() as u32 - 1)))
    }

    /// Nothing is captured, so a group's name does not matter.
    fn skip_group_prefix(&mut self) -> Result<()> {
        let is_name = |name: &str| {
            !name.is_empty()
                && name.chars().all(|next| next.is_alphanumeric() || "_$".contains(next))
        };
        if self.eat("?<") {
            self.until('>').filter(|name| is_name(name)).ok_or("a group's name is invalid")?;
        } else if !self.eat("?:") && self.rest.starts_with('?') {
            return Err("\"(?\" must be followed by \":\", \"=\", \"!\" or \"<\"".into());
        }
        Ok(())
    }

    fn brackets(&mut self) -> Result<Class> {
        let is_negated = self.eat("^");
        let mut ranges = Vec::new();
        while !self.eat("]") {
            let first = self.bracket_item()?;
            if self.rest.starts_with("-]") || !self.eat("-") {
                first.add_to(&mut ranges);
                continue;
            }
            match (first, self.bracket_item()?) {
                (Item::Char(first), Item::Char(last)) if first > last => {
                    return Err("a range in brackets is out of order".into());
                }
                (Item::Char(first), Item::Char(last)) => ranges.push((first, last)),
                // Next to a class, the hyphen is literal.
                (first, last) => {
                    [first, Item::Char('-'.into()), last]
                        .into_iter()
                        .for_each(|item| item.add_to(&mut ranges));
                }
            }
        }
        let class = Class::new(ranges).negated_if(is_negated);
        self.memory.reserve(size_of_val(&class.0[..]))?;
        Ok(class)
    }

    fn bracket_item(&mut self) -> Result<Item> {
        match self.next().map_err(|_| "a \"[\" is not closed")? {
            '\\' if self.eat("b") => Ok(Item::Char(0x08)),
            '\\' => self.escape(),
            literal => Ok(Item::Char(literal.into())),
        }
    }

    fn escape(&mut self) -> Result<Item> {
        let letter = self.next()?;
        let class = match letter {
            'd' | 'D' => Class::new(DIGIT.into()),
            'w' | 'W' => Class::new(WORD.into()),
            's' | 'S' => Class::new(SPACE.into()),
            'p' | 'P' => {
                let name = self.braced().ok_or("\\p needs a property in braces")?;
                Class::property(name)
                    .ok_or_else(|| format!("unknown Unicode property {}", quote(name)))?
            }
            '1'..='9' | 'k' => return Err("backreferences can take exponential time".into()),
            _ => {
                let invalid = || format!("invalid escape \\{letter}");
                return self.escaped_char(letter).map(Item::Char).ok_or_else(invalid);
            }
        };
        self.shorthand(class.negated_if(letter.is_ascii_uppercase()))
    }

    fn escaped_char(&mut self, letter: char) -> Option<u32> {
        match letter {
            't' => Some(0x09),
            'n' => Some(0x0a),
            'v' => Some(0x0b),
            'f' => Some(0x0c),
            'r' => Some(0x0d),
            'c' => {
                self.next().ok().filter(char::is_ascii_alphabetic).map(|key| u32::from(key) % 32)
            }
            // `\0`, and the octal escapes of Annex B that cannot be backreferences.
            '0' => self.digits(2, 8).or_else(|| self.digits(1, 8)).or(Some(0)),
            'x' => self.digits(2, 16),
            'u' => self.unicode_escape(),
            _ => (!letter.is_ascii_alphanumeric()).then_some(letter.into()),
        }
    }

    fn unicode_escape(&mut self) -> Option<u32> {
        if let Some(digits) = self.braced() {
            return number(digits, 16).filter(|&code_point| code_point <= char::MAX.into());
        }
        let first = self.digits(4, 16)?;
        let after_first = self.rest;
        if (0xd800..0xdc00).contains(&first)
            && self.eat("\\u")
            && let Some(second @ 0xdc00..0xe000) = self.digits(4, 16)
        {
            return Some(0x10000 + ((first - 0xd800) << 10) + (second - 0xdc00));
        }
        self.rest = after_first;
        Some(first)
    }

    /// A few bytes of source can stand for hundreds of ranges.
    fn shorthand(&mut self, class: Class) -> Result<Item> {
        self.memory.reserve(size_of_val(&class.0[..]))?;
        Ok(Item::Class(class))
    }

    fn digits(&mut self, count: usize, radix: u32) -> Option<u32> {
        let (digits, rest) = self.rest.split_at_checked(count)?;
        number(digits, radix).inspect(|_| self.rest = rest)
    }

    fn braced(&mut self) -> Option<&'a str> {
        if self.eat("{") { self.until('}') } else { None }
    }

    fn until(&mut self, end: char) -> Option<&'a str> {
        let (before, after) = self.rest.split_once(end)?;
        self.rest = after;
        Some(before)
    }

    fn next(&mut self) -> Result<char> {
        let next = self.rest.chars().next().ok_or("the pattern ends in a backslash")?;
        self.rest = &self.rest[next.len_utf8()..];
        Ok(next)
    }

    fn eat(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }
}

impl Item {
    fn add_to(self, ranges: &mut Vec<Range>) {
        match self {
            Self::Char(code_point) => ranges.push((code_point, code_point)),
            Self::Class(class) => ranges.extend(class.0),
        }
    }
}

/// Unlike `from_str_radix`, this refuses a sign.
fn number(digits: &str, radix: u32) -> Option<u32> {
    u32::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'))
}

/// Splits off a leading decimal number. One that overflows is too large to compile anyway.
fn split_number(text: &str) -> Option<(u32, &str)> {
    let (digits, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    (!digits.is_empty()).then(|| (digits.parse().unwrap_or(u32::MAX), rest))
}
