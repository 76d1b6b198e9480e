//! The commands that treat a cluster as files: `apply`, `diff` and `cluster export`. `exchange` and `route`
//! are here because the files share their forms.
//!
//! [`apply`] reads the declarations, compares them with the cluster, and builds a plan of steps. `diff`
//! prints that plan, and `apply` runs it.
//!
//! # Invariants
//!
//! - All files are read and validated before the first change.
//! - A plan deletes a resource that the files omit only if the user asked to prune.
//! - Every command follows the rules in `tidelog-terminal`.

pub mod apply;
pub mod exchange;
pub mod route;
