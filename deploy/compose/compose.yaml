# Three nodes on one machine, to develop against: docker compose --file deploy/compose/compose.yaml up
#
# They survive the loss of a container, not of the machine. For anything else, run each node on a
# machine of its own: docs/operate/production.md.
name: mainstay

x-node: &node
  image: mainstay:0.2.0
  command: [serve]
  restart: always
  # A stopping node hands over leadership and finishes running requests, for up to 30 s.
  stop_grace_period: 60s
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  healthcheck: {test: [CMD, mainstay, health], interval: 5s, timeout: 6s, start_period: 30s}
  deploy:
    resources:
      reservations: {memory: 256M}
      limits: {memory: 1G}

x-options: &options
  MAINSTAY_DATA_DIR: /data/node
  MAINSTAY_CLIENT_ADDR: 0.0.0.0:2379
  MAINSTAY_PEER_ADDR: 0.0.0.0:2380
  MAINSTAY_BOOTSTRAP: n1=n1:2380,n2=n2:2380,n3=n3:2380

services:
  n1:
    <<: *node
    environment: {<<: *options, MAINSTAY_NAME: n1, MAINSTAY_ADVERTISE_CLIENT_URLS: "http://n1:2379", MAINSTAY_JOIN: "http://n2:2379"}
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["n1:/data"]
  n2:
    <<: *node
    environment: {<<: *options, MAINSTAY_NAME: n2, MAINSTAY_ADVERTISE_CLIENT_URLS: "http://n2:2379", MAINSTAY_JOIN: "http://n3:2379"}
    ports: ["127.0.0.1:2389:2379"]
    volumes: ["n2:/data"]
  n3:
    <<: *node
    environment: {<<: *options, MAINSTAY_NAME: n3, MAINSTAY_ADVERTISE_CLIENT_URLS: "http://n3:2379", MAINSTAY_JOIN: "http://n1:2379"}
    ports: ["127.0.0.1:2399:2379"]
    volumes: ["n3:/data"]

volumes: {n1: {}, n2: {}, n3: {}}
