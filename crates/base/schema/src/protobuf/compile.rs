//! Compiles a Protobuf schema together with its imports.

use std::panic::{AssertUnwindSafe, catch_unwind};

use base64::prelude::{BASE64_STANDARD, Engine};
use prost_reflect::{DescriptorPool, FileDescriptor};
use prost_types::FileDescriptorProto;
use tidelog_types::schema::SCHEMA_BYTES_MAX;

use super::descriptor::{Descriptor, malformed};
use super::print::print;
use super::{Model, builtin, screen};
use crate::error::quote;
use crate::{Dependency, InvalidSchema};

type Result<T = ()> = std::result::Result<T, InvalidSchema>;

/// The file name of the schema itself, as in Confluent's registry.
const ROOT: &str = "default";

/// The largest file whose link errors have line numbers. The linker scans all source locations for
/// each error and each option.
const LOCATED_BYTES_MAX: usize = 32 << 10;

pub(crate) struct Parsed {
    pub(crate) model: Model,
    pub(crate) text: String,
    pub(crate) normalized: String,
    pub(crate) file: FileDescriptor,
}

pub(crate) fn parse(text: &str, dependencies: &[Dependency]) -> Result<Parsed> {
    // The libraries were written for trusted files. If they panic, only this request should fail.
    catch_unwind(AssertUnwindSafe(|| compile(text, dependencies)))
        .unwrap_or_else(|_| Err(InvalidSchema::new("the Protobuf compiler failed on this schema")))
}

fn compile(text: &str, dependencies: &[Dependency]) -> Result<Parsed> {
    let mut pool = DescriptorPool::new();
    for Dependency { name, text } in dependencies {
        let is_built_in = DescriptorPool::global().get_file_by_name(name).is_some();
        if !is_built_in && pool.get_file_by_name(name).is_none() {
            add_source(&mut pool, name, text).map_err(|it| it.within("reference", name))?;
        }
    }
    // Source always contains a character that base64 lacks.
    let is_base64 =
        text.trim().bytes().all(|it| it.is_ascii_alphanumeric() || b"+/=".contains(&it));
    let text = if is_base64 { descriptor_to_source(&pool, text.trim())? } else { text.to_owned() };
    let file = add_source(&mut pool, ROOT, &text)?;
    let descriptor = Descriptor::decode(&pool, &file.encode_to_vec())?;
    let normalized = print(&descriptor)?;
    Ok(Parsed { model: Model::new(&file, descriptor.encode()), text, normalized, file })
}

fn descriptor_to_source(dependencies: &DescriptorPool, base64: &str) -> Result<String> {
    if base64.is_empty() {
        return Err(InvalidSchema::new("the schema is empty"));
    }
    let bytes = BASE64_STANDARD.decode(base64).map_err(malformed)?;
    screen::descriptor(&bytes)?;
    // Custom options can only be printed once their definitions are compiled, and those may be in
    // this file or in built-in imports. So the first pass compiles the file without them.
    let mut pool = dependencies.clone();
    let plain = print(&Descriptor::decode(&DescriptorPool::new(), &bytes)?)?;
    add_source(&mut pool, ROOT, &plain)?;
    print(&Descriptor::decode(&pool, &bytes)?)
}

fn add_source(pool: &mut DescriptorPool, name: &str, text: &str) -> Result<FileDescriptor> {
    if text.len() > SCHEMA_BYTES_MAX {
        let cause = format!("as .proto source, the schema exceeds {SCHEMA_BYTES_MAX} bytes");
        return Err(InvalidSchema::new(cause));
    }
    let source = screen::source(text)?;
    let mut file = protox_parse::parse(name, &source).map_err(|error| {
        let before = error.span().and_then(|span| source.get(..span.start));
        screen::at_line(before.unwrap_or(&source), error)
    })?;
    screen::names(&file)?;
    if source.len() > LOCATED_BYTES_MAX {
        file.source_code_info = None;
    }
    add_file(pool, file)
}

fn add_file(pool: &mut DescriptorPool, file: FileDescriptorProto) -> Result<FileDescriptor> {
    let name = file.name().to_owned();
    let taken = || InvalidSchema::new(format!("a reference cannot be named {}", quote(&name)));
    for path in &file.dependency {
        import(pool, path)?;
    }
    if pool.get_file_by_name(&name).is_some() {
        return Err(taken());
    }
    pool.add_file_descriptor_proto(file).map_err(|error| match error.line() {
        Some(line) => InvalidSchema::new(format!("line {}: {error}", line + 1)),
        None => InvalidSchema::new(error),
    })?;
    pool.get_file_by_name(&name).ok_or_else(taken)
}

/// Adds a built-in file on its first use. All other imports are already in the pool.
fn import(pool: &mut DescriptorPool, path: &str) -> Result {
    if pool.get_file_by_name(path).is_some() {
        Ok(())
    } else if let Some(file) = DescriptorPool::global().get_file_by_name(path) {
        add_file(pool, file.file_descriptor_proto().clone()).map(drop)
    } else if let Some(source) = builtin::source(path) {
        add_source(pool, path, &source).map(drop)
    } else {
        Err(InvalidSchema::new(format!("import {} not found: add a reference", quote(path))))
    }
}
