# A test cluster with two regions of two nodes, a witness site, simulated links between the sites, and a load
# generator. deploy/drill --compose uses it, and so can you. It works with docker-compose 1.29 and the compose plugin.
#
#   deploy/image                     builds the images, even without a registry
#   deploy/drill files DIR           writes the certificates, seal, token and configuration
#   KLUIS_FILES=DIR docker-compose -f deploy/compose.yaml up -d
#   KLUIS_FILES=DIR docker-compose -f deploy/compose.yaml --profile load up -d     also starts the load generator
#
# Each site has its own network and reaches the others only through the gateway `link` (tests/drills/link.c).
# KLUIS_LINK sets one rule for all links: delay_us (one-way delay), loss_ppm (packet loss) and kbit (bandwidth).
# Rules can be changed at run time:
#
#   echo "west east delay_us=100000" >/dev/udp/10.89.1.253/7099
#
# Nodes lock about 13 MiB of memory so that keys are never swapped to disk. This file sets no memlock
# limit, because an engine that may not raise the limit would refuse every container. If the engine's
# default is too low (often 8 MiB), nodes run and log the warning "hardening is incomplete". To raise
# it, start the engine with `dockerd --default-ulimit memlock=67108864`; or use a host without swap.
#
# The address .1 of each network is the host, which reaches every node directly, bypassing `link`.
x-node: &node
  image: ${KLUIS_IMAGE:-kluis-drills}
  read_only: true
  user: "10001:10001"
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  tmpfs: ["/tmp"]
  restart: "no"
  volumes:
    - type: bind
      source: ${KLUIS_FILES:?a directory made by deploy/drill files}
      target: ${KLUIS_FILES}
  environment: &environment
    KLUIS_CA_FILE: ${KLUIS_FILES}/ca.crt
    KLUIS_TOKEN_FILE: ${KLUIS_FILES}/token
    # Clock drills preload libfaketime, and disk drills a library that delays the disks. Otherwise nothing
    # is preloaded, and the other variables have no effect.
    LD_PRELOAD: ${KLUIS_PRELOAD:-}
    KLUIS_SLOW_DISKS: ${KLUIS_SLOW_DISKS:-}
    FAKETIME_DONT_FAKE_MONOTONIC: "1"
    FAKETIME_FORCE_MONOTONIC_FIX: "0"
    FAKETIME_CACHE_DURATION: "1"

x-health: &health
  test: ["CMD", "/usr/bin/kluis", "health"]
  interval: 5s
  timeout: 3s
  retries: 6
  start_period: 10s

services:
  west1:
    <<: *node
    container_name: kluis-west1
    command: ["--config", "${KLUIS_FILES}/n1.conf"]
    environment:
      <<: *environment
      KLUIS_ENDPOINT: "10.89.1.10:7000"
      FAKETIME_TIMESTAMP_FILE: ${KLUIS_FILES}/n1.clock
    healthcheck: *health
    networks: {west: {ipv4_address: 10.89.1.10}}
  west2:
    <<: *node
    container_name: kluis-west2
    command: ["--config", "${KLUIS_FILES}/n2.conf"]
    environment:
      <<: *environment
      KLUIS_ENDPOINT: "10.89.1.11:7000"
      FAKETIME_TIMESTAMP_FILE: ${KLUIS_FILES}/n2.clock
    healthcheck: *health
    networks: {west: {ipv4_address: 10.89.1.11}}
  east1:
    <<: *node
    container_name: kluis-east1
    command: ["--config", "${KLUIS_FILES}/n3.conf"]
    environment:
      <<: *environment
      KLUIS_ENDPOINT: "10.89.2.10:7000"
      FAKETIME_TIMESTAMP_FILE: ${KLUIS_FILES}/n3.clock
    healthcheck: *health
    networks: {east: {ipv4_address: 10.89.2.10}}
  east2:
    <<: *node
    container_name: kluis-east2
    command: ["--config", "${KLUIS_FILES}/n4.conf"]
    environment:
      <<: *environment
      KLUIS_ENDPOINT: "10.89.2.11:7000"
      FAKETIME_TIMESTAMP_FILE: ${KLUIS_FILES}/n4.clock
    healthcheck: *health
    networks: {east: {ipv4_address: 10.89.2.11}}
  hill1:
    <<: *node
    container_name: kluis-hill1
    command: ["--config", "${KLUIS_FILES}/n5.conf"]
    environment:
      <<: *environment
      KLUIS_ENDPOINT: "10.89.3.10:7000"
      FAKETIME_TIMESTAMP_FILE: ${KLUIS_FILES}/n5.clock
    healthcheck: *health
    networks: {hill: {ipv4_address: 10.89.3.10}}

  link:
    image: ${KLUIS_IMAGE:-kluis-drills}
    container_name: kluis-link
    read_only: true
    user: "0:0"
    cap_drop: [ALL]
    cap_add: [NET_RAW]
    security_opt: ["no-new-privileges:true"]
    restart: "no"
    init: true
    sysctls: {net.ipv4.ip_forward: 0}
    entrypoint: ["/usr/bin/kluis-link"]
    command:
      - west=10.89.1.0
      - east=10.89.2.0
      - hill=10.89.3.0
      - "* * ${KLUIS_LINK:-delay_us=5000 loss_ppm=0 kbit=0}"
    networks:
      west: {ipv4_address: 10.89.1.253}
      east: {ipv4_address: 10.89.2.253}
      hill: {ipv4_address: 10.89.3.253}

  # Continuously sets and reads secrets in the vault `load`, and reports in the container's log.
  load:
    <<: *node
    container_name: kluis-load
    profiles: [load]
    entrypoint: ["/usr/bin/kluis-load"]
    command: ["write", "${KLUIS_VAULT:-load}", "/tmp/load.log", "-t", "8", "-s", "${KLUIS_LOAD_SECONDS:-60}"]
    environment:
      KLUIS_CA_FILE: ${KLUIS_FILES}/ca.crt
      KLUIS_TOKEN_FILE: ${KLUIS_FILES}/token
      KLUIS_ENDPOINT: 10.89.1.10:7000,10.89.1.11:7000,10.89.2.10:7000,10.89.2.11:7000
    networks: {west: {ipv4_address: 10.89.1.101}}

  # Clients for the drills, which record every call. The drill runner supplies their arguments.
  load-west:
    <<: *node
    profiles: [drill]
    entrypoint: ["/usr/bin/kluis-drill-client"]
    environment: {KLUIS_FILES: "${KLUIS_FILES}"}
    networks: {west: {ipv4_address: 10.89.1.100}}
  load-east:
    <<: *node
    profiles: [drill]
    entrypoint: ["/usr/bin/kluis-drill-client"]
    environment: {KLUIS_FILES: "${KLUIS_FILES}"}
    networks: {east: {ipv4_address: 10.89.2.100}}

networks:
  west:
    driver_opts: {com.docker.network.bridge.enable_ip_masquerade: "false"}
    ipam: {config: [{subnet: 10.89.1.0/24, gateway: 10.89.1.1, aux_addresses: {DefaultGatewayIPv4: 10.89.1.254}}]}
  east:
    driver_opts: {com.docker.network.bridge.enable_ip_masquerade: "false"}
    ipam: {config: [{subnet: 10.89.2.0/24, gateway: 10.89.2.1, aux_addresses: {DefaultGatewayIPv4: 10.89.2.254}}]}
  hill:
    driver_opts: {com.docker.network.bridge.enable_ip_masquerade: "false"}
    ipam: {config: [{subnet: 10.89.3.0/24, gateway: 10.89.3.1, aux_addresses: {DefaultGatewayIPv4: 10.89.3.254}}]}
