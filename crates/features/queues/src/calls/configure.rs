//! Changes a queue's settings, without undoing a concurrent change.

use tidelog_core::features::Internals;
use tidelog_core::security::audit::changes::Change;
use tidelog_core::{Error, limits};
use tidelog_metadata::{Amendment, QueueChange};
use tidelog_types::{ErrorCode, FeatureLevel};
use tokio::time::Instant;

use super::{Access, QueueHandle, Queues, Response, setting_texts};
use crate::calls::maker::Maker;
use crate::{DeadLetterTarget, Queue, QueueSettings, deleted};

impl QueueHandle {
    /// Applies `edit` to the queue's latest settings. After a conflict, `edit` runs again.
    ///
    /// # Errors
    /// If `edit` fails, the result is invalid, or the caller lacks a permission.
    pub async fn configure<E: From<Error>>(
        &self,
        edit: impl Fn(&mut QueueSettings) -> Result<(), E>,
    ) -> Result<(), E> {
        let attempts = Attempts::start();
        loop {
            let latest = self.latest().await?;
            let mut settings = latest.queue().settings.clone();
            edit(&mut settings)?;
            match latest.amend(settings, Maker::Caller).await {
                Err(error) if attempts.may_follow(&error) => {}
                amended => return Ok(amended?),
            }
        }
    }

    /// The same queue, with all changes that were committed before this call.
    #[inline(never)]
    pub fn latest(&self) -> Response<'_, Self> {
        Box::pin(async move {
            self.queues.refresh().await?;
            let machine = self.target.cluster.machine();
            Self::new(&self.queues, machine.queues().get(self.queue().id).ok_or_else(deleted)?)
        })
    }

    /// Changes the settings in which `settings` differs from this handle's. `maker` applies only if the
    /// dead-letter target is one of them.
    pub(super) fn amend(&self, settings: QueueSettings, maker: Maker) -> Response<'_, ()> {
        Box::pin(async move {
            self.authorize(Access::Configure)?;
            let queue = self.queue();
            let mut checked = settings.clone();
            if settings.dead_letter == queue.settings.dead_letter {
                checked.dead_letter = DeadLetterTarget::Discard;
            }
            self.queues.check_settings(&queue.name, self.topic(), &checked)?;
            maker.check_redrive(
                &self.target.cluster.machine(),
                &queue.name,
                &checked.dead_letter,
            )?;
            let detail = setting_texts::differences(&queue.settings, &settings);
            let audit = Change::new("ConfigureQueue", "Queue", &queue.name, detail);
            self.queues.change(self.queues.amendment(queue, settings, &maker)?, audit).await
        })
    }
}

impl Queues {
    /// The change from the settings of `queue` to `after`, in the best form that the feature level allows.
    pub(super) fn amendment(
        &self,
        queue: &Queue,
        after: QueueSettings,
        maker: &Maker,
    ) -> Result<QueueChange, Error> {
        let level = self.session.core.cluster()?.machine().feature_level();
        let is_redirected = after.dead_letter != queue.settings.dead_letter;
        let delegator = if is_redirected { self.delegator(maker, &after) } else { None };
        Ok(if level >= FeatureLevel::SAFE_DEFAULTS {
            let before = queue.settings.clone();
            QueueChange::Amend(queue.id, Box::new(Amendment { before, after, delegator }))
        } else if is_redirected {
            QueueChange::Redirect(queue.id, Box::new(after), delegator)
        } else {
            QueueChange::Configure(queue.id, Box::new(after))
        })
    }
}

/// Limits the attempts of one change. An attempt conflicts only because another change has succeeded, so
/// the next one needs no backoff.
pub(super) struct Attempts {
    deadline: Instant,
}

impl Attempts {
    pub(super) fn start() -> Self {
        Self { deadline: Instant::now() + limits::ADMIN_TIMEOUT_DEFAULT }
    }

    /// Whether to start again from the latest settings after `error`.
    pub(super) fn may_follow(&self, error: &Error) -> bool {
        error.error_code() == Ok(ErrorCode::ConditionFailed) && Instant::now() < self.deadline
    }
}
