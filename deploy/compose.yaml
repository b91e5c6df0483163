# Three servers that form a cluster by the manual bootstrap. The steps are in docs/start/docker.md.
name: consulcluster

x-server: &server
  image: ${CONSUL_IMAGE:?set it to the name of the consul image}
  restart: on-failure
  environment:
    CONSUL_LOCAL_CONFIG: |
      {
        "server": true,
        "client_addr": "0.0.0.0",
        "ui_config": {"enabled": true},
        "retry_join": ["server-1", "server-2", "server-3"],
        "retry_interval": "2s"
      }
  healthcheck:
    test: curl --silent localhost:8500/v1/status/leader | grep -q :8300
    interval: 2s
    retries: 30

services:
  server-1:
    <<: *server
    # Set BOOTSTRAP=true for the first start only.
    command: agent -node=server-1 -bootstrap=${BOOTSTRAP:-false}
    volumes: [server-1:/consul/data]
    # The API has no ACLs, so only this machine may reach it.
    ports: ["127.0.0.1:${HTTP_PORT:-8500}:8500"]
  server-2:
    <<: *server
    command: agent -node=server-2
    volumes: [server-2:/consul/data]
  server-3:
    <<: *server
    command: agent -node=server-3
    volumes: [server-3:/consul/data]

volumes:
  server-1:
  server-2:
  server-3:
