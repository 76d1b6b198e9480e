//! Runs work that decompresses batches on the broker's compute threads, within a memory budget.
//!
//! A batch does not state its decompressed size. So work first gets [`SMALL_BATCH_BYTES_MAX`], which
//! is enough for nearly all batches, and runs again with [`DECOMPRESSED_BYTES_MAX`] if it needs more.
//! Only one such large attempt runs or waits for memory at a time. The budget leaves room for small
//! ones beside it, so that one client's large batches do not hold up the others.

use std::sync::Arc;

use tokio::sync::Semaphore;

use crate::config::Config;
use crate::limits::{self, DECOMPRESSED_BYTES_MAX, DECOMPRESSIONS_MAX, SMALL_BATCH_BYTES_MAX};
use crate::request::task_failed;
use crate::{Core, Error};

/// The memory for decompressed batches.
#[derive(Debug)]
pub(crate) struct DecompressionBudget {
    bytes: Arc<Semaphore>,
    large_attempts: Arc<Semaphore>,
}

impl DecompressionBudget {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            bytes: Arc::new(Semaphore::new(limits::decompression_budget(config))),
            large_attempts: Arc::new(Semaphore::new(DECOMPRESSIONS_MAX)),
        }
    }
}

/// Runs `work`, which gets the most bytes that it may decompress a batch to. If that was too few, as
/// `is_too_large` tells from the result, it runs again with the full limit.
pub async fn decompress<T: Send + 'static>(
    core: &Core,
    work: impl Fn(usize) -> T + Send + 'static,
    is_too_large: impl FnOnce(&T) -> bool,
) -> Result<T, Error> {
    let small = move || (work(SMALL_BATCH_BYTES_MAX), work);
    let (result, work) = compute(core, SMALL_BATCH_BYTES_MAX, small).await?;
    if !is_too_large(&result) {
        return Ok(result);
    }
    decompress_large(core, move || work(DECOMPRESSED_BYTES_MAX)).await
}

/// Runs `work`, which may decompress a batch to the full limit.
pub async fn decompress_large<T: Send + 'static>(
    core: &Core,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Error> {
    let turn = Arc::clone(&core.decompression.large_attempts).acquire_owned().await;
    compute(core, DECOMPRESSED_BYTES_MAX, move || (work(), turn).0).await
}

/// Runs `work` on a compute thread, once `bytes` of the budget are free.
pub(super) async fn compute<T: Send + 'static>(
    core: &Core,
    bytes: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Error> {
    let memory = Arc::clone(&core.decompression.bytes).acquire_many_owned(bytes as u32).await;
    // The closure keeps running if the caller is cancelled, so it must hold the permits.
    let work = move || (work(), memory).0;
    tidelog_raft::compute(&*core.env.node.executor, work).await.map_err(task_failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_attempts_share_the_memory_of_a_large_one_and_fit_beside_it() {
        let budget = DecompressionBudget::new(&Config::default());
        let small_attempts = || budget.bytes.available_permits() / SMALL_BATCH_BYTES_MAX;
        assert_eq!(small_attempts(), 18);
        let _large = budget.bytes.try_acquire_many(DECOMPRESSED_BYTES_MAX as u32).unwrap();
        assert_eq!(small_attempts(), limits::VALIDATIONS_MIN);
    }
}
