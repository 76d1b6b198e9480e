//! P16: a transaction with an unknown outcome is read in full or not at all. `lost_write` and
//! `aborted_read` cover the transactions whose outcome is known.

use crate::transactions::Transactions;
use crate::verdict::{Docket, Rule};

pub(crate) fn check(transactions: &Transactions, docket: &mut Docket<'_>) {
    for (number, transaction) in transactions.all.iter().filter(|it| it.1.committed.is_none()) {
        let read = transaction.records.iter().find(|(id, _)| transactions.reads.contains_key(id));
        if let (Some((read, _)), Some((id, place))) =
            (read, transactions.missing(transaction).next())
        {
            docket.blame(Rule::TornTransaction, place, || {
                format!(
                    "record {read} of transaction {number} was read, but the final read lacks {id}"
                )
            });
        }
    }
}
