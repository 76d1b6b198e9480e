//! Sets and lists quotas.

use tidelog_metadata::SecurityChange;
use tidelog_proto::v1::{
    ListQuotasRequest, ListQuotasResponse, Quota, SetQuotasRequest, SetQuotasResponse,
};
use tidelog_types::user::QuotaKey;

use crate::auth::Operation;
use crate::{Error, Session, invalid};

impl Session {
    pub(crate) async fn handle_set_quotas(
        &self,
        request: SetQuotasRequest,
    ) -> Result<SetQuotasResponse, Error> {
        let tables = self.tables_to_change(Operation::AlterConfigs).await?;
        let changes: Vec<_> = request.quotas.into_iter().map(change).collect::<Result<_, _>>()?;
        if request.validate_only {
            return self.validate_changes(&tables, &changes).map(|()| SetQuotasResponse::default());
        }
        Ok(SetQuotasResponse { unconfirmed_broker_ids: self.commit(&tables, changes).await? })
    }

    pub(crate) async fn handle_list_quotas(
        &self,
        _: ListQuotasRequest,
    ) -> Result<ListQuotasResponse, Error> {
        let tables = self.tables_to_read(Operation::DescribeConfigs).await?;
        let mut quotas: Vec<_> = tables.quotas().collect();
        quotas.sort_by_key(|(key, user, _)| (*user, *key));
        let describe = |(key, user, value): (QuotaKey, &str, u64)| Quota {
            user: user.to_owned(),
            key: key.name().to_owned(),
            value: Some(value),
        };
        Ok(ListQuotasResponse { quotas: quotas.into_iter().map(describe).collect() })
    }
}

fn change(Quota { user, key, value }: Quota) -> Result<SecurityChange, Error> {
    let Some(key) = QuotaKey::from_name(&key) else {
        let known: Vec<_> = QuotaKey::ALL.iter().map(|key| key.name()).collect();
        let key = format!("{key:.64}");
        return Err(invalid(format!(
            "the quota {key:?} is not supported: use {}",
            known.join(", ")
        )));
    };
    Ok(SecurityChange::SetQuota(user, key, value))
}
