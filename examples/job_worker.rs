//! Works on a queue, one job at a time, until Ctrl-C.
//!
//! ```text
//! cargo run --example job_worker -- BOOTSTRAP QUEUE [--fixed]
//! ```
//!
//! A job whose value ends in `poison` fails every time, and so becomes a dead letter. With `--fixed`
//! it succeeds, as it would after a bug fix and a redrive.

#![expect(clippy::print_stdout, reason = "the example prints each job")]

use tidelog_client::{Client, HandlerError, ReadRecord};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (bootstrap, queue, is_fixed) = match arguments.as_slice() {
        [bootstrap, queue] => (bootstrap, queue, false),
        [bootstrap, queue, flag] if flag == "--fixed" => (bootstrap, queue, true),
        _ => return Err("expected BOOTSTRAP QUEUE [--fixed]".into()),
    };
    let client = Client::builder(bootstrap.split(',')).connect().await?;
    let worker = client.queue(queue).worker(move |record| handle(record, is_fixed));
    let stats = worker.run_until(async { drop(tokio::signal::ctrl_c().await) }).await?;
    eprintln!("{stats:?}");
    Ok(())
}

async fn handle(record: ReadRecord, is_fixed: bool) -> Result<(), HandlerError> {
    let value = record.value.ok_or_else(|| HandlerError::poison("the job has no value"))?;
    let (job, worker) = (str::from_utf8(&value).map_err(HandlerError::poison)?, std::process::id());
    println!("{worker} started {job}");
    tokio::time::sleep(std::time::Duration::from_millis(1)).await;
    if job.ends_with("poison") && !is_fixed {
        println!("{worker} failed {job}");
        return Err(HandlerError::transient("the job is poison"));
    }
    println!("{worker} finished {job}");
    Ok(())
}
