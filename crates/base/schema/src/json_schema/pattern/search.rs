//! Runs a compiled pattern without backtracking.
//!
//! The search follows all paths of the NFA at once, so it runs each instruction at most once per
//! character. A lookaround starts a search of its own, which can make the total superlinear. The
//! caller's budget bounds that.

use super::parse::{Assertion, Direction};
use super::program::{Compiled, Instruction, Program};

/// How many instructions count as one step of a validation or a comparison.
const INSTRUCTIONS_PER_STEP: usize = 16;

/// Returns `None` once `spend` refuses steps.
pub(super) fn search(
    compiled: &Compiled,
    text: &str,
    spend: &mut dyn FnMut(usize) -> bool,
) -> Option<bool> {
    let is_anchored =
        matches!(compiled.main.instructions[0], Instruction::Assert(Assertion::Start));
    let mut search = Search { compiled, text, spend, unpaid: 0 };
    search.run(&compiled.main, 0, is_anchored)
}

struct Search<'a> {
    compiled: &'a Compiled,
    text: &'a str,
    spend: &'a mut dyn FnMut(usize) -> bool,
    /// The instructions that do not yet add up to a step.
    unpaid: usize,
}

impl Search<'_> {
    /// Whether the program matches from `position`, or from a later one unless `is_anchored`.
    fn run(&mut self, program: &Program, mut position: usize, is_anchored: bool) -> Option<bool> {
        let mut visited = Visited::new(program.instructions.len());
        self.count(INSTRUCTIONS_PER_STEP + visited.bits.len())?;
        let mut current = vec![0];
        let mut following = Vec::new();
        while !current.is_empty() {
            let next = self.neighbor(position, program.direction);
            while let Some(index) = current.pop() {
                if !visited.insert(index) {
                    continue;
                }
                match program.instructions[index as usize] {
                    Instruction::Match => return self.count(visited.clear()).map(|()| true),
                    Instruction::Jump(target) => current.push(target),
                    Instruction::Fork(target) => current.extend([target, index + 1]),
                    Instruction::Assert(assertion) => {
                        current.extend(self.holds(assertion, position)?.then_some(index + 1));
                    }
                    Instruction::Char(expected) => {
                        following
                            .extend((next.map(u32::from) == Some(expected)).then_some(index + 1));
                    }
                    Instruction::Class(class) => {
                        let class = &self.compiled.classes[class as usize];
                        let is_member = next.is_some_and(|next| class.contains(next.into()));
                        following.extend(is_member.then_some(index + 1));
                    }
                }
            }
            self.count(visited.clear())?;
            match (next, program.direction) {
                (None, _) => break,
                (Some(next), Direction::Ahead) => position += next.len_utf8(),
                (Some(next), Direction::Behind) => position -= next.len_utf8(),
            }
            following.extend((!is_anchored).then_some(0));
            std::mem::swap(&mut current, &mut following);
        }
        Some(false)
    }

    fn holds(&mut self, assertion: Assertion, position: usize) -> Option<bool> {
        let is_word = |direction| {
            let neighbor = self.neighbor(position, direction);
            neighbor.is_some_and(|neighbor| neighbor.is_ascii_alphanumeric() || neighbor == '_')
        };
        let lookaround = |index: u32| &self.compiled.lookarounds[index as usize];
        Some(match assertion {
            Assertion::Start => position == 0,
            Assertion::End => position == self.text.len(),
            Assertion::WordBoundary => is_word(Direction::Behind) != is_word(Direction::Ahead),
            Assertion::NoWordBoundary => is_word(Direction::Behind) == is_word(Direction::Ahead),
            Assertion::Lookaround(index) => self.run(lookaround(index), position, true)?,
            Assertion::NegativeLookaround(index) => !self.run(lookaround(index), position, true)?,
        })
    }

    fn neighbor(&self, position: usize, direction: Direction) -> Option<char> {
        match direction {
            Direction::Ahead => self.text[position..].chars().next(),
            Direction::Behind => self.text[..position].chars().next_back(),
        }
    }

    fn count(&mut self, instructions: usize) -> Option<()> {
        let total = self.unpaid + instructions;
        self.unpaid = total % INSTRUCTIONS_PER_STEP;
        let steps = total / INSTRUCTIONS_PER_STEP;
        (steps == 0 || (self.spend)(steps)).then_some(())
    }
}

/// The instructions that have run at the current position.
struct Visited {
    bits: Vec<u64>,
    /// The indexes of the set bits, so that clearing them takes no longer than setting them did.
    indexes: Vec<u32>,
}

impl Visited {
    fn new(instructions: usize) -> Self {
        Self { bits: vec![0; instructions.div_ceil(64)], indexes: Vec::new() }
    }

    /// Returns whether the instruction is new.
    fn insert(&mut self, index: u32) -> bool {
        let word = &mut self.bits[index as usize / 64];
        let is_new = *word & 1 << (index % 64) == 0;
        if is_new {
            *word |= 1 << (index % 64);
            self.indexes.push(index);
        }
        is_new
    }

    /// Returns how many instructions there were.
    fn clear(&mut self) -> usize {
        let count = self.indexes.len();
        self.indexes.drain(..).for_each(|index| self.bits[index as usize / 64] = 0);
        count
    }
}
