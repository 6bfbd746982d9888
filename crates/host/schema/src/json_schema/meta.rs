//! The meta-schemas of drafts 4 to 2020-12, for a record that contains a schema. A `$ref` to one needs no reference.

use std::ops::RangeInclusive;

use super::{Schema, parse};
use crate::budget::{Budget, Result};
use crate::schema::{Origin, Sources};

const DRAFTS: [(&str, u16); 6] = [
    ("draft-04/", 4),
    ("draft-06/", 6),
    ("draft-07/", 7),
    ("draft/2019-09/", 2019),
    ("draft/2020-12/", 2020),
    ("", 2020),
];

/// Drafts, names, and the schema of each name with single quotes.
type Rule = (RangeInclusive<u16>, &'static str, &'static str);

const DEFINITIONS: &[Rule] = &[
    (4..=4, "positiveInteger positiveIntegerDefault0", "{'$ref':'#/$defs/nonNegativeInteger'}"),
    (4..=2020, "nonNegativeInteger nonNegativeIntegerDefault0", "{'type':'integer','minimum':0}"),
    (4..=2020, "schemaArray", "{'type':'array','minItems':1,'items':{'$ref':'#'}}"),
    (
        4..=2020,
        "simpleTypes",
        "{'enum':['array','boolean','integer','null','number','object','string']}",
    ),
    (
        4..=4,
        "stringArray",
        "{'type':'array','items':{'type':'string'},'uniqueItems':true,'minItems':1}",
    ),
    (6..=2020, "stringArray", "{'type':'array','items':{'type':'string'},'uniqueItems':true}"),
];

const KEYWORDS: &[Rule] = &[
    (4..=4, "id", "{'type':'string'}"),
    (4..=2020, "$schema title description pattern format", "{'type':'string'}"),
    (6..=2020, "$id $ref", "{'type':'string'}"),
    (7..=2020, "$comment contentMediaType contentEncoding", "{'type':'string'}"),
    (2019..=2020, "$anchor $recursiveRef", "{'type':'string'}"),
    (2020..=2020, "$dynamicAnchor $dynamicRef", "{'type':'string'}"),
    (4..=2020, "uniqueItems", "{'type':'boolean'}"),
    (7..=2020, "readOnly", "{'type':'boolean'}"),
    (2019..=2020, "writeOnly deprecated", "{'type':'boolean'}"),
    (4..=2020, "multipleOf", "{'type':'number','exclusiveMinimum':0}"),
    (4..=2020, "minimum maximum", "{'type':'number'}"),
    (4..=4, "exclusiveMinimum exclusiveMaximum", "{'type':'boolean'}"),
    (6..=2020, "exclusiveMinimum exclusiveMaximum", "{'type':'number'}"),
    (4..=2020, "minLength maxLength minItems maxItems minProperties maxProperties", "{'$ref':'#/$defs/nonNegativeInteger'}"),
    (2019..=2020, "minContains maxContains", "{'$ref':'#/$defs/nonNegativeInteger'}"),
    (4..=4, "enum", "{'type':'array','minItems':1,'uniqueItems':true}"),
    (6..=2020, "enum examples", "{'type':'array'}"),
    (4..=2020, "required", "{'$ref':'#/$defs/stringArray'}"),
    (4..=2020, "not", "{'$ref':'#'}"),
    (6..=2020, "contains propertyNames", "{'$ref':'#'}"),
    (7..=2020, "if then else", "{'$ref':'#'}"),
    (2019..=2020, "unevaluatedItems unevaluatedProperties contentSchema", "{'$ref':'#'}"),
    (4..=2020, "additionalProperties", "{'anyOf':[{'type':'boolean'},{'$ref':'#'}]}"),
    (4..=2019, "additionalItems", "{'anyOf':[{'type':'boolean'},{'$ref':'#'}]}"),
    (4..=2019, "items", "{'anyOf':[{'$ref':'#'},{'$ref':'#/$defs/schemaArray'}]}"),
    (2020..=2020, "items", "{'$ref':'#'}"),
    (2020..=2020, "prefixItems", "{'$ref':'#/$defs/schemaArray'}"),
    (4..=2020, "allOf anyOf oneOf", "{'$ref':'#/$defs/schemaArray'}"),
    (4..=2020, "definitions properties patternProperties", "{'type':'object','additionalProperties':{'$ref':'#'}}"),
    (2019..=2020, "$defs dependentSchemas", "{'type':'object','additionalProperties':{'$ref':'#'}}"),
    (2019..=2020, "dependentRequired", "{'type':'object','additionalProperties':{'$ref':'#/$defs/stringArray'}}"),
    (4..=2020, "dependencies", "{'type':'object','additionalProperties':{'anyOf':[{'$ref':'#'},{'$ref':'#/$defs/stringArray'}]}}"),
    (4..=2020, "type", "{'anyOf':[{'$ref':'#/$defs/simpleTypes'},
            {'type':'array','minItems':1,'uniqueItems':true,'items':{'$ref':'#/$defs/simpleTypes'}}]}"),
];

/// The meta-schema, or the part of one, that a `$ref` names.
pub(super) fn find(reference: &str, budget: &Budget<'_>) -> Result<Option<Schema>> {
    let (uri, fragment) = reference.split_once('#').unwrap_or((reference, ""));
    let path =
        uri.split_once("://json-schema.org/").and_then(|(_, path)| path.strip_suffix("schema"));
    let Some((_, draft)) = DRAFTS.into_iter().find(|(known, _)| Some(*known) == path) else {
        return Ok(None);
    };
    let [definitions, keywords] = [DEFINITIONS, KEYWORDS].map(|rules| {
        let rules = rules.iter().filter(|(drafts, ..)| drafts.contains(&draft));
        let members = rules.flat_map(|(_, names, schema)| {
            names.split(' ').map(move |name| format!("'{name}':{schema}"))
        });
        members.collect::<Vec<_>>().join(",")
    });
    let root = match draft {
        4 => {
            "'type':'object','dependencies':{'exclusiveMinimum':['minimum'],'exclusiveMaximum':['maximum']}"
        }
        _ => "'type':['object','boolean']",
    };
    let document = format!("{{{root},'$defs':{{{definitions}}},'definitions':{{{definitions}}},'properties':{{{keywords}}}}}").replace('\'', "\"");
    let text = serde_json::json!({"$ref": format!("meta#{fragment}")}).to_string();
    parse(
        Sources { text: &text, references: &[("meta", &document)], origin: Origin::Stored },
        budget,
    )
    .map(Some)
}
