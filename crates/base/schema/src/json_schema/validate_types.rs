//! Validates a JSON value against the keywords of its type.

use std::collections::{BTreeSet, HashSet};

use super::validate::{Result, Stop, Validator};
use super::{Array, Kind, Object, Pattern, Typed};
use crate::error::quote;
use crate::json::{Json, Number};

impl Validator<'_> {
    pub(super) fn typed(&mut self, typed: &Typed, value: &Json<'_>, marks: &mut [bool]) -> Result {
        match (&typed.kind, value) {
            (Kind::Null, Json::Null) | (Kind::Boolean, Json::Bool(_)) => Ok(()),
            (Kind::Number { is_integer, multiple_of }, Json::Number(number))
                if !is_integer || number.is_integer() =>
            {
                self.number(typed, *number, *multiple_of)
            }
            (Kind::String(pattern), Json::String(text)) => {
                self.string(typed, text, pattern.as_deref())
            }
            (Kind::Array(array), Json::Array(_)) => self.array(typed, array, value, marks),
            (Kind::Object(object), Json::Object(_)) => self.object(typed, object, value, marks),
            (kind, _) if typed.is_declared => self.fail(&|| format!("expected {}", kind.name())),
            _ => Ok(()),
        }
    }

    fn number(&mut self, typed: &Typed, number: Number, multiple_of: Option<Number>) -> Result {
        if let Some(divisor) = multiple_of.filter(|&it| !number.is_multiple_of(it)) {
            return self.fail(&|| format!("{number} is not a multiple of {divisor}"));
        }
        self.limits(typed, "", number)
    }

    fn string(&mut self, typed: &Typed, text: &str, pattern: Option<&Pattern>) -> Result {
        if !typed.limits.is_empty() {
            self.spend(text.len() / 8)?;
            self.limits(typed, "Length", count(text.chars().count()))?;
        }
        match pattern {
            Some(pattern) if !self.matches(pattern, text)? => {
                self.fail(&|| format!("the string does not match {}", quote(pattern.source())))
            }
            _ => Ok(()),
        }
    }

    fn array(
        &mut self,
        typed: &Typed,
        array: &Array,
        value: &Json<'_>,
        marks: &mut [bool],
    ) -> Result {
        let items = value.as_array().unwrap_or_default();
        self.limits(typed, "Items", count(items.len()))?;
        self.spend(items.len())?;
        let mut contained = 0;
        for (index, item) in items.iter().enumerate() {
            if let Some(id) = array.prefix.get(index).copied().or(array.rest) {
                self.check_child(id, value, index)?;
                mark(marks, index);
            }
            if let Some(id) = array.contains
                && self.passes(id, item, &mut [])?
            {
                contained += 1;
                mark(marks, index);
            }
        }
        if array.contains.is_some() {
            let is_enough = contained > 0 || typed.limit("minContains").is_some();
            self.require(is_enough, "no item matches the schema under \"contains\"")?;
            self.limits(typed, "Contains", count(contained))?;
        }
        if array.is_unique { self.unique(items) } else { Ok(()) }
    }

    fn unique(&mut self, items: &[Json<'_>]) -> Result {
        let mut seen = HashSet::new();
        for item in items {
            let is_new = seen.insert(self.canonical(item)?);
            self.require(is_new, "the items are not unique")?;
        }
        Ok(())
    }

    fn object(
        &mut self,
        typed: &Typed,
        object: &Object,
        value: &Json<'_>,
        marks: &mut [bool],
    ) -> Result {
        let members = value.as_object().unwrap_or_default();
        self.limits(typed, "Properties", count(members.len()))?;
        self.required(&object.required, value)?;
        for (index, (key, _)) in members.iter().enumerate() {
            self.spend(1 + key.len() / 8)?;
            if self.property(object, value, index, key)? {
                mark(marks, index);
            }
            if let Some(names) = object.dependent_required.get(&**key) {
                self.required(names, value)?;
            }
            if let Some(&id) = object.dependent_schemas.get(&**key) {
                self.check(id, value, marks)?;
            }
        }
        Ok(())
    }

    /// Returns whether a schema applied to the property.
    fn property(
        &mut self,
        object: &Object,
        of: &Json<'_>,
        index: usize,
        key: &str,
    ) -> Result<bool> {
        if let Some(id) = object.names
            && !self.passes(id, &Json::String(key.into()), &mut [])?
        {
            self.fail(&|| format!("propertyNames does not allow the name {}", quote(key)))?;
        }
        let mut applied = false;
        for (pattern, id) in &object.patterns {
            if self.matches(pattern, key)? {
                self.check_child(*id, of, index)?;
                applied = true;
            }
        }
        let id = object.properties.get(key).copied().or(object.additional.filter(|_| !applied));
        id.map_or(Ok(applied), |id| self.check_child(id, of, index).map(|()| true))
    }

    fn required(&mut self, names: &BTreeSet<String>, value: &Json<'_>) -> Result {
        for name in names {
            self.spend(1)?;
            if value.get(name).is_none() {
                return self.fail(&|| format!("the required property {} is missing", quote(name)));
            }
            self.spend(name.len() / 8)?;
        }
        Ok(())
    }

    /// Applies the limits whose keywords end with `suffix`.
    fn limits(&mut self, typed: &Typed, suffix: &str, actual: Number) -> Result {
        for (limit, bound) in typed.limits.iter().filter(|it| it.0.keyword.ends_with(suffix)) {
            if !(limit.allows)(&actual, bound) {
                return self.fail(&|| format!("{} is {bound}, but found {actual}", limit.keyword));
            }
        }
        Ok(())
    }

    fn matches(&mut self, pattern: &Pattern, text: &str) -> Result<bool> {
        pattern.matches(text, &mut |steps| self.spend(steps).is_ok()).ok_or(Stop::Exhausted)
    }
}

fn count(count: usize) -> Number {
    Number::Integer(count as i128)
}

fn mark(marks: &mut [bool], index: usize) {
    if let Some(mark) = marks.get_mut(index) {
        *mark = true;
    }
}
