use std::convert::Infallible;
use std::time::Duration;

use tidelog_client::events::{Aggregate, BoxError, DomainEvent, Effect, Event, Saga, Schedule};

use crate::keys::start;
use crate::transactions::eventually;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Invited,
    Expiry,
    Accepted,
    Withdrawn,
}

/// An invitation, which is withdrawn unless it is accepted in time.
#[derive(Debug, Default)]
struct Invitation(Option<Step>);

impl Aggregate for Invitation {
    type Command = Step;
    type Event = Step;
    type Rejection = Infallible;

    fn decide(&self, command: &Step) -> Result<Vec<Step>, Infallible> {
        Ok(match (self.0, *command) {
            (None, Step::Invited) => vec![Step::Expiry, Step::Invited],
            (Some(Step::Invited), end @ (Step::Accepted | Step::Withdrawn)) => vec![end],
            _ => vec![],
        })
    }

    fn evolve(&mut self, event: &Step) {
        self.0 = Some(*event);
    }
}

impl Saga for Invitation {
    fn schedule(event: &Step) -> Schedule {
        match event {
            Step::Expiry => Schedule::After(Duration::from_secs(1)),
            Step::Invited | Step::Withdrawn => Schedule::Now,
            Step::Accepted => Schedule::Never,
        }
    }
}

impl DomainEvent for Step {
    fn encode(&self) -> Result<Event, BoxError> {
        Ok(Event::new("/invitations", format!("{self:?}")))
    }

    fn decode(event: &Event) -> Result<Self, BoxError> {
        let all = [Self::Invited, Self::Expiry, Self::Accepted, Self::Withdrawn];
        Ok(all.into_iter().find(|it| format!("{it:?}") == event.event_type()).ok_or("unknown")?)
    }
}

static MAILS: std::sync::Mutex<Vec<(Step, String)>> = std::sync::Mutex::new(Vec::new());

async fn send_mail(step: Step, idempotency_key: String) -> std::io::Result<()> {
    MAILS.lock().unwrap().push((step, idempotency_key));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invitation_expires_unless_it_is_accepted() -> super::Result {
    let (_cluster, client, _) = start(1, 1, &[]).await;

    let invitations = client.sagas::<Invitation>("invitations");
    invitations.create(3, Duration::from_secs(30)).await?;
    invitations.execute("ada", &Step::Invited).await?;

    let worker = invitations.worker(|effect: Effect<Invitation>| async move {
        if effect.event == Step::Expiry {
            return Ok(Some(Step::Withdrawn));
        }
        send_mail(effect.event, effect.id).await?;
        Ok(None)
    });

    let input = invitations.execute("grace", &Step::Invited).await?.version;
    let input =
        client.keys("invitations").history("grace").versions(input..).next().await?.unwrap();
    assert!(invitations.handle("grace", &Step::Accepted, &input).await?.is_some());
    assert!(invitations.handle("grace", &Step::Accepted, &input).await?.is_none());
    let mut namesake = input.clone();
    namesake.headers.retain(|header| header.name != "ce_source");
    assert!(invitations.handle("grace", &Step::Accepted, &namesake).await?.is_some());
    let queue = invitations.queue();
    let is_idle = async || {
        MAILS.lock().unwrap().len() == 2 && queue.describe().await.unwrap().unfinished() == 0
    };
    let stop = eventually("all steps are done", is_idle);

    worker.concurrency(16).run_until(stop).await?;

    let mails = std::mem::take(&mut *MAILS.lock().unwrap());
    assert!(mails.contains(&(Step::Withdrawn, "invitations/ada/3".to_owned())), "{mails:?}");
    assert_eq!(invitations.load("grace").await?.state.0, Some(Step::Accepted));
    Ok(())
}
