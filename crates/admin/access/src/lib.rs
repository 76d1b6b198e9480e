//! The commands that decide who may do what: `security`, `user`, `token`, `acl`, `quota` and `context`.
//!
//! `security` writes certificates and admin tokens to local files, and `context` saves addresses and
//! credentials there. The others change the cluster's security tables through its controller.
//!
//! # Invariants
//!
//! - No option takes a secret, and no message quotes one. Secrets come from a file, the environment or
//!   a prompt.
//! - Every command follows the rules in `tidelog-terminal`.

pub mod acl;
pub mod context;
pub mod quota;
pub mod security;
pub mod token;
pub mod user;
