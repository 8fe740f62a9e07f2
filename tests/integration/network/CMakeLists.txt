# Each script starts three nodes in a network namespace of its own.
foreach(script loopback proxies)
  kluis_script(${script} 300 ${programs})
endforeach()

kluis_script(rollout 60)
