//! Sets of code points.

use regex_syntax::hir::{self, HirKind};

/// The first and the last code point. These are not `char`s, because a pattern can name surrogates.
pub(super) type Range = (u32, u32);

pub(super) const DIGIT: &[Range] = &[(0x30, 0x39)];
pub(super) const WORD: &[Range] = &[(0x30, 0x39), (0x41, 0x5a), (0x5f, 0x5f), (0x61, 0x7a)];
pub(super) const LINE_TERMINATOR: &[Range] = &[(0x0a, 0x0a), (0x0d, 0x0d), (0x2028, 0x2029)];
pub(super) const SPACE: &[Range] = &[
    (0x09, 0x0d),
    (0x20, 0x20),
    (0xa0, 0xa0),
    (0x1680, 0x1680),
    (0x2000, 0x200a),
    (0x2028, 0x2029),
    (0x202f, 0x202f),
    (0x205f, 0x205f),
    (0x3000, 0x3000),
    (0xfeff, 0xfeff),
];

/// The ranges are sorted, and neither overlap nor touch.
#[derive(Debug)]
pub(super) struct Class(pub(super) Vec<Range>);

impl Class {
    pub(super) fn new(mut ranges: Vec<Range>) -> Self {
        ranges.sort_unstable();
        ranges.dedup_by(|next, kept| {
            let touches = next.0 <= kept.1 + 1;
            if touches {
                kept.1 = kept.1.max(next.1);
            }
            touches
        });
        ranges.shrink_to_fit();
        Self(ranges)
    }

    /// The code points with a Unicode property, such as `L` or `Script=Greek`.
    pub(super) fn property(name: &str) -> Option<Self> {
        name.bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"_=".contains(&byte))
            .then_some(())?;
        let ranges = match regex_syntax::parse(&format!("\\p{{{name}}}")).ok()?.into_kind() {
            HirKind::Class(hir::Class::Unicode(class)) => {
                class.iter().map(|range| (range.start().into(), range.end().into())).collect()
            }
            // The library turns a class of one character into a literal.
            HirKind::Literal(literal) => {
                let only = str::from_utf8(&literal.0).ok()?.chars().next()?;
                vec![(only.into(), only.into())]
            }
            _ => return None,
        };
        Some(Self::new(ranges))
    }

    pub(super) fn negated_if(self, is_negated: bool) -> Self {
        if !is_negated {
            return self;
        }
        let end = u32::from(char::MAX) + 1;
        let gap_starts = [0].into_iter().chain(self.0.iter().map(|range| range.1 + 1));
        let gap_ends = self.0.iter().map(|range| range.0).chain([end]);
        let gaps = gap_starts.zip(gap_ends).filter(|(start, end)| start < end);
        Self(gaps.map(|(start, end)| (start, end - 1)).collect())
    }

    pub(super) fn contains(&self, code_point: u32) -> bool {
        let index = self.0.partition_point(|range| range.1 < code_point);
        self.0.get(index).is_some_and(|range| range.0 <= code_point)
    }
}
