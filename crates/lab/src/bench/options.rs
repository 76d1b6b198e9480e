//! Command-line options shared by the `produce`, `consume` and `e2e` benchmarks.

use clap::Args;
use tidelog_client::{Client, TopicName};
use tidelog_terminal::connection::connect;
use tidelog_terminal::{Failure, Globals};

use super::quantity::{self, Unit};

/// The options that describe the load.
#[derive(Args, Clone, Debug)]
pub(super) struct LoadArgs {
    /// Existing topic to use [default: a temporary topic, deleted afterwards]
    #[arg(long)]
    pub(super) topic: Option<TopicName>,
    /// Number of partitions in the temporary topic
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) partitions: u32,
    /// Size of each random value in bytes
    #[arg(long, default_value_t = 1024, value_parser = quantity::parser(Unit::Bytes, 1..=1_000_000_u32))]
    pub(super) size: u32,
    /// Number of clients, each with its own connections
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub(super) clients: u32,
}

impl LoadArgs {
    /// Connects all clients up front, so that they start sending at the same time.
    pub(super) async fn connect(&self, globals: &Globals) -> Result<Vec<Client>, Failure> {
        let mut clients = Vec::new();
        for _ in 0..self.clients {
            clients.push(connect(globals).await?);
        }
        Ok(clients)
    }
}

/// Splits `whole` as evenly as possible among `of` clients, and returns client `number`'s share.
pub(super) fn share(whole: u64, of: u32, number: u32) -> u64 {
    let of = u64::from(of);
    whole / of + u64::from(u64::from(number) < whole % of)
}

#[cfg(test)]
mod tests {
    use super::share;

    #[test]
    fn shares_are_even_and_add_up() {
        for (whole, of, shares) in [
            (10, 3, vec![4, 3, 3]),
            (9, 3, vec![3, 3, 3]),
            (2, 3, vec![1, 1, 0]),
            (0, 2, vec![0, 0]),
        ] {
            assert_eq!((0..of).map(|number| share(whole, of, number)).collect::<Vec<_>>(), shares);
        }
    }
}
