//! Soft and permanent deletion.

use ottla_security::Operation;

use super::access::{ONLY_LIVE, WITH_DELETED};
use super::request::{Selector, context_name};
use super::settings::check_writable;
use super::{Call, Change, Reply};
use crate::error::{Result, fail};
use crate::model::Version;
use crate::record::{Key, Record};

pub(super) fn subject(call: &Call<'_>, name: &str) -> Result<Reply> {
    let subject = call.subject(name, Operation::Delete)?;
    let all = call.existing(&subject, WITH_DELETED)?;
    let is_permanent = call.request.flag("permanent");
    let live: Vec<_> = call.state.live_versions(&subject).collect();
    check_writable(call.state, &subject)?;
    let is_soft_deleted = live.is_empty();
    if is_permanent && !is_soft_deleted {
        fail!(
            SubjectNotSoftDeleted,
            "Subject '{subject}' was not deleted first before being permanently deleted"
        );
    }
    if !is_permanent && is_soft_deleted {
        fail!(
            SubjectSoftDeleted,
            "Subject '{subject}' was soft deleted; set permanent=true to delete it permanently"
        );
    }
    let records = if is_permanent {
        [purge(call, &all)?, settings_tombstones(call, &subject)].concat()
    } else {
        check_unreferenced(call, &live, ONLY_LIVE)?;
        // Compaction keeps only the last such record, so it also covers the versions that earlier ones deleted.
        all.last().map(|last| Record::delete_subject(&last.slot)).into_iter().collect()
    };
    let deleted = if is_permanent { &all } else { &live };
    let reply =
        Reply::json(&deleted.iter().map(|version| version.slot.version).collect::<Vec<_>>());
    let detail = format!("{} version(s), permanent={is_permanent}", deleted.len());
    Ok(reply.after(Change { records, action: "DeleteSubject", subject, detail }))
}

pub(super) fn version(call: &Call<'_>, name: &str, number: &str) -> Result<Reply> {
    let subject = call.subject(name, Operation::Delete)?;
    let version = call.select(&subject, Selector::parse(number)?, WITH_DELETED)?;
    let is_permanent = call.request.flag("permanent");
    check_writable(call.state, &subject)?;
    let slot = &version.slot;
    if is_permanent && !version.is_deleted {
        fail!(
            VersionNotSoftDeleted,
            "{slot} was not deleted first before being permanently deleted"
        );
    }
    if !is_permanent && version.is_deleted {
        fail!(
            VersionSoftDeleted,
            "{slot} was soft deleted; set permanent=true to delete it permanently"
        );
    }
    let records = if is_permanent {
        let is_only_version = call.state.versions(&subject).nth(1).is_none();
        let mut records = purge(call, &[version])?;
        if is_only_version {
            records.extend(settings_tombstones(call, &subject));
        }
        records
    } else {
        check_unreferenced(call, &[version], ONLY_LIVE)?;
        vec![Record::schema(&Version { is_deleted: true, ..version.clone() })]
    };
    let detail = format!("version {}, id {}, permanent={is_permanent}", slot.version, version.id);
    Ok(Reply::json(&slot.version).after(Change {
        records,
        action: "DeleteSchema",
        subject,
        detail,
    }))
}

pub(super) fn context(call: &Call<'_>, name: &str) -> Result<Reply> {
    let name = context_name(name);
    let subject = ottla_schema::subject::qualify(&name, "");
    call.authorize(Operation::Alter, &subject)?;
    if !call.state.in_scope(&subject).is_empty() {
        fail!(
            ContextNotEmpty,
            "the context '{name}' is not empty; delete its subjects permanently first"
        );
    }
    if !call.state.is_declared(&name) {
        return Ok(Reply::default());
    }
    let records = call.state.tombstones(&Key::Context(name));
    Ok(Reply::default().after(Change {
        records,
        action: "DeleteSchemaContext",
        subject,
        detail: String::new(),
    }))
}

/// The records that permanently delete some sorted versions of one context.
pub(super) fn purge(call: &Call<'_>, versions: &[&Version]) -> Result<Vec<Record>> {
    check_unreferenced(call, versions, WITH_DELETED)?;
    let context = versions.first().map(|version| version.slot.context());
    let highest =
        context.map(|context| Record::highest_id(context, call.state.highest_id(context)));
    let tombstones = versions
        .iter()
        .flat_map(|version| call.state.tombstones(&Key::Schema(version.slot.clone())));
    Ok(highest
        .into_iter()
        .chain(call.state.deleted_id_records(versions))
        .chain(tombstones)
        .collect())
}

fn settings_tombstones(call: &Call<'_>, subject: &str) -> Vec<Record> {
    let keys = [Key::Config(subject.to_owned()), Key::Mode(subject.to_owned())];
    keys.iter()
        .filter(|key| call.state.setting(key).is_some())
        .flat_map(|key| call.state.tombstones(key))
        .collect()
}

/// Fails if another version references one of the sorted `versions`. A soft-deleted referrer counts only `with_deleted`.
fn check_unreferenced(call: &Call<'_>, versions: &[&Version], with_deleted: bool) -> Result<()> {
    let blocks = |referrer: &&Version| {
        let is_deleted_too =
            || versions.binary_search_by_key(&&referrer.slot, |version| &version.slot).is_ok();
        (with_deleted || !referrer.is_deleted) && !is_deleted_too()
    };
    for Version { slot, .. } in versions {
        if let Some(referrer) = call.state.referrers(slot).find(blocks) {
            fail!(
                Referenced,
                "One or more references exist to {slot}, such as schema {}; delete them first",
                referrer.id
            );
        }
    }
    Ok(())
}
