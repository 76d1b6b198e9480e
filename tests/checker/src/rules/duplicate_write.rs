//! P16: a record of a transaction is read at only one position, however often it was sent.

use crate::history::History;
use crate::transactions::Transactions;
use crate::verdict::{Docket, Rule};

pub(crate) fn check(history: &History, transactions: &Transactions, docket: &mut Docket<'_>) {
    let position = |(log, offset): &(_, u64)| format!("{}@{offset}", history.log_name(*log));
    for (id, positions) in &transactions.reads {
        for (first, (second, place)) in positions.keys().zip(positions.iter().skip(1)) {
            docket.blame(Rule::DuplicateWrite, *place, || {
                format!("record {id} is at both {} and {}", position(first), position(second))
            });
        }
    }
}
