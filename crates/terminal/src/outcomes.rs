//! Collects the results of a command whose items can fail independently.

use std::process::ExitCode;

use crate::{Exit, Failure};

/// Counts the successful items and keeps the errors of the failed ones.
#[derive(Debug, Default)]
pub struct Outcomes {
    succeeded: usize,
    failed: Vec<Failure>,
}

impl Outcomes {
    /// Records a successful item.
    pub fn succeed(&mut self) {
        self.succeeded += 1;
    }

    /// Records a failed item.
    pub fn fail(&mut self, failure: Failure) {
        self.failed.push(failure);
    }

    /// Records an item's result, and returns its value if it succeeded.
    pub fn record<T>(&mut self, result: Result<T, impl Into<Failure>>) -> Option<T> {
        self.succeeded += usize::from(result.is_ok());
        result.map_err(|error| self.fail(error.into())).ok()
    }

    /// Returns success, or all failures. Their exit code is 3 if at least one item succeeded.
    pub fn finish(self) -> Result<ExitCode, Failure> {
        let Some(mut failure) = self.failed.into_iter().reduce(Failure::and) else {
            return Ok(ExitCode::SUCCESS);
        };
        if self.succeeded > 0 {
            failure = failure.exit(Exit::Partial);
        }
        Err(failure)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exit_code_distinguishes_partial_from_total_failure() {
        let finish = |succeeded, failed| {
            let failed = (0..failed).map(|at| Failure::new(format!("item {at}"))).collect();
            Outcomes { succeeded, failed }.finish()
        };
        assert_eq!(finish(2, 0).unwrap(), ExitCode::SUCCESS);
        assert_eq!(finish(0, 2).unwrap_err().exit_code(), ExitCode::from(1));
        let some = finish(1, 2).unwrap_err();
        assert_eq!(some.exit_code(), ExitCode::from(3));
        assert_eq!(some.to_string(), "item 0\nitem 1");
    }
}
