//! Validates a JSON payload: references, combinations and the budget.

use super::{Criterion, Model, Node, NodeId};
use crate::InvalidPayload;
use crate::json::{self, Json};
use crate::limits::{DEPTH_MAX, RECURSION_MAX, payload_steps};
use crate::reader::utf8;

pub(crate) fn validate(model: &Model, payload: &[u8]) -> std::result::Result<(), InvalidPayload> {
    let value = json::parse(utf8(payload)?, DEPTH_MAX).map_err(InvalidPayload::new)?;
    let steps = payload_steps(payload, model.nodes.len());
    let mut validator = Validator { model, steps, depth: 0, trials: 0, error: None };
    match validator.check(model.root, &value, &mut []) {
        Ok(()) => Ok(()),
        Err(_) => Err(validator.error.unwrap_or_else(|| {
            InvalidPayload::new("validation exceeds its limit of work; simplify the schema")
        })),
    }
}

pub(super) type Result<T = ()> = std::result::Result<T, Stop>;

pub(super) enum Stop {
    Invalid,
    /// The budget or the depth ran out. Unlike `Invalid`, `not` cannot turn this into a success.
    Exhausted,
}

pub(super) struct Validator<'a> {
    model: &'a Model,
    steps: usize,
    depth: usize,
    /// The number of enclosing calls of `passes`, in which no error is built.
    trials: usize,
    error: Option<InvalidPayload>,
}

impl Validator<'_> {
    /// Marks the members or items that the node evaluates in `evaluated`. That slice is empty
    /// unless an `unevaluatedProperties` or `unevaluatedItems` needs it.
    pub(super) fn check(&mut self, id: NodeId, value: &Json<'_>, evaluated: &mut [bool]) -> Result {
        self.spend(if self.depth < RECURSION_MAX { 1 } else { usize::MAX })?;
        self.depth += 1;
        let result = match self.model.node(id) {
            Node::Any | Node::Reference(_) => Ok(()),
            Node::Never => self.fail(&|| "the schema does not allow this value".into()),
            Node::Typed(typed) => self.typed(typed, value, evaluated),
            Node::Enum(allowed) => self.canonical(value).and_then(|text| {
                self.require(allowed.contains(&text), "the value is not allowed by enum or const")
            }),
            Node::Not(inner) => self.passes(*inner, value, &mut []).and_then(|passes| {
                self.require(!passes, "the value matches the schema under \"not\"")
            }),
            Node::Combination(criterion, ids) => {
                self.combination(*criterion, ids, value, evaluated)
            }
            Node::Conditional([condition, then, otherwise]) => self
                .passes(*condition, value, evaluated)
                .and_then(|it| self.check(if it { *then } else { *otherwise }, value, evaluated)),
            Node::Unevaluated { inner, properties, items } => {
                let rest = if value.as_array().is_some() { items } else { properties };
                self.unevaluated(*inner, *rest, value, evaluated)
            }
        };
        self.depth -= 1;
        result
    }

    /// Checks the member or item at `index` of an object or array.
    pub(super) fn check_child(&mut self, id: NodeId, parent: &Json<'_>, index: usize) -> Result {
        let (key, child) = match parent {
            Json::Object(members) => (Some(&members[index].0), &members[index].1),
            Json::Array(items) => (None, &items[index]),
            _ => return Ok(()),
        };
        self.check(id, child, &mut []).inspect_err(|_| {
            self.error = self.error.take().map(|error| match key {
                Some(key) => error.within(key),
                None => error.within(&index.to_string()),
            });
        })
    }

    pub(super) fn passes(
        &mut self,
        id: NodeId,
        value: &Json<'_>,
        evaluated: &mut [bool],
    ) -> Result<bool> {
        // A subschema that fails evaluates nothing.
        self.spend(evaluated.len())?;
        let mut marks = evaluated.to_vec();
        self.trials += 1;
        let result = self.check(id, value, &mut marks);
        self.trials -= 1;
        match result {
            Ok(()) => evaluated.copy_from_slice(&marks),
            Err(Stop::Invalid) => return Ok(false),
            Err(Stop::Exhausted) => return Err(Stop::Exhausted),
        }
        Ok(true)
    }

    pub(super) fn canonical(&mut self, value: &Json<'_>) -> Result<String> {
        let text = value.canonical();
        self.spend(text.len() / 8)?;
        Ok(text)
    }

    pub(super) fn spend(&mut self, steps: usize) -> Result {
        self.steps = self.steps.checked_sub(steps).ok_or(Stop::Exhausted)?;
        Ok(())
    }

    pub(super) fn require(&mut self, condition: bool, cause: &str) -> Result {
        if condition { Ok(()) } else { self.fail(&|| cause.to_owned()) }
    }

    pub(super) fn fail(&mut self, cause: &dyn Fn() -> String) -> Result {
        if self.trials == 0 {
            self.error = Some(InvalidPayload::new(cause()));
        }
        Err(Stop::Invalid)
    }

    fn combination(
        &mut self,
        criterion: Criterion,
        ids: &[NodeId],
        value: &Json<'_>,
        evaluated: &mut [bool],
    ) -> Result {
        let mut matches = 0;
        for &id in ids {
            if criterion == Criterion::All {
                self.check(id, value, evaluated)?;
            } else if self.passes(id, value, evaluated)? {
                matches += 1;
                if criterion == Criterion::Any && evaluated.is_empty() {
                    break;
                }
            }
        }
        match (criterion, matches) {
            (Criterion::Any | Criterion::One, 0) => {
                self.fail(&|| "the value matches none of the allowed types or schemas".into())
            }
            (Criterion::One, 2..) => self.fail(&|| format!("the value matches {matches} of oneOf")),
            _ => Ok(()),
        }
    }

    fn unevaluated(
        &mut self,
        inner: NodeId,
        rest: Option<NodeId>,
        value: &Json<'_>,
        evaluated: &mut [bool],
    ) -> Result {
        let count = value.as_array().map(<[_]>::len).or(value.as_object().map(<[_]>::len));
        let (Some(rest), Some(count)) = (rest, count) else {
            return self.check(inner, value, evaluated);
        };
        self.spend(count)?;
        let mut marks = vec![false; count];
        self.check(inner, value, &mut marks)?;
        for index in (0..count).filter(|&it| !marks[it]) {
            self.check_child(rest, value, index)?;
        }
        evaluated.fill(true);
        Ok(())
    }
}
