//! The results of recent changes. The page after a redirect finds its result by a random id, so a
//! link from elsewhere cannot put a message or a command on a page.

use std::collections::VecDeque;
use std::sync::Mutex;

use serde::Serialize;
use tidelog_types::sync::MutexExt;

use crate::random_id;

const NOTICES_MAX: usize = 256;

/// What a change did, and the command that does the same, if there is one.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Notice {
    pub(crate) message: String,
    pub(crate) command: String,
}

#[derive(Default)]
pub(crate) struct Notices(Mutex<VecDeque<(String, Notice)>>);

impl Notices {
    /// Returns the notice's id.
    pub(crate) fn add(&self, notice: Notice) -> String {
        let (mut notices, id) = (self.0.locked(), random_id());
        notices.truncate(NOTICES_MAX - 1);
        notices.push_front((id.clone(), notice));
        id
    }

    /// A notice is shown once.
    pub(crate) fn take(&self, id: &str) -> Option<Notice> {
        let mut notices = self.0.locked();
        let index = notices.iter().position(|(known, _)| known == id)?;
        notices.remove(index).map(|(_, notice)| notice)
    }
}
