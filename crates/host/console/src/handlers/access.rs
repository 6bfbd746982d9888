//! `GET access`: SCRAM users, ACLs and quotas.

use ottla_client::admin::acls::ANY_FILTER;

use super::{Context, Handled};
use crate::api::{Access, Quota, QuotaComponent, QuotaValue, ScramUser};

pub(super) async fn get(ctx: Context<'_>) -> Handled<Access> {
    let mut kafka = ctx.kafka().await?;
    let has_authorizer = ctx.console.cluster.broker.has_authorizer();
    let users = kafka.describe_user_scram_credentials(None).await?;
    let users = users.into_iter().map(|(name, credentials)| ScramUser {
        name,
        mechanisms: credentials.iter().map(|one| one.name()).collect(),
    });
    let acls = if has_authorizer { kafka.describe_acls(&ANY_FILTER).await? } else { Vec::new() };
    let acls = acls.iter().map(ToString::to_string).collect();
    let component = |(kind, name)| QuotaComponent { kind, name };
    let quotas = kafka.describe_client_quotas(&[], false).await?.into_iter().map(|quota| Quota {
        entity: quota.entity.into_iter().map(component).collect(),
        values: quota.values.into_iter().map(|(key, value)| QuotaValue { key, value }).collect(),
    });
    Ok(Access { has_authorizer, users: users.collect(), acls, quotas: quotas.collect() })
}
