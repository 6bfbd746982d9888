//! `PUT /ottla/max-id`: keeps a context from assigning the ids that another registry has used.

use ottla_schema::subject;
use ottla_security::Operation;
use serde::Deserialize;
use serde_json::json;

use super::access::check_name;
use super::{Call, Change, Reply};
use crate::error::Result;
use crate::record::Record;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Reservation {
    max_id: i32,
}

/// The parameter `subject` selects the context, as in a request by id. The highest id never decreases.
pub(super) fn handle(call: &Call<'_>) -> Result<Reply> {
    call.authorize(Operation::Alter, "")?;
    let name = call.request.qualify(call.request.param("subject").unwrap_or_default());
    check_name(&name)?;
    let context = subject::split(&name).0;
    let Reservation { max_id } = call.request.json()?;
    let highest = call.state.highest_id(context);
    let reply = Reply::json(&json!({"maxId": highest.max(max_id)}));
    if max_id <= highest {
        return Ok(reply);
    }
    Ok(reply.after(Change {
        records: vec![call.admit(Record::highest_id(context, max_id))?],
        action: "ReserveSchemaIds",
        subject: subject::qualify(context, ""),
        detail: format!("up to {max_id}"),
    }))
}
