//! Checks that the .proto files agree with etcd's: every declared message and service has all of
//! its fields and methods, with etcd's numbers, names and types. `etcd_3_7_3_fields.tsv` was
//! extracted from etcd's own files.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, ServiceDescriptorProto,
};

const ETCD_FIELDS: &str = include_str!("etcd_3_7_3_fields.tsv");

/// A map from the name of a message, enum or service to its fields, values or methods, each as a
/// line of text.
type Declarations = BTreeMap<String, BTreeSet<String>>;

fn etcd_declarations() -> Declarations {
    let mut declarations = Declarations::new();
    for line in ETCD_FIELDS.lines() {
        let (owner, rest) = line.split_once('\t').expect("columns");
        declarations.entry(owner.to_owned()).or_default().insert(rest.to_owned());
    }
    declarations
}

fn our_declarations() -> Declarations {
    let files = prost_types::FileDescriptorSet::decode(tenure_api::DESCRIPTORS)
        .expect("they are generated");
    let mut declarations = Declarations::new();
    // The recorded table covers only these two files.
    for file in files.file.iter().filter(|file| ["rpc.proto", "kv.proto"].contains(&file.name())) {
        file.message_type.iter().for_each(|message| add_message(&mut declarations, "", message));
        file.enum_type.iter().for_each(|values| add_enum(&mut declarations, "", values));
        file.service.iter().for_each(|service| add_service(&mut declarations, service));
    }
    declarations
}

fn add_message(declarations: &mut Declarations, parent: &str, message: &DescriptorProto) {
    let name = format!("{parent}{}", message.name());
    let inside = format!("{name}.");
    message.nested_type.iter().for_each(|nested| add_message(declarations, &inside, nested));
    message.enum_type.iter().for_each(|values| add_enum(declarations, &inside, values));
    let fields = message.field.iter().map(field_line).collect::<BTreeSet<_>>();
    // A message without fields (`StatusRequest`) has no lines in the recorded table either.
    if !fields.is_empty() {
        declarations.insert(name, fields);
    }
}

fn field_line(field: &FieldDescriptorProto) -> String {
    let repeated = if field.label() == Label::Repeated { "repeated " } else { "" };
    let kind = match field.r#type() {
        Type::Bytes => "bytes",
        Type::String => "string",
        Type::Bool => "bool",
        Type::Int64 => "int64",
        Type::Uint64 => "uint64",
        Type::Uint32 => "uint32",
        Type::Message | Type::Enum => field.type_name().rsplit('.').next().unwrap_or_default(),
        other => panic!("{} has type {other:?}, which etcd never uses", field.name()),
    };
    format!("{}\t{}\t{repeated}{kind}", field.number(), field.name())
}

fn add_enum(declarations: &mut Declarations, parent: &str, values: &EnumDescriptorProto) {
    let lines =
        values.value.iter().map(|value| format!("{}\t{}\tenum", value.number(), value.name()));
    declarations.insert(format!("{parent}{}", values.name()), lines.collect());
}

fn add_service(declarations: &mut Declarations, service: &ServiceDescriptorProto) {
    let last = |path: &str| path.rsplit('.').next().unwrap_or_default().to_owned();
    let stream = |yes: bool| if yes { "stream " } else { "" };
    let lines = service.method.iter().map(|method| {
        let input = format!("{}{}", stream(method.client_streaming()), last(method.input_type()));
        let output = format!("{}{}", stream(method.server_streaming()), last(method.output_type()));
        format!("{}\t{input}\t{output}", method.name())
    });
    declarations.insert(format!("rpc {}", service.name()), lines.collect());
}

#[test]
fn proto_declarations_match_etcd() {
    let of_etcd = etcd_declarations();
    let our_declarations = our_declarations();
    assert!(our_declarations.len() > 40, "only {} declarations were found", our_declarations.len());
    for (name, lines) in &our_declarations {
        assert_eq!(Some(lines), of_etcd.get(name), "{name}");
    }
}

#[test]
fn the_services_of_this_release_are_declared() {
    let ours = our_declarations();
    let services: Vec<_> = ours.keys().filter_map(|name| name.strip_prefix("rpc ")).collect();
    assert_eq!(services, ["Cluster", "KV", "Lease", "Maintenance", "Watch"]);
}
