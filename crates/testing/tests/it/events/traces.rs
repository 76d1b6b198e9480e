use tidelog_client::events::{Event, Trace, TraceQuery};
use tidelog_client::queue::NewQueue;
use tidelog_client::{ErrorCode, HandlerError, ReadRecord, Record};

use crate::keys::start;
use crate::transactions::eventually;

fn lines(trace: &Trace) -> Vec<String> {
    let line = |it: &tidelog_client::events::TracedEvent| {
        let notes = [
            it.dead_letter.clone(),
            it.missing_cause.clone(),
            it.is_requested.then(|| "*".to_owned()),
        ];
        format!(
            "{} {} {} {}",
            it.depth,
            it.position.topic,
            it.event_type,
            notes.into_iter().flatten().collect::<String>()
        )
    };
    trace.events.iter().map(|it| line(it).trim_end().to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_trace_crosses_queues_dead_letters_and_foreign_events() {
    let (_cluster, client, _) = start(3, 2, &[]).await;
    let (producer, jobs) = (client.producer().build().await.unwrap(), client.queue("jobs"));
    jobs.create(NewQueue::new()).await.unwrap();
    // Another client's events, in structured mode and without positions or a correlation id.
    for attributes in [
        r#""id":"root","type":"Clicked","causationid":"lost""#,
        r#""id":"child","type":"Ordered","causationid":"root""#,
    ] {
        let json = format!(r#"{{"specversion":"1.0","source":"/web",{attributes}}}"#);
        producer
            .send(
                Record::to("t").header("content-type", "application/cloudevents+json").value(json),
            )
            .await
            .unwrap();
    }
    producer.send(Record::to("t").event(Event::new("/web", "Unrelated"))).await.unwrap();
    jobs.send(Event::new("/web", "Job").with("id", "job").with("causationid", "child").into())
        .await
        .unwrap();
    let next = jobs.clone();
    let worker = jobs.worker(move |record: ReadRecord| {
        let next = next.clone();
        async move {
            match record.event().unwrap().event_type() {
                "Job" => Ok(next.send(Event::new("/jobs", "FollowUp").into()).await.map(drop)?),
                _ => Err(HandlerError::poison("out of paper")),
            }
        }
    });
    let trace = async |query| client.trace(query).await.unwrap();
    let is_complete = async || {
        trace(TraceQuery::id("job")).await.events.iter().any(|it| it.dead_letter.is_some())
    };
    worker.run_until(eventually("the dead letter is written", is_complete)).await.unwrap();

    let by_id = trace(TraceQuery::id("job")).await;
    let mut expected = [
        "0 t Clicked lost",
        "1 t Ordered",
        "2 jobs Job *",
        "3 jobs FollowUp",
        "4 jobs.dlq FollowUp out of paper",
    ];
    assert_eq!((lines(&by_id), by_id.topics_searched), (expected.map(str::to_owned).to_vec(), 3));
    (expected[2], expected[4]) = ("2 jobs Job", "4 jobs.dlq FollowUp out of paper*");
    assert_eq!(lines(&trace(TraceQuery::position(&by_id.events[4].position)).await), expected);
    (expected[0], expected[4]) = ("0 t Clicked lost*", "4 jobs.dlq FollowUp out of paper");
    assert_eq!(lines(&trace(TraceQuery::id("root")).await), expected);
    let missing = client.trace(TraceQuery::id("lost")).await.unwrap_err();
    assert!(
        missing.code() == Some(ErrorCode::ResourceNotFound)
            && missing.to_string().contains("3 topics"),
        "{missing}"
    );
}
