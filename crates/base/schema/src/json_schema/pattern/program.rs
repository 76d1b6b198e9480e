//! Compiles a parsed pattern into the instructions of an NFA, by Thompson's construction.
//!
//! ```text
//! a|b       Fork L1; a; Jump L2; L1: b; L2:
//! a*        L1: Fork L2; a; Jump L1; L2:
//! a+        L1: a; Fork L1
//! a{1,3}    a; Fork L1; a; Fork L1; a; L1:
//! ```

use super::Memory;
use super::class::Class;
use super::parse::{Assertion, Direction, Expression, Parsed};
use crate::limits::PATTERN_INSTRUCTIONS_MAX;

type Result<T = ()> = std::result::Result<T, String>;

#[derive(Debug)]
pub(super) struct Compiled {
    pub(super) main: Program,
    pub(super) lookarounds: Vec<Program>,
    pub(super) classes: Vec<Class>,
}

/// Starts at the first instruction. The last one is `Match`.
#[derive(Debug)]
pub(super) struct Program {
    pub(super) instructions: Box<[Instruction]>,
    /// The program of a lookbehind reads the text backwards.
    pub(super) direction: Direction,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Instruction {
    Char(u32),
    Class(u32),
    Assert(Assertion),
    Jump(u32),
    /// Continues both here and at the target.
    Fork(u32),
    Match,
}

pub(super) fn compile(parsed: Parsed, memory: &mut Memory) -> Result<Compiled> {
    let mut program = |root: &Expression, direction| -> Result<Program> {
        let mut builder = Builder { instructions: Vec::new(), direction };
        builder.expression(root)?;
        builder.push(Instruction::Match)?;
        memory.reserve(size_of::<Program>() + size_of_val(&builder.instructions[..]))?;
        Ok(Program { instructions: builder.instructions.into(), direction })
    };
    let main = program(&parsed.root, Direction::Ahead)?;
    let lookarounds = parsed.lookarounds.iter().map(|look| program(&look.inner, look.direction));
    Ok(Compiled { main, lookarounds: lookarounds.collect::<Result<_>>()?, classes: parsed.classes })
}

struct Builder {
    instructions: Vec<Instruction>,
    direction: Direction,
}

impl Builder {
    /// Always adds an instruction, so that their limit also ends `((){9999}){9999}`.
    fn expression(&mut self, expression: &Expression) -> Result {
        let start = self.end();
        match expression {
            Expression::Char(code_point) => self.push(Instruction::Char(*code_point)),
            Expression::Class(index) => self.push(Instruction::Class(*index)),
            Expression::Assertion(assertion) => self.push(Instruction::Assert(*assertion)),
            Expression::Sequence(terms) => match self.direction {
                Direction::Ahead => terms.iter().try_for_each(|term| self.expression(term)),
                Direction::Behind => terms.iter().rev().try_for_each(|term| self.expression(term)),
            },
            Expression::Alternatives(branches) => self.alternatives(branches),
            Expression::Repeat { inner, min, max: Some(max) } => self.bounded(inner, *min, *max),
            Expression::Repeat { inner, min, max: None } => self.unbounded(inner, *min),
        }?;
        if self.end() == start { self.push(Instruction::Jump(start + 1)) } else { Ok(()) }
    }

    fn alternatives(&mut self, branches: &[Expression]) -> Result {
        let Some((last, others)) = branches.split_last() else { return Ok(()) };
        let mut exits = Vec::new();
        for branch in others {
            let fork = self.placeholder()?;
            self.expression(branch)?;
            exits.push(self.placeholder()?);
            self.point_here([fork], Instruction::Fork);
        }
        self.expression(last)?;
        self.point_here(exits, Instruction::Jump);
        Ok(())
    }

    fn bounded(&mut self, inner: &Expression, min: u32, max: u32) -> Result {
        let mut exits = Vec::new();
        for count in 0..max {
            if count >= min {
                exits.push(self.placeholder()?);
            }
            self.expression(inner)?;
        }
        self.point_here(exits, Instruction::Fork);
        Ok(())
    }

    fn unbounded(&mut self, inner: &Expression, min: u32) -> Result {
        let mut last = self.end();
        if min == 0 {
            self.placeholder()?;
            self.expression(inner)?;
            self.push(Instruction::Jump(last))?;
            self.point_here([last], Instruction::Fork);
            return Ok(());
        }
        for _ in 0..min {
            last = self.end();
            self.expression(inner)?;
        }
        self.push(Instruction::Fork(last))
    }

    /// Adds an instruction for [`Self::point_here`] to replace, and returns its position.
    fn placeholder(&mut self) -> Result<u32> {
        self.push(Instruction::Match).map(|()| self.end() - 1)
    }

    fn point_here(&mut self, from: impl IntoIterator<Item = u32>, kind: fn(u32) -> Instruction) {
        let instruction = kind(self.end());
        from.into_iter().for_each(|position| self.instructions[position as usize] = instruction);
    }

    fn push(&mut self, instruction: Instruction) -> Result {
        if self.instructions.len() == PATTERN_INSTRUCTIONS_MAX {
            return Err("it repeats too often; use minLength and maxLength instead".into());
        }
        self.instructions.push(instruction);
        Ok(())
    }

    fn end(&self) -> u32 {
        self.instructions.len() as u32
    }
}
