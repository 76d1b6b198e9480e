use tidelog_client::keys::{Append, AppendError, Expect};

use crate::keys::{VERSIONED, create, start};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_seat_is_booked_once() -> super::Result {
    let (_cluster, client, _) = start(1, 1, &[]).await;
    create(&client, "seats", 3, &[VERSIONED]).await;

    let seats = client.keys("seats");
    let book = |name| Append::new().put("14C", name).expect("14C", Expect::Absent);
    seats.append(book("ada")).await?;
    let second = seats.append(book("grace")).await;
    assert!(matches!(second, Err(AppendError::Conflict(_))));

    let seat = seats.get("14C").await?;
    assert_eq!(seat.version, 1);
    assert_eq!(seat.value().unwrap(), "ada");
    Ok(())
}
