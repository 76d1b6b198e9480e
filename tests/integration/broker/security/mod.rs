//! Authentication, ACLs, quotas and auditing. `tests/compat` repeats the logins with other clients.

mod audit;
mod guarded;
mod limits;
mod logins;
mod matrix;
mod modes;
mod revocation;
