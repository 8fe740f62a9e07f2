kluis_library(kl_rpc
  approvers.c authorize.c details.c dispatch.c find.c firewall.c forward.c leader.c prepare.c read.c record.c remote.c serve.c swap.c
  confirm.c emergency.c fan_out.c follower.c limited.c message.c moved.c fair.c tally.c throttle.c token_check.c wait.c wheel.c
  transport/envelope.c transport/reply.c transport/rpc_server.c transport/streams.c transport/wire.c)
target_link_libraries(kl_rpc PUBLIC kl_handlers kl_identity kl_audit kl_raft kl_peers kl_net kl_runtime)
