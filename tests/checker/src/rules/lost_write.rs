//! P16: every record of a committed transaction is in the final read.

use crate::transactions::Transactions;
use crate::verdict::{Docket, Rule};

pub(crate) fn check(transactions: &Transactions, docket: &mut Docket<'_>) {
    for (number, transaction) in transactions.all.iter().filter(|it| it.1.committed == Some(true)) {
        for (id, place) in transactions.missing(transaction) {
            docket.blame(Rule::LostWrite, place, || {
                format!("transaction {number} committed, but the final read lacks its record {id}")
            });
        }
    }
}
