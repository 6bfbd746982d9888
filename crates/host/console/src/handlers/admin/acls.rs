//! `GET`, `POST` and `DELETE acls`.

use axum::http::StatusCode;
use ottla_client::admin::acls::{ANY_FILTER, exact_filter, supported_operations};
use ottla_client::admin::plan;
use ottla_metadata::Image;
use ottla_protocol::Uuid;
use ottla_schema::acl_check;
use ottla_security::{Acl, Operation, PatternType, Permission, Resource, ResourceType};
use serde::Deserialize;

use super::{Context, Handled, check_confirmed, check_length, check_required, rejection};
use crate::admin_api::{AclRow, Acls, Changed};
use crate::audit::Change;
use crate::error::ApiError;

/// The body of a change: the ACLs that differ only in their operation.
#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Binding {
    principal: String,
    host: String,
    permission: String,
    operations: Vec<String>,
    resource_type: String,
    pattern_type: String,
    resource_name: String,
    /// To delete, the principal again.
    confirm: Option<String>,
    allow_loss: bool,
}

impl Default for Binding {
    fn default() -> Self {
        Self {
            principal: String::new(),
            host: "*".to_owned(),
            permission: Permission::Allow.to_string(),
            operations: Vec::new(),
            resource_type: String::new(),
            pattern_type: PatternType::Literal.to_string(),
            resource_name: String::new(),
            confirm: None,
            allow_loss: false,
        }
    }
}

pub(super) async fn list(ctx: Context<'_>) -> Handled<Acls> {
    ctx.check(Operation::Describe, Resource::Cluster)?;
    let has_authorizer = ctx.console.cluster.broker.has_authorizer();
    let mut acls = if has_authorizer {
        ctx.kafka().await?.describe_acls(&ANY_FILTER).await?
    } else {
        Vec::new()
    };
    acls.retain(|acl| ctx.matches_search(&[&acl.to_string()]));
    let operations = ResourceType::ALL.iter().map(|kind| {
        let all = supported_operations(*kind).iter().chain([&Operation::All]);
        (kind.name(), all.map(|operation| operation.name()).collect())
    });
    Ok(Acls { page: ctx.page(acls, row)?, has_authorizer, operations: operations.collect() })
}

pub(super) async fn create(ctx: Context<'_>) -> Handled<Changed> {
    let (body, parsed) = ctx.body::<Binding>();
    let work = async {
        parsed?;
        let acls = body.acls()?;
        let is_verbatim = false;
        acls.iter()
            .try_for_each(|acl| acl_check::check(acl, is_verbatim))
            .map_err(ApiError::bad_request)?;
        let mut kafka = ctx.kafka().await?;
        let losses = kafka.losses(plan::Change::AddAcls(&acls)).await;
        ctx.check_consent(&losses, body.allow_loss)?;
        kafka.create_acls(&acls).await.map_err(rejection)?;
        ctx.await_metadata(|image| acls.iter().all(|acl| exists(image, acl))).await;
        let mut added = format!("Added {} for {}.", counted(acls.len()), body.principal);
        let effects = losses.into_iter().map(|loss| loss.message);
        for warning in acls.iter().find_map(acl_check::warning).into_iter().chain(effects) {
            added.push_str(&format!(" Warning: {warning}."));
        }
        Ok(added)
    };
    let change = body.change("CreateAcls", ("add", "added"));
    ctx.administer(change, (Operation::Alter, Resource::Cluster), work).await
}

pub(super) async fn delete(ctx: Context<'_>) -> Handled<Changed> {
    let (body, parsed) = ctx.body::<Binding>();
    let work = async {
        parsed?;
        let acls = body.acls()?;
        check_confirmed(body.confirm.as_deref(), &body.principal)?;
        let filters: Vec<_> = acls.iter().map(exact_filter).collect();
        let mut kafka = ctx.kafka().await?;
        ctx.check_consent(&kafka.losses(plan::Change::RemoveAcls(&acls)).await, body.allow_loss)?;
        let deleted = kafka.delete_acls(&filters).await.map_err(rejection)?;
        ctx.await_metadata(|image| !deleted.iter().any(|acl| exists(image, acl))).await;
        let missing = acls.iter().filter(|acl| !deleted.contains(acl)).map(ToString::to_string);
        let missing = missing.collect::<Vec<_>>().join("; ");
        let done = counted(deleted.len());
        if !missing.is_empty() {
            let message = format!("deleted {done}; not found: {missing}");
            return Err(ApiError::new(StatusCode::NOT_FOUND, message));
        }
        Ok(format!("Deleted {done} of {}.", body.principal))
    };
    let change = body.change("DeleteAcls", ("delete", "deleted"));
    ctx.administer(change, (Operation::Alter, Resource::Cluster), work).await
}

impl Binding {
    /// One ACL per operation. The names have no wildcards, so a deletion cannot match more than it says.
    fn acls(&self) -> Handled<Vec<Acl>> {
        check_required("principal", &self.principal)?;
        check_length("host", &self.host)?;
        check_required("resource_name", &self.resource_name)?;
        let kind = parse("resource_type", &self.resource_type, ResourceType::from_name)?;
        let pattern = parse("pattern_type", &self.pattern_type, PatternType::from_name)?;
        let permission = parse("permission", &self.permission, Permission::from_name)?;
        let operations =
            self.operations.iter().map(|o| parse("operation", o, Operation::from_name));
        let operations = operations.collect::<Handled<std::collections::BTreeSet<_>>>()?;
        if operations.is_empty() {
            return Err(ApiError::bad_request("at least one operation is required"));
        }
        let acl = |operation: Operation| Acl {
            id: Uuid::ZERO,
            resource_type: kind.code(),
            resource_name: self.resource_name.clone(),
            pattern_type: pattern.code(),
            principal: self.principal.clone(),
            host: self.host.clone(),
            operation: operation.code(),
            permission: permission.code(),
        };
        Ok(operations.into_iter().map(acl).collect())
    }

    fn change(&self, api: &'static str, verb: (&'static str, &'static str)) -> Change<'_> {
        let Self {
            principal, host, permission, resource_type, pattern_type, resource_name, ..
        } = self;
        let kind = ResourceType::from_name(resource_type).map_or("UNKNOWN", ResourceType::name);
        let object = format!(
            "the ACL {permission} {} to {principal:?} from {host} on {pattern_type} {kind} \
             {resource_name:?}",
            self.operations.join(",")
        );
        Change { api, resource: (kind, resource_name), verb, object, has_secret: false }
    }
}

fn parse<T>(field: &str, name: &str, from_name: fn(&str) -> Option<T>) -> Handled<T> {
    check_required(field, name)?;
    from_name(name).ok_or_else(|| ApiError::bad_request(format!("unknown {field} {name:?}")))
}

fn exists(image: &Image, acl: &Acl) -> bool {
    image.rules().same_pattern(acl).any(|stored| exact_filter(acl).has(stored))
}

fn counted(count: usize) -> String {
    format!("{count} ACL{}", if count == 1 { "" } else { "s" })
}

fn row(acl: Acl) -> AclRow {
    fn name<T: ToString>(from_code: fn(i8) -> Option<T>, code: i8) -> String {
        from_code(code).map_or_else(|| code.to_string(), |known| known.to_string())
    }
    AclRow {
        warning: acl_check::warning(&acl),
        principal: acl.principal,
        host: acl.host,
        permission: name(Permission::from_code, acl.permission),
        operation: name(Operation::from_code, acl.operation),
        resource_type: name(ResourceType::from_code, acl.resource_type),
        pattern_type: name(PatternType::from_code, acl.pattern_type),
        resource_name: acl.resource_name,
    }
}
