//! The limits that bound the time, memory and stack that a schema or a payload can take.

/// How deeply the types of a schema, or the values of a payload, may nest.
pub const DEPTH_MAX: usize = 64;

/// How deeply .proto source may nest. `protoc` allows one level less.
pub(crate) const PROTO_DEPTH_MAX: usize = 32;

/// How many declarations a .proto file may have. The compiler checks some of them pairwise.
pub(crate) const PROTO_DECLARATIONS_MAX: usize = 32_768;

/// How deeply a compatibility check or a JSON Schema validation may recurse, through references.
pub(crate) const RECURSION_MAX: usize = 6 * DEPTH_MAX;

/// The longest full name or `$id`, in bytes. Every name in a scope repeats the scope's name.
pub(crate) const NAME_BYTES_MAX: usize = 512;

/// How many dependencies a schema may have.
pub(crate) const DEPENDENCIES_MAX: usize = 1000;

/// The total size of a schema's dependencies, in bytes.
pub(crate) const DEPENDENCY_BYTES_MAX: usize = 8 << 20;

/// The total size of a schema's compiled regular expressions, in bytes.
pub(crate) const PATTERN_BYTES_MAX: usize = 16 << 20;

/// How many instructions a pattern may compile to. `.{1,n}` takes `2n`.
pub(crate) const PATTERN_INSTRUCTIONS_MAX: usize = 1 << 18;

/// How deeply the groups of a pattern may nest.
pub(crate) const PATTERN_DEPTH_MAX: usize = 32;

/// The total size of the subschemas that are copied to resolve dynamic references, in bytes.
pub(crate) const DYNAMIC_BYTES_MAX: usize = 4 << 20;

/// How many steps the check of an Avro schema's default values may take.
pub(crate) const DEFAULT_STEPS_MAX: usize = 2_000_000;

/// The largest Avro decimal that is shown as digits, in bytes. The conversion takes quadratic time.
pub(crate) const DECIMAL_BYTES_MAX: usize = 512;

/// The largest scale of an Avro decimal that is shown as digits.
pub(crate) const DECIMAL_SCALE_MAX: u64 = 1_000;

/// How many steps a compatibility check may take in each direction.
pub(crate) const COMPARISON_STEPS_MAX: usize = 2_000_000;

/// How many incompatibilities a check reports.
pub(crate) const INCOMPATIBILITIES_MAX: usize = 20;

/// The largest decoded payload, in bytes. A one-byte value can decode to a long name.
pub(crate) const DECODED_BYTES_MAX: usize = 64 << 20;

/// How many steps the validation of a payload may take, for a schema with `parts` types or fields.
pub(crate) fn payload_steps(payload: &[u8], parts: usize) -> usize {
    payload.len().saturating_mul(128).saturating_add(4096 + 16 * parts)
}
