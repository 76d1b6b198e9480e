//! Checks the checkout from its stored events: stock is conserved, and every order has either been
//! paid and shipped, or compensated exactly once.

use std::collections::BTreeMap;
use std::fmt;

use super::order::{Progress, Reason};
use super::payment::Outcome;
use super::stock::Change;
use super::{Checkout, ORDERS_PER_CATALOG, QUANTITY, STOCK, catalog, order_id};
use crate::Error;

/// The result of the audit.
#[derive(Debug, Default)]
pub(super) struct Audit {
    shipped: u32,
    cancelled: BTreeMap<Reason, u32>,
    stocked: i64,
    available: i64,
    problems: Vec<String>,
}

/// How often the stock's events name an order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Mentions {
    reserved: u32,
    shipped: u32,
    released: u32,
}

impl Audit {
    /// Returns whether the status view shows every order as finished.
    pub(super) async fn is_final(checkout: &Checkout, orders: u32) -> Result<bool, Error> {
        let (mut rows, mut finished) = (checkout.status.scan(""), 0);
        while let Some(row) = rows.next().await? {
            finished += u32::from(
                row.value.is_some_and(|it| it == "OrderShipped" || it == "OrderCompensated"),
            );
        }
        Ok(finished == orders)
    }

    pub(super) async fn read(checkout: &Checkout, orders: u32) -> Result<Self, Error> {
        let (mut audit, mut mentions) = (Self::default(), BTreeMap::new());
        for (product, units) in (0..orders).step_by(ORDERS_PER_CATALOG as usize).flat_map(catalog) {
            audit.stocked += i64::from(units);
            audit.read_stock(checkout, product, &mut mentions).await?;
        }
        for id in (0..orders).map(order_id) {
            let (order, payment) = (
                checkout.orders.load(id.clone()).await?.state,
                checkout.payments.load(id.clone()).await?.state.0,
            );
            let (stock, is_charged) = (
                mentions.get(&id).copied().unwrap_or_default(),
                payment == Some(Outcome::CardCharged),
            );
            match (&order.progress, order.cancelled_for, stock) {
                (
                    Some(Progress::OrderShipped),
                    None,
                    Mentions { reserved: 1, shipped: 1, released: 0 },
                ) if is_charged => audit.shipped += 1,
                (
                    Some(Progress::OrderCompensated),
                    Some(reason),
                    Mentions { reserved: 0 | 1, shipped: 0, released: 1 },
                ) if !is_charged => {
                    *audit.cancelled.entry(reason).or_default() += 1;
                }
                _ => audit.problems.push(format!("{id}: {order:?}, {payment:?}, {stock:?}")),
            }
        }
        Ok(audit)
    }

    async fn read_stock(
        &mut self,
        checkout: &Checkout,
        product: String,
        mentions: &mut BTreeMap<String, Mentions>,
    ) -> Result<(), Error> {
        let (mut history, mut available) =
            (checkout.client.keys(STOCK).history(product.clone()), 0_i64);
        while let Some(record) = history.next().await? {
            match record.event().ok_or("a stock record is not an event")?.json()? {
                Change::ProductIntroduced { quantity } => available += i64::from(quantity),
                Change::StockReserved { order, quantity } => {
                    available -= i64::from(quantity);
                    mentions.entry(order).or_default().reserved += 1;
                }
                Change::StockShipped { order, .. } => {
                    mentions.entry(order).or_default().shipped += 1
                }
                Change::StockReleased { order, quantity } => {
                    available += i64::from(quantity);
                    mentions.entry(order).or_default().released += 1;
                }
            }
            self.problems.extend(
                (available < 0)
                    .then(|| format!("{product} is negative at version {}", record.version())),
            );
        }
        let loaded = checkout.stock.load(product.clone()).await?.state.available;
        self.problems.extend(
            (available != i64::from(loaded))
                .then(|| format!("the snapshot of {product} gives {loaded}, not {available}")),
        );
        self.available += available;
        Ok(())
    }

    pub(super) fn passed(&self) -> bool {
        self.problems.is_empty()
            && self.stocked == self.available + i64::from(self.shipped * QUANTITY)
    }
}

impl fmt::Display for Audit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { shipped, cancelled, stocked, available, problems } = self;
        writeln!(f, "{shipped} checkouts shipped; compensated once each: {cancelled:?}")?;
        writeln!(f, "stock {stocked} = {available} available + {} shipped", shipped * QUANTITY)?;
        problems.iter().try_for_each(|problem| writeln!(f, "{problem}"))?;
        let verdict = if self.passed() { "passed" } else { "FAILED" };
        write!(
            f,
            "Audit {verdict}: stock must be conserved, and each cancelled order compensated once."
        )
    }
}
