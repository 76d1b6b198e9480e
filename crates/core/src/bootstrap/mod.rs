//! How a broker starts. It reads its [`Identity`] from the data directory. Without one, it forms a
//! new cluster with the other initial brokers (`formation`, `decision`), joins an existing one
//! (`join`), or takes the place of its own lost disk (`replacement`). Brokers exchange identities
//! with their `contacts` in a `handshake` before any Raft message, so a broker with a wiped disk
//! never votes under its old identity. Then `run` opens the metadata Raft group and starts the
//! background tasks, `registry` publishes the broker's addresses, and `data_dir` guards its files.
//! A cluster with the data of an older release serves only after the [raise](crate::operations::raise).

mod contacts;
mod data_dir;
mod decision;
mod formation;
pub(crate) mod handshake;
mod join;
mod levels;
mod registry;
mod replacement;
mod run;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use tidelog_log::disk::{DataLock, LockError};
use tidelog_types::BrokerId;

use self::formation::{Bootstrapped, bootstrap};
use self::handshake::Handshake;
use crate::auth::Authorizer;
use crate::config::Config;
use crate::environment::{Environment, create_dir_all};
use crate::features::Features;
use crate::identity::{Identity, IdentityError};
use crate::startup_error::{FormationError, StartError};
use crate::{Core, Tls, identity};

/// An open data directory. It stays locked until this is dropped.
#[derive(Debug)]
pub struct DataDir {
    identity: Option<Identity>,
    _lock: Option<DataLock>,
}

impl DataDir {
    /// Creates the directory if needed, locks it, and reads the broker's identity.
    #[inline(never)]
    pub fn open<'a>(
        config: &'a Config,
        env: &'a Environment,
    ) -> BoxFuture<'a, Result<Self, StartError>> {
        Box::pin(open_data_dir(config, env))
    }

    /// Creates the broker's core. A broker without an id first waits for the cluster to assign one.
    #[inline(never)]
    pub fn core(
        &self,
        mut config: Config,
        env: Environment,
        authorizer: Arc<dyn Authorizer>,
        tls: Tls,
        features: Box<dyn Features>,
    ) -> BoxFuture<'_, Result<Arc<Core>, StartError>> {
        Box::pin(async move {
            let mut identity = self.identity.clone();
            if config.broker_id.is_none() {
                if identity.is_none() {
                    identity = Some(request_id(&config, &env).await?);
                }
                config.broker_id = identity.as_ref().map(|identity| identity.node().broker.0);
            }
            Ok(Core::new(config, env, identity, authorizer, tls, features))
        })
    }
}

async fn open_data_dir(config: &Config, env: &Environment) -> Result<DataDir, StartError> {
    let (disk, lock) = (Arc::clone(&env.node.disk), env.lock_data_dir);
    let (data, broker) = (config.data_dir.clone(), config.broker_id.map(BrokerId));
    let unusable = |source| StartError::DataDir { path: config.data_dir.clone(), source };
    let open = move || {
        let unusable = |source| StartError::DataDir { path: data.clone(), source };
        create_dir_all(&*disk, &data).map_err(unusable)?;
        let lock = if lock { Some(DataLock::acquire(&data).map_err(locked)?) } else { None };
        let identity = Identity::read(&*disk, &data, broker)?;
        if identity.is_some() {
            identity::joined(&*disk, &data)?;
        }
        Ok(DataDir { identity, _lock: lock })
    };
    env.blocking(open).await.map_err(unusable)?
}

/// Joins the seeds' cluster under an id that the cluster assigns.
async fn request_id(config: &Config, env: &Environment) -> Result<Identity, FormationError> {
    let handshake = Handshake::new(config, env.software.levels, None);
    let Bootstrapped { identity, .. } = bootstrap(config, env, None, &handshake, |_| {}).await?;
    let (disk, data) = (Arc::clone(&env.node.disk), config.data_dir.clone());
    let path = data.clone();
    let joined = env.blocking(move || identity::joined(&*disk, &data)).await;
    joined.map_err(|source| IdentityError::Io { doing: "clean", path, source })??;
    Ok(identity)
}

fn locked(err: LockError) -> StartError {
    match err {
        LockError::Io { data, source } => StartError::DataDir { path: data, source },
        in_use => StartError::Locked(in_use),
    }
}
