//! The calls that this crate adds to a session.

use tidelog_proto::v1;

use crate::calls::{backup, definitions, handover, native, route_users, topology};

tidelog_core::calls! {
    /// The calls for queues, exchanges and routes. A call that changes one audits the change itself.
    pub trait QueueCalls;
    /// Creates a queue.
    create_queue(CreateQueueRequest) -> CreateQueueResponse = native::create;
    /// Lists one page of the queues that the caller may describe.
    list_queues(ListQueuesRequest) -> ListQueuesResponse = native::list, Admin;
    /// Returns a queue's settings and counts.
    describe_queue(DescribeQueueRequest) -> DescribeQueueResponse = native::describe, Group;
    /// Deletes a queue.
    delete_queue(DeleteQueueRequest) -> DeleteQueueResponse = native::delete;
    /// Finishes a queue's ready and delayed records.
    purge_queue(PurgeQueueRequest) -> PurgeQueueResponse = native::purge, Admin;
    /// Moves a queue to another position.
    seek_queue(SeekQueueRequest) -> SeekQueueResponse = native::seek, Admin;
    /// Moves dead letters back to their queue.
    redrive_queue(RedriveQueueRequest) -> RedriveQueueResponse = native::redrive, Admin;
    /// Writes records to a queue.
    send(SendRequest) -> SendResponse = native::send;
    /// Leases records of a queue.
    receive(ReceiveRequest) -> ReceiveResponse = native::receive;
    /// Settles leased records.
    settle(SettleRequest) -> SettleResponse = native::settle;
    /// Returns a queue's definition, and its progress in one partition.
    export_queue(ExportQueueRequest) -> ExportQueueResponse = backup::export, Group;
    /// Restores a queue, and its progress in one partition.
    import_queue(ImportQueueRequest) -> ImportQueueResponse = backup::import, Group;
    /// Lists one page of queues with all their settings.
    list_queue_definitions(ListQueueDefinitionsRequest) -> ListQueueDefinitionsResponse = definitions::list, Admin;
    /// Changes a queue's settings, or creates it.
    configure_queue(ConfigureQueueRequest) -> ConfigureQueueResponse = definitions::configure;
    /// Lists one page of exchanges with their bindings.
    list_exchanges(ListExchangesRequest) -> ListExchangesResponse = topology::list, Admin;
    /// Creates an exchange.
    create_exchange(CreateExchangeRequest) -> CreateExchangeResponse = topology::create;
    /// Deletes an exchange.
    delete_exchange(DeleteExchangeRequest) -> DeleteExchangeResponse = topology::delete;
    /// Adds or removes a binding.
    change_binding(ChangeBindingRequest) -> ChangeBindingResponse = topology::change_binding;
    /// Lists one page of routes with their users.
    list_routes(ListRoutesRequest) -> ListRoutesResponse = route_users::list, Admin;
    /// Replaces the user of a route.
    set_route_user(SetRouteUserRequest) -> SetRouteUserResponse = route_users::set;
    /// Deletes a user with its tokens, ACLs and quotas.
    delete_user(DeleteUserRequest) -> DeleteUserResponse = handover::delete_user, Admin;
}
