//! The tests that load the processors, or that others could make late. Each has the machine for
//! itself. They are listed here because tests start in the order of their names: the others then
//! make way only once.

macro_rules! alone {
    ($($module:ident::$test:ident,)*) => {$(
        #[test]
        fn $test() {
            let _turn = crate::machine::alone();
            crate::$module::$test();
        }
    )*};
}

alone! {
    allocations::a_command_among_many_allocates_a_few_times,
    blocked_memory::a_pipeline_behind_a_blocked_command_gives_way_to_other_requests,
    blocked_memory::long_blocked_commands_give_way_to_other_requests,
    charges::a_server_holds_little_that_it_has_not_charged,
    charges::slow_subscribers_of_one_channel_stay_within_the_memory,
    connections::thousands_of_idle_connections_take_little_memory_and_keep_nobody_waiting,
    memory::servers_stay_within_the_least_memory_under_writes_of_every_size,
    moves::groups_join_and_leave_under_load,
    pipelines::several_clients_send_64_mib_each_before_they_read,
    pipelines::tiny_commands_and_transactions_wait_behind_replies_that_are_not_read,
    pipelines::beyond_the_limit_each_command_is_refused_and_none_is_executed,
    pipelines::a_pipeline_that_waits_for_another_is_refused_within_the_timeout,
    redis::long_pipelines_are_answered_to_the_last_reply,
    redis::replies_that_nobody_reads_take_little_memory,
    redis_keys::a_scan_passes_many_empty_shards_in_one_call,
    scripts::slow_library_calls_end_at_the_limit_and_leave_their_threads,
    scripts::greedy_scripts_and_queued_commands_stay_within_the_memory,
    stops::a_server_that_stops_executes_exactly_what_it_answers,
    survival::killed_members_cost_neither_data_nor_much_time,
    survival::a_server_stops_promptly_at_sigterm_under_load,
}
