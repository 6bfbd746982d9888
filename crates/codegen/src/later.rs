//! Emits the fields that a released struct has gained since its release.
//!
//! A released struct is exhaustive, so it cannot gain a member. Its later fields form a second struct, which
//! lives in the private part of `unknown_tagged_fields`. `Deref` gives them the syntax of ordinary fields.

use std::fmt::Write as _;

use super::emit::{default_value, field_doc, rust_type};
use super::names::snake;
use super::schema::{Field, Message, Struct};

/// Later fields of a fixed size need no allocation up to this total. Every struct with tagged fields is as
/// large as the largest such group, so larger groups are boxed.
const INLINE_BYTES_MAX: usize = 16;

/// The later fields of one released struct.
pub(crate) struct LaterFields<'a> {
    message: &'a Message,
    st: &'a Struct,
    fields: Vec<&'a Field>,
}

impl<'a> LaterFields<'a> {
    /// Returns `None` if the struct has no later field.
    pub(crate) fn of(message: &'a Message, st: &'a Struct) -> Option<Self> {
        let fields: Vec<_> = st.fields.iter().filter(|field| st.is_later(field)).collect();
        (!fields.is_empty()).then_some(Self { message, st, fields })
    }

    pub(crate) fn type_name(&self) -> String {
        format!("{}LaterFields", self.st.name)
    }

    fn variant(&self) -> String {
        if self.st.name == self.message.name {
            self.st.name.clone()
        } else {
            format!("{}{}", self.message.name, self.st.name)
        }
    }

    fn is_inline(&self) -> bool {
        let size: Option<usize> = self.fields.iter().map(|field| field.ty.fixed_size()).sum();
        size.is_some_and(|size| size <= INLINE_BYTES_MAX)
    }

    /// The statement that moves the decoded `later` into the struct `m`.
    pub(crate) fn store(&self) -> String {
        let charge = if self.is_inline() {
            ""
        } else {
            "d.charge(size_of_val(&later), \"(later fields)\")?;\n"
        };
        format!(
            "if later != Default::default() {{
{charge}m.unknown_tagged_fields.later = super::LaterFields::{}(later.into());
}}",
            self.variant()
        )
    }

    /// Emits the second struct, and the released struct's access to it.
    pub(crate) fn emit(&self, out: &mut String) {
        let (mut members, mut defaults, mut builders) =
            (String::new(), String::new(), String::new());
        for field in &self.fields {
            let (name, ty) = (snake(&field.name), rust_type(field));
            let _ = writeln!(members, "/// {}.\npub {name}: {ty},", field_doc(field));
            let _ = writeln!(defaults, "{name}: {},", default_value(field));
            let _ = writeln!(
                builders,
                "#[must_use]\npub fn with_{name}(mut self, value: {ty}) -> Self {{ self.{name} = value; self }}"
            );
        }
        let (owner, later, variant) = (&self.st.name, self.type_name(), self.variant());
        let _ = writeln!(
            out,
            "#[doc(hidden)]
#[derive(Debug, Clone, PartialEq)]
pub struct {later} {{\n{members}}}
impl Default for {later} {{\nfn default() -> Self {{ Self {{\n{defaults}}} }} }}
#[doc(hidden)]
impl {owner} {{\n{builders}}}
#[doc(hidden)]
impl std::ops::Deref for {owner} {{
type Target = {later};
#[inline]
fn deref(&self) -> &{later} {{
static DEFAULT: std::sync::LazyLock<{later}> = std::sync::LazyLock::new(Default::default);
match &self.unknown_tagged_fields.later {{
super::LaterFields::{variant}(fields) => fields,
_ => &DEFAULT,
}} }} }}
#[doc(hidden)]
impl std::ops::DerefMut for {owner} {{
#[inline]
fn deref_mut(&mut self) -> &mut {later} {{
let later = &mut self.unknown_tagged_fields.later;
if !matches!(later, super::LaterFields::{variant}(_)) {{
*later = super::LaterFields::{variant}(Default::default());
}}
let super::LaterFields::{variant}(fields) = later else {{ unreachable!() }};
fields
}} }}"
        );
    }
}

/// `enum LaterFields`, with a variant for each released struct that has later fields.
pub fn storage(messages: &[Message]) -> String {
    let (mut variants, mut defaults, mut comparisons) =
        (String::new(), String::new(), String::new());
    for message in messages {
        for later in message.structs.iter().filter_map(|st| LaterFields::of(message, st)) {
            let variant = later.variant();
            let ty = format!("{}::{}", snake(&message.name), later.type_name());
            let (stored, value) = if later.is_inline() {
                (ty, "*fields")
            } else {
                (format!("Box<{ty}>"), "**fields")
            };
            let _ = writeln!(variants, "{variant}({stored}),");
            let _ = writeln!(defaults, "Self::{variant}(fields) => {value} == Default::default(),");
            let _ = writeln!(comparisons, "(Self::{variant}(a), Self::{variant}(b)) => a == b,");
        }
    }
    format!(
        "/// The later fields of one released struct. `Defaults` equals any variant with default values.
#[derive(Debug, Clone, Default)]
pub(crate) enum LaterFields {{\n#[default]\nDefaults,\n{variants}}}
impl LaterFields {{
pub(crate) fn is_default(&self) -> bool {{
match self {{\nSelf::Defaults => true,\n{defaults}}} }} }}
impl PartialEq for LaterFields {{
fn eq(&self, other: &Self) -> bool {{
match (self, other) {{\n{comparisons}_ => self.is_default() && other.is_default(),\n}} }} }}
impl Eq for LaterFields {{}}
"
    )
}
