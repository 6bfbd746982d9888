//! The syntax tree of a `.proto` file. Unlike a descriptor, it keeps what a registry's stored text shows: names and
//! numbers as written, and the order of options.

pub(super) const FIELD_NUMBER_MAX: i64 = (1 << 29) - 1;
pub(super) const SCALARS: [&str; 15] = [
    "double", "float", "int32", "int64", "uint32", "uint64", "sint32", "sint64", "fixed32",
    "fixed64", "sfixed32", "sfixed64", "bool", "string", "bytes",
];

#[derive(Clone, Default)]
pub(super) struct File {
    pub(super) syntax: Option<String>,
    pub(super) package: String,
    pub(super) imports: Vec<Import>,
    /// The file's options, types and extensions, as a message without a name.
    pub(super) body: Message,
    pub(super) services: Vec<Service>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Import {
    /// Empty, `public ` or `weak `.
    pub(super) modifier: &'static str,
    pub(super) path: String,
}

#[derive(Clone, Default)]
pub(super) struct Message {
    pub(super) name: String,
    pub(super) options: Options,
    /// One list for each statement.
    pub(super) reserved: Vec<Vec<Reserved>>,
    pub(super) extension_ranges: Vec<(Vec<Reserved>, Options)>,
    pub(super) fields: Vec<Field>,
    pub(super) oneofs: Vec<Oneof>,
    pub(super) messages: Vec<Message>,
    pub(super) enums: Vec<Enum>,
    pub(super) extends: Vec<Extend>,
}

#[derive(Clone, Default)]
pub(super) struct Field {
    pub(super) label: Option<&'static str>,
    /// The key type of a map, whose values are of type `kind`.
    pub(super) key: Option<String>,
    pub(super) kind: TypeName,
    pub(super) name: String,
    pub(super) number: i64,
    pub(super) options: Options,
    /// The body of a proto2 group.
    pub(super) group: Option<Box<Message>>,
}

#[derive(Clone, Default)]
pub(super) struct TypeName {
    pub(super) written: String,
    /// The full name with a leading dot, once linked; `None` for a scalar or an unknown type.
    pub(super) absolute: Option<String>,
}

#[derive(Clone, Default)]
pub(super) struct Oneof {
    pub(super) name: String,
    pub(super) options: Options,
    pub(super) fields: Vec<Field>,
}

#[derive(Clone)]
pub(super) struct Extend {
    pub(super) target: TypeName,
    pub(super) fields: Vec<Field>,
}

#[derive(Clone, Default)]
pub(super) struct Enum {
    pub(super) name: String,
    pub(super) options: Options,
    pub(super) reserved: Vec<Vec<Reserved>>,
    pub(super) constants: Vec<Constant>,
}

#[derive(Clone)]
pub(super) struct Constant {
    pub(super) name: String,
    pub(super) number: i64,
    pub(super) options: Options,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reserved {
    /// An inclusive range; `None` stands for `max`.
    Range(i64, Option<i64>),
    Name(String),
}

#[derive(Clone, Default)]
pub(super) struct Service {
    pub(super) name: String,
    pub(super) options: Options,
    pub(super) methods: Vec<Method>,
}

#[derive(Clone)]
pub(super) struct Method {
    pub(super) name: String,
    /// The request and the response, and whether each is a stream.
    pub(super) types: [(TypeName, bool); 2],
    pub(super) options: Options,
}

/// Names and values. The name of a custom option begins with a parenthesis.
pub(super) type Options = Vec<(String, Value)>;

#[derive(Clone, PartialEq, Eq)]
pub(super) enum Value {
    /// A number, a boolean or an enum constant.
    Word(String),
    Text(Vec<u8>),
    List(Vec<Value>),
    Map(Options),
}

impl Message {
    /// The fields, each with the name of its oneof.
    pub(super) fn members(&self) -> impl Iterator<Item = (Option<&str>, &Field)> {
        let in_oneofs = self
            .oneofs
            .iter()
            .flat_map(|oneof| oneof.fields.iter().map(|field| (Some(&*oneof.name), field)));
        self.fields.iter().map(|field| (None, field)).chain(in_oneofs)
    }

    /// The nested messages and groups.
    pub(super) fn nested(&self) -> Vec<&Self> {
        let fields = self
            .members()
            .map(|(_, field)| field)
            .chain(self.extends.iter().flat_map(|extend| &extend.fields));
        self.messages.iter().chain(fields.filter_map(|field| field.group.as_deref())).collect()
    }

    pub(super) fn nested_mut(&mut self) -> Vec<&mut Self> {
        let oneofs = self.oneofs.iter_mut().flat_map(|oneof| &mut oneof.fields);
        let fields = self
            .fields
            .iter_mut()
            .chain(oneofs)
            .chain(self.extends.iter_mut().flat_map(|extend| &mut extend.fields));
        self.messages
            .iter_mut()
            .chain(fields.filter_map(|field| field.group.as_deref_mut()))
            .collect()
    }

    /// The fields of the message, of each oneof and of each extension block.
    pub(super) fn field_lists(&mut self) -> Vec<&mut Vec<Field>> {
        let oneofs = self.oneofs.iter_mut().map(|oneof| &mut oneof.fields);
        oneofs
            .chain(self.extends.iter_mut().map(|extend| &mut extend.fields))
            .chain([&mut self.fields])
            .collect()
    }

    /// Visits all options outside the nested messages.
    pub(super) fn edit_options(&mut self, edit: &mut dyn FnMut(&mut Options)) {
        edit(&mut self.options);
        self.oneofs.iter_mut().for_each(|oneof| edit(&mut oneof.options));
        self.field_lists().into_iter().flatten().for_each(|field| edit(&mut field.options));
        for enumeration in &mut self.enums {
            edit(&mut enumeration.options);
            enumeration.constants.iter_mut().for_each(|constant| edit(&mut constant.options));
        }
    }

    /// The key and the value, if this is the entry type of a map.
    pub(super) fn map_entry(&self) -> Option<[&Field; 2]> {
        let [key, value] = &self.fields[..] else { return None };
        self.options.contains(&map_entry_option()).then_some(if key.number < value.number {
            [key, value]
        } else {
            [value, key]
        })
    }
}

impl Service {
    pub(super) fn edit_options(&mut self, edit: &mut dyn FnMut(&mut Options)) {
        edit(&mut self.options);
        self.methods.iter_mut().for_each(|method| edit(&mut method.options));
    }
}

impl TypeName {
    pub(super) fn new(written: impl Into<String>) -> Self {
        Self { written: written.into(), absolute: None }
    }

    pub(super) fn resolved(&self) -> &str {
        self.absolute.as_deref().unwrap_or(&self.written)
    }
}

impl File {
    /// The prefix of the absolute names of the file's types.
    pub(super) fn scope(&self) -> String {
        if self.package.is_empty() { String::new() } else { format!(".{}", self.package) }
    }

    pub(super) fn is_proto3(&self) -> bool {
        self.syntax.as_deref() == Some("proto3")
    }
}

pub(super) fn map_entry_option() -> (String, Value) {
    ("map_entry".to_owned(), Value::Word("true".to_owned()))
}

/// Removes underscores, and capitalizes the letter after each.
pub(super) fn camel_case(name: &str) -> String {
    let letters =
        name.chars().zip(" ".chars().chain(name.chars())).filter(|(letter, _)| *letter != '_');
    letters
        .map(|(letter, before)| if before == '_' { letter.to_ascii_uppercase() } else { letter })
        .collect()
}
