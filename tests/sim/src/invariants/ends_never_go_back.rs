//! A partition's high watermark and log start offset never decrease, whichever broker responds.

use tidelog_client::Offset;

/// The highest log start offset and high watermark reported so far.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Ends {
    start: Offset,
    end: Offset,
}

impl Ends {
    /// Checks a new response against the earlier ones.
    pub(crate) fn check(&mut self, start: Offset, end: Offset) -> Result<(), String> {
        let before = *self;
        if start < before.start || end < before.end || start > end {
            return Err(format!("{start}..{end} after {}..{}", before.start, before.end));
        }
        *self = Self { start, end };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_end_that_goes_back_is_found() {
        let mut ends = Ends::default();
        assert_eq!(ends.check(Offset(2), Offset(5)), Ok(()));
        assert_eq!(ends.check(Offset(2), Offset(5)), Ok(()));
        assert!(ends.check(Offset(1), Offset(5)).is_err());
        assert!(ends.check(Offset(2), Offset(4)).is_err());
        assert!(ends.check(Offset(7), Offset(6)).is_err());
        assert_eq!(ends.check(Offset(6), Offset(6)), Ok(()));
    }
}
