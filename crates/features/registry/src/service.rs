//! The calls that this crate adds to a session.

use tidelog_proto::v1;

tidelog_core::calls! {
    /// The calls for the schema registry. A call that changes it audits the change itself.
    pub trait RegistryCalls;
    /// Adds a version to a subject.
    register_schema(RegisterSchemaRequest) -> RegisterSchemaResponse = crate::native::register;
    /// Returns a schema.
    get_schema(GetSchemaRequest) -> GetSchemaResponse = crate::native::get;
    /// Lists one page of the subjects that the caller may describe.
    list_subjects(ListSubjectsRequest) -> ListSubjectsResponse = crate::native::list;
    /// Deletes versions of a subject.
    delete_subject(DeleteSubjectRequest) -> DeleteSubjectResponse = crate::native::delete;
    /// Reads or changes the settings of a subject, or their defaults.
    configure_subject(ConfigureSubjectRequest) -> ConfigureSubjectResponse = crate::native::configure;
}
