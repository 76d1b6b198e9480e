//! SIGSTOP: a leader that keeps its connections open but stops responding.

use tidelog::demo::leader_now;
use tidelog::local::free_ports;

use crate::command::run_with;
use crate::kafka_client::KafkaClient;
use crate::stage::{Stage, TOPIC, WAIT_MAX, acks_go_on, leader, rounds, until};
use crate::witness::Witness;

#[tokio::test(flavor = "multi_thread")]
async fn frozen_leader_is_replaced_and_comes_back_as_a_follower() {
    let mut stage = Stage::ready().await;
    let (load, acks) = stage.load().await;
    let witness = Witness::start(&stage.cluster.bootstrap()).await;
    for _ in 0..rounds(3) {
        acks_go_on(&load, 50).await;
        let client = stage.client().await;
        let frozen = leader(&client, 0).await;
        stage.cluster.broker_mut(frozen).pause().unwrap();
        acks_go_on(&load, 50).await;
        until("another broker leads", async || {
            matches!(leader_now(&client, TOPIC, 0).await, Ok(Some(leader)) if leader != frozen)
        })
        .await;
        stage.cluster.broker_mut(frozen).resume().unwrap();
        acks_go_on(&load, 50).await;
    }
    stage.cluster.ready(WAIT_MAX).await.unwrap();
    stage.audit_with(load, &acks, witness).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thawed_leader_reports_no_high_watermark_below_an_acked_record() {
    let mut stage = Stage::new().await;
    let addresses =
        Vec::from_iter(free_ports(3).unwrap().iter().map(|port| format!("127.0.0.1:{port}")));
    for (id, address) in (1..).zip(&addresses) {
        let listener = [("TIDELOG_LISTENER_KAFKA_BIND".to_owned(), address.clone())];
        stage.cluster.broker_mut(id).set_variables(listener.into());
    }
    stage.start_all().await;
    stage.create_topic().await;
    for acked in 1..=rounds(3) {
        let frozen = leader(&stage.client().await, 0).await;
        let mut clients = [(); 12].map(|()| KafkaClient::connect(&addresses[frozen as usize - 1]));
        clients.iter_mut().for_each(|client| _ = client.high_watermark(TOPIC));
        stage.cluster.broker_mut(frozen).pause().unwrap();
        let other = &stage.cluster.bootstrap()[frozen as usize % 3];
        run_with(&["produce", TOPIC, "--partition", "0", "-b", other], b"record\n").succeeded();

        // These requests are ready before the broker's timers and heartbeats.
        clients.iter_mut().for_each(|client| client.ask_high_watermark(TOPIC));
        stage.cluster.broker_mut(frozen).resume().unwrap();
        for client in &mut clients {
            let reported = client.receive_high_watermark();
            assert!(reported.is_none_or(|end| end == i64::from(acked)), "{reported:?}");
        }
        stage.cluster.ready(WAIT_MAX).await.unwrap();
    }
}
