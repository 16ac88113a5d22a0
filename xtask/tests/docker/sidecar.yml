# A server that knows nothing of the registry, its sidecar, and a container that takes the server's address.
x-server: &server
  image: ${KENGER_IMAGE}
  healthcheck: { disable: true }
  # The name of a stopped container is not looked up outside.
  dns: 127.0.0.1

services:
  web:
    <<: *server
    command: files --port=8000 /usr/share/common-licenses
  squatter:
    <<: *server
    entrypoint: [sleep, "600"]
    stop_signal: SIGKILL
  sidecar:
    <<: *server
    command: run --sidecar --ns demo --host web --port 8000 --version v1 --health-path /GPL-3
    environment:
      KENGER_ENDPOINTS: member-1:5000,member-2:5000,member-3:5000
      KENGER_TOKEN: change-me
    depends_on: [web]
  member-1: &short-leases { environment: { KENGER_NODE_TTL: 6s } }
  member-2: *short-leases
  member-3: *short-leases
  gateway: { dns: 127.0.0.1 }
