//! P16: a read-committed consumer gets only records of transactions that may have committed.

use std::collections::BTreeSet;

use crate::transactions::Transactions;
use crate::verdict::{Docket, Rule};

pub(crate) fn check(transactions: &Transactions, docket: &mut Docket<'_>) {
    let unaborted = transactions.all.values().filter(|it| it.committed != Some(false));
    let readable: BTreeSet<_> = unaborted.flat_map(|it| &it.records).map(|(id, _)| id).collect();
    for (id, positions) in transactions.reads.iter().filter(|(id, _)| !readable.contains(id)) {
        for place in positions.values() {
            docket.blame(Rule::AbortedRead, *place, || {
                format!("record {id} was read, but it was aborted or never written")
            });
        }
    }
}
